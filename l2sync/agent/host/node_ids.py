"""State about other nodes that is kept over restarts: their ids, and the ban list."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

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


def save_bans(state_dir: Path, records: Sequence[BanRecord]) -> None:
    """Save the ban list durably. Raises OSError."""
    BANS.save(state_dir, tuple(records))
