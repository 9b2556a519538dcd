"""`l2sync run`: run the agent in the foreground."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.parameters import HomePath


@click.command()
@click.option(
    "--config",
    type=HomePath(path_type=Path, dir_okay=False),
    default=DEFAULT_CONFIG,
    show_default=True,
    metavar="F",
    help="The configuration.",
)
def run(config: Path) -> None:
    """Run the agent in the foreground. SIGTERM or Ctrl-C ends it. SIGHUP reloads its configuration."""
    # Imported here, since no other command needs the protocol, the event loop and the database.
    from l2sync.agent.agent import run_agent

    try:
        run_agent(config)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    except OSError as error:
        raise Failure(f"the agent ended: {error}") from None
