"""Runs systemctl for the commands that set up a host."""

from __future__ import annotations

import os
import shlex
import subprocess

from .exit_codes import Failure


def is_booted() -> bool:
    """Whether systemd is this host's service manager, as sd_booted(3) tests it."""
    return os.path.isdir("/run/systemd/system")


def systemctl(*arguments: str) -> str:
    """Run systemctl, and return its output. Raises Failure with its error."""
    done = _run(arguments)
    if done.returncode != 0:
        raise Failure([f"{shlex.join(['systemctl', *arguments])} has failed:", *done.stderr.splitlines()])
    return done.stdout


def unit_properties(unit: str, *names: str) -> dict[str, str]:
    """Properties of a unit, such as ``ActiveState``. Raises Failure."""
    lines = systemctl("show", f"--property={','.join(names)}", "--", unit).splitlines()
    return {name: value for name, _, value in (line.partition("=") for line in lines)}


def _run(arguments: tuple[str, ...]) -> subprocess.CompletedProcess[str]:
    command = ["systemctl", "--no-ask-password", *arguments]
    try:
        return subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False
        )
    except OSError as error:
        raise Failure(f"systemctl can't be run: {error.strerror}; this command needs systemd") from None
