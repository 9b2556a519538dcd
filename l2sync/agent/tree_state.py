"""Retires the stored state of a removed tree, and makes that of an added one (decision 149).

An index that outlives its tree is dangerous: if the tree came back, each file that is missing by then would count as
deleted. No agent may have the tree open while these functions run.
"""

from __future__ import annotations

import os
import shutil
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from l2sync.store import Paused, index_place
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.database_format import read_only
from l2sync.store.index.owner_switch import open_index
from l2sync.store.root.marker import MARKER, read_mark
from l2sync.store.root.privileges import record_unprivileged, was_unprivileged
from l2sync.store.root.root_guard import RootGuard
from l2sync.store.root.root_identity import RootId

from .config.file import Config, TreeSection

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_SUFFIXES = ("join", "atwork", "final", "locked")
"""Of a tree's files beside its index."""


def has_marker(root: str) -> bool:
    """Whether an agent has synced this directory."""
    return os.path.lexists(os.path.join(os.fsencode(root), MARKER))


def is_root_of(config: Config, tree: str, root: str) -> bool:
    """Whether a directory has the marker of a tree's index, as after a move. Writes nothing. Raises OSError."""
    if not has_marker(root):
        return False
    with closing(Beneath(Path(root))) as beneath:
        mark = (read_mark(beneath.home) or b"").partition(b" ")[0].decode(errors="replace")
    for index in filter(Path.exists, _indexes(config, tree)):
        with suppress(sqlite3.Error), read_only(index) as database:
            if database.execute("SELECT 1 FROM meta WHERE key = 'marker' AND value = ?", (mark,)).fetchone():
                return True
    return False


def index_files(config: Config, tree: str) -> list[Path]:
    """The files that a tree's index may consist of."""
    return [Path(f"{index}{end}") for index in _indexes(config, tree) for end in ("-wal", "-shm", "")]


def retire_state(config: Config, tree: str) -> None:
    """Move a tree's state to ``removed/NAME`` in the state directory, in place of an earlier one. Raises OSError."""
    indexes, target = _indexes(config, tree), _retired(config, tree)
    files = index_files(config, tree)
    files += [indexes[0].with_name(f"{tree}.{suffix}") for suffix in _SUFFIXES]
    if files := [file for file in files if file.exists()]:
        shutil.rmtree(target, ignore_errors=True)
        target.mkdir(mode=0o700, parents=True)
        for file in files:
            file.rename(target / file.name)
        directory = os.open(indexes[0].parent, _DIRECTORY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)


class IntendedRoot:
    """The directory that a path leads to when a command begins."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._found: RootId | None = None
        with suppress(OSError), opened(os.open(path, _DIRECTORY)) as root:
            self._found = RootId.of(root, 0)

    @property
    def was_found(self) -> bool:
        """Whether the path led to a directory."""
        return self._found is not None

    def identity(self) -> RootId:
        """If it was missing: that of an empty directory at its path, else one that matches none."""
        if self._found is not None:
            return self._found
        with suppress(OSError), opened(os.open(self._path, _DIRECTORY)) as root:
            if not os.listdir(root):
                return RootId.of(root, 0)
        return RootId(0, 0, 0, 0)


def expect_root(config: Config, tree: TreeSection, root: RootId) -> None:
    """Make the index of a new tree, for this directory and no other. Raises OSError, sqlite3.Error."""
    by_name = tree.owners == "name"
    place = index_place(Path(config.node.state_dir), tree.name, by_name)
    for directory in (Path(config.node.state_dir), place.parent):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with closing(open_index(place, by_name, None)) as index, closing(RootGuard(Path(tree.path), index)) as guard:
        guard.expect(root)


def reset_state(config: Config, tree: TreeSection, root: IntendedRoot | None = None) -> None:
    """Have the agent take a tree as new, even if its name or its root was in use. Raises OSError, sqlite3.Error.

    ``root``: the directory that is meant, if users can replace it before the agent opens it.
    """
    retire_state(config, tree.name)
    by_name = tree.owners == "name"
    place = index_place(Path(config.node.state_dir), tree.name, by_name)
    if root is not None:
        expect_root(config, tree, root.identity())
    if not has_marker(tree.path) or not place.parent.is_dir():
        return
    with closing(open_index(place, by_name, None)) as index, closing(RootGuard(Path(tree.path), index)) as guard:
        if any(was_unprivileged(_retired(config, tree.name) / old.name) for old in _indexes(config, tree.name)):
            record_unprivileged(index)
        # With the marker of another index, the tree would count as one that has lost its state, and not join.
        with suppress(Paused):  # the agent finds the same, and reports it
            guard.accept()


def _indexes(config: Config, tree: str) -> list[Path]:
    return [index_place(Path(config.node.state_dir), tree, by_name) for by_name in (False, True)]


def _retired(config: Config, tree: str) -> Path:
    return Path(config.node.state_dir, "removed", tree)
