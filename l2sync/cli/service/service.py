"""`l2sync service`: the group of its subcommands."""

from __future__ import annotations

import click

from .disable import disable
from .enable import enable
from .install import install
from .remove import remove


@click.group()
def service() -> None:
    """Install, enable and disable the systemd services of this host."""


service.add_command(install)
service.add_command(remove)
service.add_command(enable)
service.add_command(disable)
