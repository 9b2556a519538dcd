"""`l2sync service remove`: undo `service install`."""

from __future__ import annotations

from contextlib import suppress

import click

from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.systemctl import systemctl

from .host_files import unit_names
from .marked_files import MARKER, MarkedFiles
from .preconditions import is_needed


@click.command()
def remove() -> None:
    """Stop and disable the services, and remove the files that `service install` has written. Needs root.

    Configuration, drop-ins, users, state and trees stay. Then uninstall the program with pip, pipx or uv.
    """
    if not is_needed("remove"):
        return
    files = MarkedFiles()
    if not (paths := files.find()):
        say_unchanged(f'no file has the line "{MARKER}"')
        return
    units, instances = unit_names(paths)
    if units:
        systemctl("disable", "--now", *units)
        say(f"stopped and disabled {', '.join(units)}")
    if instances:  # after the gate, which ends its workloads in order, and would start them again
        systemctl("stop", *instances)
    for line in files.remove():
        say(line)
    systemctl("daemon-reload")
    with suppress(Failure):
        systemctl("reset-failed", "l2sync*")
    say("kept: the configuration in /etc/l2sync, the state in /var/lib/l2sync, and the trees")
