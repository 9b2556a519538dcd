"""Watches a tree by inotify, with one watch for each directory."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Callable
from pathlib import Path

from inotify_simple import INotify, flags

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import ROOT, TreePath, parent
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.root.mounts import View, entered

from .watcher import FEW, GONE, Naming, Touched, Watcher, child_in

_MASK = (
    flags.CLOSE_WRITE
    | flags.MODIFY
    | flags.ATTRIB
    | flags.CREATE
    | flags.DELETE
    | flags.DELETE_SELF
    | flags.MOVED_FROM
    | flags.MOVED_TO
    | flags.ONLYDIR
)
_ENTERS = flags.CREATE | flags.MOVED_TO
_NAMES = int(_ENTERS | flags.DELETE | flags.MOVED_FROM)
_CREATE, _MOVED_FROM, _ATTRIB = int(flags.CREATE), int(flags.MOVED_FROM), int(flags.ATTRIB)
_ISDIR, _OVERFLOW, _ENDS = int(flags.ISDIR), int(flags.Q_OVERFLOW), int(flags.IGNORED | flags.DELETE_SELF)
_MAX_MOVES = 1024
"""Number of renames whose first half is remembered. Events of other processes may come between the halves."""
_OPENS = flags.CREATE | flags.MODIFY
_ALTERS = (flags.ISDIR | flags.ATTRIB, flags.ISDIR | flags.MODIFY)
"""Events of a directory's attributes. Setting its modification time alone is reported as MODIFY."""
_HEAD = struct.Struct("iIII")
_Event = tuple[int, int, int, bytes]
"""Watch descriptor, mask, cookie and name."""


