"""State about other nodes that is kept over restarts: their ids, and the ban list."""

from __future__ import annotations

from pathlib import Path

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.base.formats import JsonFormat
from l2sync.cluster import BanRecord

from .state_file import StateFile

NODES = StateFile("nodes.json", JsonFormat("the list of node ids", dict[str, int]))
BANS = StateFile("bans.json", JsonFormat("the ban list", tuple[BanRecord, ...]))


def load_registry(state_dir: Path) -> dict[str, int]:
    """Read the node ids by name; returns none if the file is missing or damaged. Raises LaterFormat."""
    return NODES.load_or_warn(state_dir, "the other nodes send the ids again") or {}


def bans_at_start(state_dir: Path, file: str) -> tuple[BanRecord, ...]:
    """Read the ban list. ``file``: the configuration's name, for messages.

    Raises ConfigError if the list can't be read: without its ban, a node could join again.
    """
    try:
        return BANS.load(state_dir) or ()
    except (OSError, ValueError) as error:
        remedy = "repair it, or remove it: the other nodes then send their bans again"
        raise ConfigError([Fault(file, "node.state_dir", f"{state_dir / BANS.name}: {error}", remedy)]) from error
