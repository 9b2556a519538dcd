"""State about other nodes that is kept over restarts: their ids, and the ban list."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.base.formats import JsonFormat
from l2sync.cluster import BanRecord

from .state_file import StateFile

NODES = StateFile("nodes.json", JsonFormat("the list of node ids", dict[str, int]))
BANS_NAME = "bans.json"
BANS = StateFile(BANS_NAME, JsonFormat("the ban list", tuple[BanRecord, ...]))


def load_registry(state_dir: Path) -> dict[str, int]:
    """Read the node ids by name; returns none if the file is missing or damaged. Raises LaterFormat."""
    return NODES.load_or_warn(state_dir, "the other nodes send the ids again") or {}


def save_registry(state_dir: Path, registry: Mapping[str, int]) -> None:
    """Save the node ids durably. Raises OSError."""
    NODES.save(state_dir, dict(registry))


def load_bans(state_dir: Path) -> tuple[BanRecord, ...]:
    """Read the ban list.

    Raises OSError or ValueError if the file can't be read: without its ban, a node could join again.
    """
    return BANS.load(state_dir) or ()


def bans_at_start(state_dir: Path, file: str) -> tuple[BanRecord, ...]:
    """As `load_bans`, but raises ConfigError. ``file``: the configuration's name, for messages."""
    try:
        return load_bans(state_dir)
    except (OSError, ValueError) as error:
        remedy = "repair it, or remove it: the other nodes then send their bans again"
        raise ConfigError([Fault(file, "node.state_dir", f"{state_dir / BANS_NAME}: {error}", remedy)]) from error


def save_bans(state_dir: Path, records: Sequence[BanRecord]) -> None:
    """Save the ban list durably. Raises OSError."""
    BANS.save(state_dir, tuple(records))
