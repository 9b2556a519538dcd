"""The mark by which the batches of a new subtree are known as parts of one unit (decision 168). Pure."""

from __future__ import annotations

import struct
from typing import NamedTuple

from .patches import PATCH

MAX_PARTS = 40
"""A larger subtree is cut into several units: receivers keep the entries of a unit in memory."""
_MARK = struct.Struct(">BQI?3x4s")
_NO_PATH_OR_STEP = bytes(4)


class Part(NamedTuple):
    """The place of a batch in a unit. The last part has no entries."""

    unit: int
    """It differs for all units of one session and tree."""
    position: int
    """From 0 on."""
    is_last: bool = False


def pack_part(part: Part) -> bytes:
    """Pack a mark, which follows the entries of its batch.

    It has the form of a patch without path or steps: an agent that knows no units takes its batch for missed.
    """
    return _MARK.pack(PATCH, *part, _NO_PATH_OR_STEP)


def unpack_part(blob: bytes) -> Part | None:
    """The mark that a blob among a batch's entries is; None if it is something else."""
    if len(blob) != _MARK.size or blob[0] != PATCH or not blob.endswith(_NO_PATH_OR_STEP):
        return None
    return Part(*_MARK.unpack(blob)[1:-1])
