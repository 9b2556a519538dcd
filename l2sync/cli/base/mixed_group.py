"""Asks the gate of this host about a group whose master may be another program."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote

import click
import msgspec

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.compat.clusterconsensus.schema import GroupChange, GroupInfo

from .gate_client import GateClient
from .parameters import FILE

_Command = TypeVar("_Command", bound=Callable[..., object])


def group_options(command: _Command) -> _Command:
    """Add the options --group and --config. The command gets them as `group: str | None` and `config: Path`."""
    config = click.option(
        "--config",
        type=FILE,
        default=DEFAULT_CONFIG,
        metavar="F",
        help=f"With --group: the configuration with the section [gate] (default: {DEFAULT_CONFIG}).",
    )
    name = click.option(
        "--group", metavar="NAME", help="Use this clusterconsensus group instead of the quorum. It can lose changes."
    )
    return name(config(command))


class GroupClient:
    """The commands' way to one group, over the gate of this host. Its methods raise Failure."""

    def __init__(self, name: str, config: Path) -> None:
        self._gate = GateClient(config)
        self._path = f"/l2sync/groups/{quote(name, safe='')}"

    def info(self) -> GroupInfo:
        """The group as this host sees it, with its settings."""
        return msgspec.json.decode(self._gate.ask(self._path), type=GroupInfo)

    def change(self, key: str, value: str | None) -> None:
        """Set a key, or delete it."""
        self._gate.ask(self._path, msgspec.json.encode(GroupChange(key, value)))
