"""A writer's changes, as they are collected from an undo log. It does no I/O."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec
from blake3 import blake3

from l2sync.modtree import Kind, TreePath, expand
from l2sync.store.index.deployment_marks import Mark
from l2sync.store.index.undo_log import UNKNOWN, After, existed

HEAD = struct.Struct(">xBHI4xqIQ8xQQ")
ID_LENGTH = 8
ID_DIGITS = "0123456789abcdefghjkmnpqrstvwxyz"
"""Crockford's base 32, which has no letters that look like digits."""
_GROWING_SIZE = 1 << 20
"""A file of so many bytes may take longer than a pause to be written."""


class Head(NamedTuple):
    """The fields of `HEAD`, at the start of a packed entry."""

    kind: int
    mode: int
    uid: int
    mtime_s: int
    mtime_ns: int
    size: int
    replica: int
    counter: int


def head_of(image: bytes) -> Head | None:
    """The head of a before-image; None if its path didn't exist, or it is unknown. Raises ValueError."""
    if image == UNKNOWN or not existed(image):
        return None
    try:
        return Head._make(HEAD.unpack_from(expand(image)))
    except struct.error:
        raise ValueError("its undo log is damaged: an entry is too short") from None


def short_id(*facts: object) -> str:
    """The id of a deployment, from what all hosts know of it."""
    return "".join(ID_DIGITS[byte % len(ID_DIGITS)] for byte in blake3(repr(facts).encode()).digest(ID_LENGTH))


class Change(msgspec.Struct, gc=False):
    """The sum of one writer's changes of a path.

    ``before``, ``counter``, ``first_row``, ``first_ms``: of the first. ``after``, ``head``, ``target``, ``last_row``,
    ``last_ms``: of the last. Rows are those of the log.
    """

    before: bytes
    counter: int
    first_row: int
    first_ms: int
    after: int
    head: Head
    target: bytes
    last_row: int
    last_ms: int

    def extend(self, later: Change) -> None:
        self.after, self.head, self.target = later.after, later.head, later.target
        self.last_row, self.last_ms = later.last_row, later.last_ms

    @property
    def is_transient(self) -> bool:
        """Whether the path came and went, as a temporary file does."""
        return self.after != After.ALIVE and not existed(self.before)

    @property
    def discards_content(self) -> bool:
        """Whether a file or link is deleted or written anew, rather than moved, given other rights, or continued."""
        was, head = head_of(self.before), self.head
        if was is None or was.kind == Kind.DIR or self.after == After.MOVED_AWAY:
            return False
        if head.kind != was.kind:
            return True
        is_same = (was.size, was.mtime_s, was.mtime_ns) == (head.size, head.mtime_s, head.mtime_ns)
        return not is_same and not _GROWING_SIZE <= was.size < head.size


@dataclass(slots=True)
class Work:
    """Changes of one user on one host: a deployment, or a part of one. ``mark``: that of a lock or a restore.

    ``is_log``: they are the lines that were added to his log files.
    """

    host: str
    uid: int
    mark: Mark | None = None
    is_log: bool = False
    changes: dict[TreePath, Change] = field(default_factory=dict)

    def add(self, path: TreePath, change: Change) -> None:
        """Add a change, which may be earlier than the known one of its path."""
        if (known := self.changes.setdefault(path, change)) is change:
            return
        earlier, later = (known, change) if known.first_row <= change.first_row else (change, known)
        if later.last_row >= earlier.last_row:
            earlier.extend(later)
        self.changes[path] = earlier

    def take(self, other: Work, paths: list[TreePath]) -> None:
        """Move changes from other work to this."""
        for path in paths:
            self.add(path, other.changes.pop(path))

    def discards_part_of(self, earlier: Work) -> bool:
        """Whether it deletes or overwrites anything that the earlier work has written."""
        return any(self.changes[path].discards_content for path in self.changes.keys() & earlier.changes.keys())

    def identify(self, tree: str) -> str:
        """The id. It follows from the first write, so it stays as the work goes on."""
        if self.mark is not None:
            return self.mark.id
        path, first = min(self.changes.items(), key=lambda item: (item[1].counter, item[1].first_row, item[0]))
        return short_id(tree, self.host, path, first.counter or first.first_ms)  # rows of 0.3.0 have no counters
