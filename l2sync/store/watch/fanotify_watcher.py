"""Watches a tree by fanotify: events of the whole file system arrive, and those outside the tree are dropped.

One mark on the file system serves any number of directories, and new ones need no watch. Events name a directory by its
file handle. Its path is looked up when the first event is handled, and remembered. A directory outside the tree with
many events is muted in the kernel, until something may have moved it into the tree (decision 35).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path

from l2sync.modtree import ROOT, InvalidPath, TreePath, tree_path
from l2sync.store.fs.descriptor import opened

from . import fanotify
from .fanotify import Event, Fanotify
from .watcher import Naming, OwnEvents, Watcher

_REMEMBERED = 1 << 16
"""Number of directories whose path is remembered. Above it, all are forgotten, which costs a few system calls each."""
_NOISY = 16
"""Number of events after which a directory outside the tree is muted."""
_A_READ = 2000
"""Number of events that one read returns at least, if there are so many."""
_OPENS = fanotify.CREATE | fanotify.MODIFY
_MOVES = fanotify.MOVED_FROM | fanotify.MOVED_TO
_ALTERS = fanotify.ONDIR | fanotify.ATTRIB | fanotify.MODIFY
"""Events of a directory's attributes. Setting its modification time alone is reported as MODIFY."""
_NAMINGS = {fanotify.MOVED_TO: Naming.CREATED, fanotify.MOVED_FROM: Naming.REMOVED}
_SELF = b"."


class FileSystemWatcher(Watcher):
    """Watches the whole file system by one mark, and drops what happens outside the tree."""

    way = "fanotify"
    queue_limit = "fs.fanotify.max_queued_events"
    _event_bytes, _lists = 24, _MOVES

    def __init__(self, root: Path, ignored: Callable[[TreePath], bool]) -> None:
        """Start watching. Raises OSError if the root can't be opened, or the kernel refuses."""
        super().__init__(root, ignored)
        try:
            self._fanotify = Fanotify(self._beneath.fd)
        except OSError:
            super().close()
            raise
        self._listen_to(self._fanotify.fd)
        self._places: dict[bytes, TreePath | int] = {}
        """By handle, the path of each directory; for one outside the tree, the number of its events."""

    def watch(self, top: TreePath = ROOT) -> list[TreePath]:
        """Forget the paths of all directories, and unmute all. Every directory is watched already."""
        self._places.clear()
        self._fanotify.heed_all()
        return []

    def close(self) -> None:
        """Stop watching."""
        super().close()
        self._fanotify.close()

    def _read_events(self) -> Iterator[Event]:
        # Bounded, because the queue may be filled as fast as it is read.
        reads = 1 + self._queued_bytes() // self._event_bytes // _A_READ
        return chain.from_iterable(self._fanotify.read() for _ in range(reads))

    def _take(self, event: Event, own: OwnEvents) -> None:
        mask, handle, child, _ = event
        directory = self._find(handle) if handle else 0
        if own.names and (altered := self._of_commit(event, directory, own)) is not None:
            self._altered.update(altered)
        elif mask & fanotify.RENAME:
            self._take_rename(event)
        elif isinstance(directory, int):
            self._drop(handle, directory)
        elif (path := directory if child == _SELF else self._child(directory, child)) is not None:
            self._take_path(path, mask)

    def _of_commit(self, event: Event, directory: TreePath | int, own: OwnEvents) -> list[TreePath] | None:
        """The directories that an event alters, if it is one of a commit's; else None."""
        mask, _, child, (handle, source) = event
        if mask == fanotify.ATTRIB:
            return [] if not isinstance(directory, int) and own.has(None, directory, child) else None
        if mask == fanotify.RENAME:
            origin = self._find(handle) if handle else 0
            if isinstance(origin, int) == isinstance(directory, int):
                return None
            mask = fanotify.MOVED_TO if isinstance(origin, int) else fanotify.MOVED_FROM
            directory, child = (directory, child) if isinstance(origin, int) else (origin, source)
        if mask not in _NAMINGS or not self._fanotify.pairs_renames or isinstance(directory, int):
            return None
        return [directory] if own.has(_NAMINGS[mask], directory, child) else None

    def _take_path(self, path: TreePath, mask: int) -> None:
        if mask & fanotify.ONDIR:
            if mask & _MOVES:
                # All directories below have other paths now, and one that came in may have been muted before.
                self.watch()
            if self._ignored(path):
                return
            if not mask & ~_ALTERS:
                self._altered.add(path)
                return
            if mask & fanotify.MOVED_TO:
                self._touched.update(self._walk(path))
        elif mask & _OPENS and not mask & fanotify.CLOSE_WRITE:
            self._writing.add(path)
        elif mask & ~fanotify.ATTRIB:
            self._writing.discard(path)
        self._touched.add(path)
        if mask & fanotify.CLOSE_WRITE:
            self._closed_files.append(path)
        if mask & (fanotify.CREATE | fanotify.DELETE):
            self._name(path, Naming.REMOVED if mask & fanotify.DELETE else Naming.CREATED)
        if mask & _MOVES and not self._fanotify.pairs_renames:
            # The halves can't be paired. To take a move into the tree for a rename can only delay it.
            self._name(path, Naming.RENAMED if mask & fanotify.MOVED_TO else Naming.REMOVED)

    def _take_rename(self, event: Event) -> None:
        """Note the names of a rename. Its halves follow, but may have been merged into earlier events."""
        source, target = self._touch(*event.source), self._touch(event.handle, event.name)
        if source is not None and target is not None:
            self._rename(source, target)
        elif source is not None:
            self._name(source, Naming.REMOVED)
        elif target is not None:
            self._name(target, Naming.CREATED)

    def _touch(self, handle: bytes, child: bytes) -> TreePath | None:
        """The path of a directory's child, which counts as changed; None if it isn't in the tree."""
        directory = self._find(handle) if handle else 0
        if (path := None if isinstance(directory, int) else self._child(directory, child)) is not None:
            self._touched.add(path)
        return path

    def _find(self, handle: bytes) -> TreePath | int:
        """The path of a directory; 0 if it is outside the tree, ignored or gone. Raises OSError."""
        if (known := self._places.get(handle)) is not None:
            return known
        if len(self._places) >= _REMEMBERED:
            self.watch()
        try:
            fd = self._fanotify.open(handle)
        except OSError as error:
            if error.errno not in fanotify.NO_MORE:
                raise
            return 0  # the directory above it reports its end
        with opened(fd):
            path = self._place_of(fd)
        self._places[handle] = place = 0 if path is None or self._ignored(path) else path
        return place

    def _place_of(self, fd: int) -> TreePath | None:
        top = os.readlink(b"/proc/self/fd/%d" % self._beneath.fd).rstrip(b"/") + b"/"
        here = fanotify.path_of(fd)
        if here + b"/" == top or here == top:
            return ROOT
        try:
            return tree_path(here[len(top) :]) if here.startswith(top) else None
        except InvalidPath:
            return None

    def _drop(self, handle: bytes, told: int) -> None:
        self._places[handle] = told + 1
        if (told + 1) % _NOISY == 0:  # repeated, since the kernel may have dropped the mute for want of memory
            # It may be gone, or the kernel older than 6.0: then its events are dropped here.
            with suppress(OSError), opened(self._fanotify.open(handle)) as fd, self._closing:
                if not self._outdated:
                    self._fanotify.ignore(fd)

    def _patterns_changed(self) -> None:
        """Unmute everything at once, before the scan that noticed the new patterns goes on.

        Called in the tree's thread.
        """
        super()._patterns_changed()
        with self._closing:
            if not self._closed:
                self._fanotify.heed_all()
