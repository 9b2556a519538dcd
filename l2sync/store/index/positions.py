"""The positions that an index holds: sequence numbers by history, in one value of its table ``meta`` (decision 134).

They are wiped and rolled back together with the entries. All functions raise sqlite3.Error.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from .database import Database

_KEY = "positions"
_POSITION = re.compile(r"([0-9a-f]{16}):([0-9]{1,19})")


def read_positions(index: Database) -> dict[int, int]:
    """The positions, in the order in which they were written. Damaged ones are not held."""
    found = map(_POSITION.fullmatch, (index.meta(_KEY) or "").split())
    return {int(match[1], 16): int(match[2]) for match in found if match}


def write_positions(index: Database, positions: Mapping[int, int]) -> None:
    """Replace all positions."""
    index.set_meta(_KEY, " ".join(f"{history:016x}:{sequence}" for history, sequence in positions.items()))


def drop_positions(index: Database) -> None:
    """Hold no position any more, durably. This must precede each step by which the tree loses something."""
    if index.meta(_KEY):
        write_positions(index, {})
