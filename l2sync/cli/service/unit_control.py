"""Enables, disables and waits for the units of l2sync. Each change is printed."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from l2sync.agent.config.errors import ConfigError
from l2sync.cli.base.changes import say_changed
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.systemctl import is_booted, systemctl, unit_properties
from l2sync.system.listeners import absent_addresses

AGENT, GATE, GATE_SOCKET = "l2sync.service", "l2sync-gate.service", "l2sync-gate.socket"
WITNESS = "l2sync-witness.service"
START_TIMEOUT_S = 90.0
_POLL_INTERVAL_S = 0.2
_JOURNAL_LINES = 10
_LOCK_FILE = "/run/l2sync-service.lock"


@contextmanager
def changing_services() -> Iterator[None]:
    """The frame of a command that changes services: it needs root and systemd, and waits for another such command."""
    if os.geteuid() != 0:
        raise Failure("only root can change the services of this host: run this with sudo")
    if not is_booted():
        raise Failure("systemd does not run here; have your service manager run l2sync gate or l2sync witness")
    try:
        with open(_LOCK_FILE, "ab", opener=partial(os.open, mode=0o600)) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None


def run_program(*command: str) -> subprocess.CompletedProcess[str]:
    """Run a program, and capture its output. Raises OSError if it is missing."""
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False
    )


def state(unit: str, name: str) -> str:
    """One property of a unit."""
    return unit_properties(unit, name).get(name, "")


def is_active(unit: str) -> bool:
    """Whether a unit runs."""
    return state(unit, "ActiveState") in ("active", "reloading")


def is_enabled(unit: str) -> bool:
    """Whether a unit starts at boot."""
    return state(unit, "UnitFileState") == "enabled"


def require_units(*units: str) -> None:
    """Have systemd load the present files of these units. Raises Failure if one is missing or masked."""
    for unit in units:
        loaded = unit_properties(unit, "LoadState", "NeedDaemonReload")
        if loaded != {"LoadState": "loaded", "NeedDaemonReload": "no"}:
            systemctl("daemon-reload")
        if (found := state(unit, "LoadState")) == "masked":
            raise Failure(f"{unit} is masked; to allow it: systemctl unmask {unit}")
        if found == "not-found":
            raise Failure(f"the unit {unit} is not installed; to install it: l2sync service install")


def enable_unit(unit: str) -> None:
    """Let a unit start at boot."""
    if not is_enabled(unit):
        systemctl("enable", unit)
        say_changed(f"enabled {unit}")


def start_unit(unit: str, restart_reason: str = "") -> bool:
    """Start a unit, or with a reason restart it; returns whether it has done either. Raises Failure."""
    running = is_active(unit)
    if running and not restart_reason:
        return False
    if state(unit, "Result") != "success":
        systemctl("reset-failed", unit)  # else the limit of starts may refuse this one
    try:
        systemctl("restart", unit)
    except Failure:
        raise with_journal(unit, f"{unit} does not start") from None
    say_changed(f"restarted {unit} {restart_reason}" if running else f"started {unit}")
    return True


def disable_unit(unit: str) -> bool:
    """Stop a unit, and keep it from starting at boot; returns whether that has changed anything."""
    enabled, activity = is_enabled(unit), state(unit, "ActiveState")
    if enabled:
        systemctl("disable", unit)
        say_changed(f"disabled {unit}")
    if running := activity not in ("inactive", "failed"):
        systemctl("stop", unit)
        say_changed(f"stopped {unit}")
    if state(unit, "ActiveState") == "failed":
        systemctl("reset-failed", unit)
    return enabled or running


def write_drop_in(unit: str, name: str, lines: Sequence[str]) -> None:
    """Write a drop-in for a unit's [Service], or without lines remove it."""
    file = Path("/etc/systemd/system", f"{unit}.d", f"{name}.conf")
    text = "".join(f"{line}\n" for line in ("# Written by l2sync service enable.", "[Service]", *lines))
    if lines and not (file.exists() and file.read_text(errors="replace") == text):
        file.parent.mkdir(exist_ok=True)
        file.parent.chmod(0o755)
        file.write_text(text)
        file.chmod(0o644)
        say_changed(f"wrote {file}: {', '.join(lines)}")
    elif not lines and file.exists():
        file.unlink()
        say_changed(f"removed {file}")
    else:
        return
    systemctl("daemon-reload")


def wait_until_ready(unit: str, obstacle: Callable[[], str]) -> None:
    """Wait until ``obstacle`` names none. Raises Failure if the unit ends first, or the time is up."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while True:
        reason = obstacle()
        if not is_active(unit):
            raise with_journal(unit, f"{unit} has ended")
        if not reason:
            return
        if time.monotonic() > deadline:
            raise with_journal(unit, f"{unit} is not ready after {START_TIMEOUT_S:.0f} s: {reason}")
        time.sleep(_POLL_INTERVAL_S)


def require_addresses(unit: str, listen: Sequence[str]) -> None:
    """Raises Failure if a unit is to listen at addresses that this host lacks. It would wait for them without end."""
    if absent := absent_addresses(listen):
        raise with_journal(unit, f"{'; '.join(absent)}, so {unit} waits: add it, or repeat this with another --listen")


def journal(unit: str, since: float = 0) -> list[str]:
    """The last lines of a unit's journal. ``since``: in seconds since 1970."""
    if not shutil.which("journalctl"):
        return []
    options = "--quiet", "--output=cat", f"--lines={_JOURNAL_LINES}", f"--unit={unit}"
    return run_program("journalctl", *options, *[f"--since=@{since:.6f}"] * bool(since)).stdout.splitlines()


def with_journal(unit: str, text: str) -> Failure:
    """A failure that shows the last lines of a unit's journal."""
    with suppress(OSError):
        run_program("journalctl", "--sync")
    lines = [f"  {line}" for line in journal(unit)]
    return Failure([f"{text}; the end of journalctl -u {unit.removesuffix('.service')}:", *lines])
