"""`l2sync witness`: run a voter on a host without a tree."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.agent.config.errors import ConfigError
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import missing_package
from l2sync.cli.base.parameters import HomePath


@click.command()
@click.option(
    "--config",
    type=HomePath(path_type=Path, dir_okay=False),
    default=Path("/etc/l2sync/witness.toml"),
    show_default=True,
    metavar="F",
    help="The configuration.",
)
def witness(config: Path) -> None:
    """Vote in the quorum of two hosts, from a third one that has no tree. SIGTERM or Ctrl-C ends it.

    With a witness, two hosts have a majority as long as one of them and the witness are up. The witness never leads,
    and sends nothing by itself: the hosts ask it over HTTP. On one of them, run `l2sync quorum add http://WITNESS:10000`.
    \f
    It needs no cluster key. l2sync.toml(5) describes its configuration. Exit status 78: it cannot run with it.
    """
    # Imported here, since no other command needs these packages.
    try:
        from l2sync.system.settings import SettingsError
        from l2sync.witness.service import run_witness
    except ModuleNotFoundError as error:
        raise missing_package(error) from None

    try:
        run_witness(config)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    except SettingsError as error:
        raise Failure(str(error), Code.CONFIG) from None
    except OSError as error:
        raise Failure(f"the witness ended: {error}") from None
