"""The options and the error handling that `l2sync tree` and `l2sync config` share."""

from __future__ import annotations

import functools
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, redirect_stdout
from pathlib import Path
from typing import Any

import click
import msgspec

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.base.text import is_unicode
from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import printable, say_json
from l2sync.cli.base.parameters import FILE
from l2sync.schema.trees import ConfigFileQuery

from .local_agent import LocalAgent, ask_recent

json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
dry_run_option = click.option("-n", "--dry-run", is_flag=True, help="Show what would be done, and change nothing.")
yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")


def pass_agent(command: Callable[..., None]) -> Callable[..., None]:
    """Add --config and --socket, pass the `LocalAgent` that they name, and turn errors of files into Failure."""

    @click.option(
        "--config",
        type=FILE,
        metavar="F",
        help=f"The configuration (default: that of the agent at --socket, or {DEFAULT_CONFIG}).",
    )
    @socket_option
    @functools.wraps(command)
    def wrapper(config: Path | None, socket: Path | None, **arguments: Any) -> None:
        for argument in arguments.values():
            for word in argument if isinstance(argument, tuple) else [argument]:
                if isinstance(word, str) and not is_unicode(word):
                    raise Failure(f"{word} is not UTF-8 text, which the configuration requires", Code.USAGE)
        try:
            command(LocalAgent(_config_file(config, socket), None if config else socket), **arguments)
        except ConfigError as error:
            raise Failure(error.lines, Code.CONFIG) from None
        except sqlite3.Error as error:
            raise Failure(f"the tree's index can't be made: {error}; check node.state_dir") from None
        except BrokenPipeError:
            raise
        except OSError as error:
            raise Failure(f"{error.filename}: {error.strerror}" if error.filename else str(error)) from None

    return wrapper


def _config_file(config: Path | None, socket: Path | None) -> Path:
    if config is not None or socket is None:
        return (config or DEFAULT_CONFIG).absolute()
    with agent(socket) as client:
        return Path(ask_recent(client, ConfigFileQuery(), str))


@contextmanager
def reporting(as_json: bool, dry_run: bool) -> Iterator[dict[str, object]]:
    """Collect a command's result. With ``as_json`` it is printed at the end, and all text goes to standard error."""
    report: dict[str, object] = {"dry_run": dry_run}
    with redirect_stdout(sys.stderr) if as_json else nullcontext():
        yield report
    if as_json:
        say_json(msgspec.json.encode(report), indent=2)


def confirm(question: str) -> bool:
    """Ask on a terminal. Returns False if there is none. Raises Failure if the answer is no."""
    if sys.stdin is None or not sys.stdin.isatty():
        return False
    if not click.confirm(printable(question), err=True):
        raise Failure("nothing was changed")
    return True