class InotifyWatcher(Watcher):
    """Watches each directory by itself.

    This costs memory and a system call each, but nothing for changes outside the tree.
    """

    way = "inotify"
    queue_limit = "fs.inotify.max_queued_events"

    def __init__(
        self,
        root: Path,
        ignored: Callable[[TreePath], bool],
        many: int | None = None,
        mounts: Callable[[], View] = View,
    ) -> None:
        """``many``: above this number of directories, it stops and sets ``outgrown``. Raises OSError."""
        super().__init__(root, ignored, mounts)
        self.many = many
        try:
            self._inotify = INotify(nonblocking=True)
        except OSError:
            super().close()
            raise
        self._listen_to(self._inotify.fileno())
        self._held: list[_Event] = []
        """Events that were read, but not handled yet."""
        self._sources = BoundedDict[int, TreePath](_MAX_MOVES)
        """The old paths of renames whose second event has not come, by cookie."""
        self._paths: dict[int, TreePath] = {}
        self._numbers: dict[TreePath, int] = {}
        self._below: dict[TreePath, set[TreePath]] = {}
        """The watched directories, by the directory that they are in."""

    @property
    def warning(self) -> str | None:
        """What an administrator can do if the kernel gives no more watches; None if it does."""
        if not self.exhausted:
            return None
        return (
            f"only {len(self._paths)} directories are watched, the rest is found by scans: "
            "raise fs.inotify.max_user_watches (sysctl)"
        )

    @property
    def watched(self) -> int:
        """The number of watched directories."""
        return len(self._paths)

    def watch(self, top: TreePath = ROOT) -> list[TreePath]:
        """Watch a directory and all below it. Returns the directories that are newly watched."""
        with entered(self._beneath, self._mounts()):
            return self._watch(top)

    def _watch(self, top: TreePath) -> list[TreePath]:
        fresh = []
        waiting = [top]
        if top == ROOT:
            self.exhausted = False
        while waiting and not self.outgrown:
            path = waiting.pop()
            try:
                fd = self._beneath.open(path, DIRECTORY)
            except OSError:
                continue
            try:
                if self._add(path, fd):
                    fresh.append(path)
                waiting += self._directories_in(path, fd)
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    self.exhausted = True
                    self.outgrown = self.many is not None
                    break
                if error.errno not in GONE:
                    raise
            finally:
                os.close(fd)
        return fresh

    def read_some(self) -> Touched | None:
        """As `read`, if that is quick. None if there are many events, or directories must be read."""
        if any(fd == self._again for fd, _ in self._either.poll(0)) or self._queued_bytes() > FEW:
            return None
        self._held += self._read_events()
        if any(_takes_long(mask) for _, mask, _, _ in self._held):
            return None
        return self.read()

    def read(self) -> Touched:
        """The changes since the last call; empty if there are none. Never waits for events."""
        touched: set[TreePath] = set()
        writing: set[TreePath] = set()
        overflow = False
        try:
            if self._told_of_patterns():
                touched.update(self._watch_anew())
            held, self._held = self._held, []
            for event in held + self._read_events():
                overflow |= self._take(event, touched, writing)
            if overflow:
                self.watch()
        except OSError:
            # A directory could not be watched, for want of memory or descriptors. The events that were read must not be
            # lost.
            overflow = True
        return self._finish(touched, overflow, writing)

    def close(self) -> None:
        """Stop watching."""
        super().close()
        self._inotify.close()

    def _read_events(self) -> list[_Event]:
        """The queued events. The library would decode each name, which would have to be encoded again."""
        raw = os.read(self._events, size) if (size := self._queued_bytes()) else b""
        events, at, end = list[_Event](), 0, len(raw)
        while at < end:
            number, mask, cookie, length = _HEAD.unpack_from(raw, at)
            at += _HEAD.size + length
            events.append((number, mask, cookie, raw[at - length : at].rstrip(b"\0")))
        return events

    def _take(self, event: _Event, touched: set[TreePath], writing: set[TreePath]) -> bool:
        """Handle one event. Returns True if it says that others were lost."""
        number, mask, cookie, child = event
        if mask & _OVERFLOW:
            return True
        if mask & _ENDS:
            self._ended(number)
            return False
        directory = self._paths.get(number)
        path = child_in(directory, child, touched) if child and directory is not None else directory
        if path is not None and mask in _ALTERS:
            self._altered.add(path)
        elif path is not None:
            touched.add(path)
            if mask & _NAMES:
                self._take_name(mask, cookie, path, touched)
            if mask & _ISDIR:
                self._directory_moved(path, mask, touched)
            elif mask & _OPENS:
                writing.add(path)
            elif not mask & _ATTRIB:
                writing.discard(path)
        return False

    def _take_name(self, mask: int, cookie: int, path: TreePath, touched: set[TreePath]) -> None:
        if not cookie:
            self._name(path, Naming.CREATED if mask & _CREATE else Naming.REMOVED)
        elif (source := self._sources.pop(cookie, None)) is not None:
            self._rename(source, path)
            touched.add(source)
        elif mask & _MOVED_FROM:
            self._sources[cookie] = path
            self._name(path, Naming.REMOVED)
        else:
            self._name(path, Naming.CREATED)

    def _watch_anew(self) -> list[TreePath]:
        for path in [path for path in self._numbers if path != ROOT and self._ignored(path)]:
            if path in self._numbers:
                self._forget(path)
        return self.watch()

    def _directory_moved(self, path: TreePath, mask: int, touched: set[TreePath]) -> None:
        if mask & flags.MOVED_FROM:
            self._forget(path)  # the watch of a deleted directory ends by itself
        if mask & (_ENTERS | flags.MOVED_FROM) and not self._ignored(path):
            # What was made in the directory before it was watched gave no event, so all of it is scanned. Also if it
            # was moved away: another one may stand there, since an exchange reports each name as left after it was
            # taken.
            touched.update(self.watch(path))

    def _add(self, path: TreePath, fd: int) -> bool:
        number = int(self._inotify.add_watch(b"/proc/self/fd/%d" % fd, _MASK))
        known = self._paths.get(number)
        if known == path:
            return False
        if known is not None and self._numbers.get(known) == number:
            del self._numbers[known]
        self._paths[number] = path
        self._numbers[path] = number
        if path != ROOT:
            self._below.setdefault(parent(path), set()).add(path)
        self.outgrown |= self.many is not None and len(self._paths) > self.many
        return True

    def _forget(self, top: TreePath) -> None:
        """Remove the watches of a moved directory: their paths are wrong now."""
        waiting = [top]
        self._unlist(top)
        while waiting:
            path = waiting.pop()
            waiting += self._below.pop(path, ())
            if (number := self._numbers.pop(path, None)) is None:
                continue
            self._paths.pop(number, None)
            try:
                self._inotify.rm_watch(number)
            except OSError:
                continue

    def _ended(self, number: int) -> None:
        path = self._paths.pop(number, None)
        if path is not None and self._numbers.get(path) == number:
            del self._numbers[path]
            if path not in self._below:
                self._unlist(path)

    def _unlist(self, path: TreePath) -> None:
        """Remove a directory from `_below`."""
        if path != ROOT and (beside := self._below.get(parent(path))) is not None:
            beside.discard(path)
            if not beside:
                del self._below[parent(path)]


def _takes_long(mask: int) -> bool:
    return bool(mask & flags.Q_OVERFLOW or (mask & flags.ISDIR and mask & (_ENTERS | flags.MOVED_FROM)))
