"""`l2sync service`: the group of its subcommands."""

from __future__ import annotations

import click


@click.group()
def service() -> None:
    """Install, enable and disable the systemd services of this host."""
