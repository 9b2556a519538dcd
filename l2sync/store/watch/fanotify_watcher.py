"""Watches a tree by fanotify: events of the whole file system arrive, and those outside the tree are dropped.

One mark on the file system serves any number of directories, and new ones need no watch. Events name a directory by its
file handle. Its path is looked up when the first event is handled, and remembered. A directory outside the tree with
many events is muted in the kernel, until something may have moved it into the tree (decision 35).
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from l2sync.modtree import PRIVATE, ROOT, InvalidPath, TreePath, tree_path
from l2sync.store.fs.descriptor import opened

from . import fanotify
from .fanotify import Event, Fanotify
from .watcher import Naming, Touched, Watcher, child_in

_REMEMBERED = 1 << 16
"""Number of directories whose path is remembered. Above it, all are forgotten, which costs a few system calls each."""
_NOISY = 16
"""Number of events after which a directory outside the tree is muted."""
_AT_ONCE = 200
"""Up to this number, events are handled faster at once than by a thread."""
_A_READ = 2000
"""Number of events that one read returns at least, if there are so many."""
_EVENT = 24
"""Bytes that FIONREAD counts for each event."""
_OPENS = fanotify.CREATE | fanotify.MODIFY
_MOVES = fanotify.MOVED_FROM | fanotify.MOVED_TO
_ALTERS = fanotify.ONDIR | fanotify.ATTRIB | fanotify.MODIFY
"""Events of a directory's attributes. Setting its modification time alone is reported as MODIFY."""
_SELF = b"."


class FileSystemWatcher(Watcher):
    """Watches the whole file system by one mark, and drops what happens outside the tree."""

    way = "fanotify"
    queue_limit = "fs.fanotify.max_queued_events"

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
        self._outdated = False
        """Whether the ignore patterns have changed since directories were looked up."""
        self._held: list[Event] = []
        """Events that were read, but not handled yet."""

    def watch(self, top: TreePath = ROOT) -> list[TreePath]:
        """Do nothing: every directory is watched already."""
        return []

    def read_some(self) -> Touched | None:
        """As `read`, if that is quick. None if there are many events, or directories must be read."""
        if any(fd == self._again for fd, _ in self._either.poll(0)) or self._queued_bytes() // _EVENT > _AT_ONCE:
            return None
        self._held += self._fanotify.read()
        if any(_takes_long(event.mask) for event in self._held):
            return None
        return self.read()

    def read(self) -> Touched:
        """The changes since the last call; empty if there are none. Never waits for events."""
        try:
            # Bounded, because the queue may be filled as fast as it is read.
            for _ in range(1 + self._queued_bytes() // _EVENT // _A_READ):
                self._held += self._fanotify.read()
            return self._take_all()
        except OSError:
            # A directory could not be looked up, for want of memory or descriptors.
            return Touched(frozenset(), overflow=True)

    def close(self) -> None:
        """Stop watching."""
        super().close()
        self._fanotify.close()

    def _take_all(self) -> Touched:
        touched: set[TreePath] = set()
        writing: set[TreePath] = set()
        overflow = False
        held, self._held = self._held, []
        # After reading the events: those that were dropped by the old patterns are found by the scan that reported the
        # change.
        if self._told_of_patterns():
            self._forget()
            self._outdated = False
        for event in held:
            if event.mask & fanotify.Q_OVERFLOW:
                overflow = True
                self._forget()
            elif event.mask & fanotify.RENAME:
                self._take_rename(event, touched)
            else:
                self._take(event, touched, writing)
        return self._finish(touched, overflow, writing)

    def _take(self, event: Event, touched: set[TreePath], writing: set[TreePath]) -> None:
        mask, handle, child, _ = event
        directory = self._find(handle)
        if isinstance(directory, int):
            self._drop(handle, directory)
            return
        path = directory if child == _SELF else child_in(directory, child, touched)
        if path is None:
            return
        if mask & fanotify.ONDIR:
            if mask & _MOVES:
                # All directories below have other paths now, and one that came in may have been muted before.
                self._forget()
            if path == PRIVATE or self._ignored(path):
                return
            if not mask & ~_ALTERS:
                self._altered.add(path)
                return
            if mask & fanotify.MOVED_TO:
                touched.update(self._walk(path))
        elif mask & _OPENS and not mask & fanotify.CLOSE_WRITE:
            writing.add(path)
        elif mask & ~fanotify.ATTRIB:
            writing.discard(path)
        touched.add(path)
        if mask & (fanotify.CREATE | fanotify.DELETE):
            self._name(path, Naming.REMOVED if mask & fanotify.DELETE else Naming.CREATED)
        if mask & _MOVES and not self._fanotify.pairs_renames:
            # The halves can't be paired. To take a move into the tree for a rename can only delay it.
            self._name(path, Naming.RENAMED if mask & fanotify.MOVED_TO else Naming.REMOVED)

    def _take_rename(self, event: Event, touched: set[TreePath]) -> None:
        """Note the names of a rename. Its halves follow, but may have been merged into earlier events."""
        source, target = self._child(*event.source, touched), self._child(event.handle, event.name, touched)
        if source is not None and target is not None:
            self._rename(source, target)
        elif source is not None:
            self._name(source, Naming.REMOVED)
        elif target is not None:
            self._name(target, Naming.CREATED)

    def _child(self, handle: bytes, child: bytes, touched: set[TreePath]) -> TreePath | None:
        """The path of a directory's child, which is added to ``touched``; None if it isn't in the tree."""
        directory = self._find(handle) if handle else 0
        path = None if isinstance(directory, int) else child_in(directory, child, touched)
        if path is None or path == PRIVATE:
            return None
        touched.add(path)
        return path

    def _find(self, handle: bytes) -> TreePath | int:
        """The path of a directory; 0 if it is outside the tree, ignored or gone. Raises OSError."""
        if (known := self._places.get(handle)) is not None:
            return known
        if len(self._places) >= _REMEMBERED:
            self._forget()
        try:
            fd = self._fanotify.open(handle)
        except OSError as error:
            if error.errno not in fanotify.NO_MORE:
                raise
            return 0  # the directory above it reports its end
        with opened(fd):
            path = self._place_of(fd)
        ours = path is not None and path != PRIVATE and not path.startswith(PRIVATE + b"/") and not self._ignored(path)
        self._places[handle] = place = path if path is not None and ours else 0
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
            try:
                self._mute(handle)
            except OSError:
                return  # it is gone, or the kernel is older than 6.0: its events are dropped here

    def _mute(self, handle: bytes) -> None:
        with opened(self._fanotify.open(handle)) as fd, self._closing:
            if not self._outdated:
                self._fanotify.ignore(fd)

    def _patterns_changed(self) -> None:
        """Unmute everything at once, before the scan that noticed the new patterns goes on.

        Called in the tree's thread.
        """
        with self._closing:
            if not self._closed:
                self._outdated = True
                self._fanotify.heed_all()
        super()._patterns_changed()

    def _forget(self) -> None:
        """Forget the paths of all directories, and unmute all."""
        self._places.clear()
        self._fanotify.heed_all()


def _takes_long(mask: int) -> bool:
    return bool(mask & fanotify.Q_OVERFLOW or (mask & fanotify.ONDIR and mask & _MOVES))
