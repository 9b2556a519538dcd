"""Shares ranges of blocks between two files (reflinks), on file systems that can: XFS, Btrfs."""

from __future__ import annotations

import fcntl
import os
import struct
from collections.abc import Iterable
from contextlib import suppress
from itertools import accumulate, groupby
from typing import NamedTuple

from .descriptor import opened

_UNNAMED = os.O_TMPFILE | os.O_RDWR | os.O_CLOEXEC
_FICLONERANGE = 0x4020940D
_RANGE = struct.Struct("=qQQQ")
_BLOCK = 4096


class CloneRange(NamedTuple):
    """A chunk that is to be copied from ``offset`` of one file to ``target`` of another, in bytes."""

    number: int
    offset: int
    target: int
    length: int
    hash: bytes


def runs(pieces: Iterable[CloneRange], ends: tuple[int, int]) -> list[list[CloneRange]]:
    """Group the chunks that can be shared into runs: chunks that follow each other in both files.

    ``ends``: the sizes of the two files; only there, blocks need not be whole.
    """
    fitting = [piece for piece in sorted(pieces, key=lambda one: one.offset) if _fits(piece, ends)]
    # The total length before each chunk grows like the offsets as long as chunks follow each other.
    placed = zip(accumulate((piece.length for piece in fitting), initial=0), fitting, strict=False)
    groups = groupby(placed, lambda one: (one[1].offset - one[0], one[1].target - one[0]))
    return [[piece for _, piece in group] for _, group in groups]


def share(source: int, target: int, run: list[CloneRange]) -> None:
    """Share a run of blocks of ``source`` with ``target``. Raises OSError if the file system can't."""
    length = run[-1].offset + run[-1].length - run[0].offset
    fcntl.ioctl(target, _FICLONERANGE, _RANGE.pack(source, run[0].offset, length, run[0].target))


def shares_blocks(directory: int) -> bool:
    """Whether new files in an open directory can share blocks. It is tested on files without a name."""
    with (
        suppress(OSError),
        opened(os.open(b".", _UNNAMED, 0o600, dir_fd=directory)) as source,
        opened(os.open(b".", _UNNAMED, 0o600, dir_fd=directory)) as target,
    ):
        fcntl.ioctl(target, _FICLONERANGE, _RANGE.pack(source, 0, 0, 0))
        return True
    return False


def _fits(piece: CloneRange, ends: tuple[int, int]) -> bool:
    if piece.offset % _BLOCK or piece.target % _BLOCK:
        return False
    return not piece.length % _BLOCK or (piece.offset + piece.length, piece.target + piece.length) == ends
