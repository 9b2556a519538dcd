"""The preconditions of `service install` and `service remove`."""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path

from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.systemctl import is_booted
from l2sync.system.installation import DEB_PREFIX


def is_needed(command: str) -> bool:
    """Whether this copy manages the host's units; if not, says why. Raises Failure if it may not, or cannot."""
    if Path(sys.prefix) == DEB_PREFIX:
        hint = "; to remove them: apt remove l2sync" if command == "remove" else ""
        say_unchanged(f"the services belong to the Debian package{hint}")
        return False
    if (DEB_PREFIX / "pyvenv.cfg").exists():
        reason = f"the Debian package l2sync provides this host's services, and this is another copy ({sys.prefix})"
        raise Failure([f"{reason}.", "Use /usr/bin/l2sync, or first run: apt remove l2sync"], Code.CONFIG)
    if not is_booted():
        reason = "systemd does not run on this host; have your service manager start `l2sync run` as root"
        raise Failure(reason, Code.CONFIG)
    if os.geteuid() != 0:
        program = shlex.quote(os.path.abspath(sys.argv[0]))
        raise Failure(f"only root can {command} the services: sudo {program} service {command}")
    return True
