"""`l2sync service install`: give a copy from pip, pipx or uv what the Debian package has besides the program."""

from __future__ import annotations

import subprocess
import sys
import sysconfig
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import load_config
from l2sync.cli.base.changes import note_change, say_changed, say_if_unchanged
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.gate_settings import require_gate_packages
from l2sync.cli.base.output import say
from l2sync.cli.base.systemctl import systemctl, unit_properties
from l2sync.cli.setup.harden import DROP_IN, allow_mounts_in_homes
from l2sync.cli.setup.socket_unit import prepare_socket
from l2sync.system.shared_files import PACKAGE, shared_directory

from .environment import Environment
from .host_files import SYSUSERS, host_files, stub_directories, unit_names
from .marked_files import MarkedFiles
from .preconditions import is_needed
from .unit_control import state

_RUNNING = ("active", "activating", "reloading")
_NEED_GATE_PACKAGES = ("l2sync-gate.service", "l2sync-witness.service")


@click.command()
def install() -> None:
    """Install the units, users, man pages and completions for a copy from pip, pipx or uv. Needs root.

    It enables and starts nothing new. Run it again after an upgrade: it restarts the services that run older code.
    \f
    It writes to /etc/systemd/system, /etc/sysusers.d, /etc/polkit-1/rules.d and /usr/local. An edited file is saved in
    /var/backups/l2sync first: use `systemctl edit` for lasting changes. Exit status 78: systemd does not run, the host
    has the Debian package, or a user other than root can change the program, its interpreter or its packages.
    """
    if not is_needed("install"):
        return
    environment, shared = Environment.current(), shared_directory()
    environment.check()
    paths = [file.path for file in host_files(environment, shared)]
    services = [name for name in unit_names(paths)[0] if name.endswith(".service")]
    states = {name: unit_properties(name, "ActiveState", "UnitFileState") for name in services}
    running = [name for name in services if states[name]["ActiveState"] in _RUNNING]
    if any(name in running or states[name]["UnitFileState"] == "enabled" for name in _NEED_GATE_PACKAGES):
        require_gate_packages()

    _compile_bytecode()
    files = MarkedFiles()
    before = _change_times(files.find())
    for line in files.install(environment, shared):
        say(line)
    if is_rewritten := _change_times(files.find()) != before:
        note_change()
    if environment.paths_in_homes():
        allow_mounts_in_homes()
    systemctl("daemon-reload")
    with suppress(ConfigError):  # there may be none yet
        prepare_socket(load_config(DEFAULT_CONFIG))
    is_outdated = is_rewritten or _started_before_a_change(running, [*paths, DROP_IN])
    _create_users_and_restart([path for path in paths if path.parent == SYSUSERS], running if is_outdated else [])

    say(f"the services run {environment.program}")
    if stub_directories(environment):
        say("it is below /root: other users, and hooks that run as one, cannot run l2sync")
    if not running and not DEFAULT_CONFIG.exists():
        say("next: l2sync init")
    say_if_unchanged("the services are installed")


def _change_times(files: Iterable[Path]) -> dict[Path, float]:
    """The ctime of those that exist. Installers may keep a file's mtime."""
    return {file: file.stat().st_ctime for file in files if file.is_file()}


def _started_before_a_change(services: list[str], files: list[Path]) -> bool:
    """Whether one of these files, the interpreter or a package has changed since one of the services was started."""
    if not services:
        return False
    code = (file for top in (Path(sysconfig.get_path("purelib")), PACKAGE) for file in top.rglob("*"))
    times = _change_times([*files, Path(sys.executable), *(file for file in code if file.suffix != ".pyc")])
    booted_at = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    first_start_us = min(int(state(name, "ExecMainStartTimestampMonotonic") or 0) for name in services)
    return booted_at + first_start_us / 1e6 <= max(times.values())


def _compile_bytecode() -> None:
    """uv compiles none, and the services can't write it, so each of their starts would take seconds."""
    command = [sys.executable, "-I", "-m", "compileall", "-qq", sysconfig.get_path("purelib"), str(PACKAGE)]
    subprocess.run(command, capture_output=True, check=False, umask=0o022)


def _create_users_and_restart(sysusers: list[Path], running: list[str]) -> None:
    """While the gate runs as a dynamic user, systemd-sysusers takes its name for an existing user."""
    if running:
        systemctl("stop", *running)
    try:
        command = ["systemd-sysusers", *map(str, sysusers)]
        done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    finally:
        if running:
            # Each unit gets a job of its own, and After= only waits for one that is queued already.
            systemctl("start", *sorted(running, key=lambda name: name != "l2sync.service"))
            say_changed(f"restarted {', '.join(running)}")
    if done.returncode != 0:
        raise Failure(["systemd-sysusers has failed:", *done.stderr.splitlines()])
