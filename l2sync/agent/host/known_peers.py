"""The UDP addresses of members, kept over restarts, so that no host depends on those in its configuration."""

from __future__ import annotations

from pathlib import Path

from l2sync.base.formats import JsonFormat

from .state_file import StateFile

KNOWN_PEERS = StateFile("peers.json", JsonFormat("the list of members' addresses", list[str]))


def load_known_peers(state_dir: Path) -> list[str]:
    """Each as ``IP:PORT``, the latest first; none if the file is missing or damaged. Raises LaterFormat."""
    return KNOWN_PEERS.load_or_warn(state_dir, "other members send their addresses again") or []
