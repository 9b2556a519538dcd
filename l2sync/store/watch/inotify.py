"""Watches a tree by inotify, with one watch for each directory."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from inotify_simple import INotify, flags

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import ROOT, TreePath, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.write_watch import Event, parse_events
from l2sync.store.root.mounts import View, entered

from .watcher import GONE, Naming, OwnEvents, Watcher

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
    | flags.MASK_ADD  # else a watch that is added again has no mask for a moment, and drops events
)
_STAGED = _MASK | flags.DONT_FOLLOW
_ENTERS = flags.CREATE | flags.MOVED_TO
_NAMES = int(_ENTERS | flags.DELETE | flags.MOVED_FROM)
_CREATE, _ATTRIB, _MOVED_FROM, _MOVED_TO = map(int, (flags.CREATE, flags.ATTRIB, flags.MOVED_FROM, flags.MOVED_TO))
_OWN = {_MOVED_TO: Naming.CREATED, _MOVED_FROM: Naming.REMOVED, _ATTRIB: None}
_ISDIR, _ENDS = int(flags.ISDIR), int(flags.IGNORED | flags.DELETE_SELF)
_CLOSE_WRITE = int(flags.CLOSE_WRITE)
_MAX_MOVES = 1024
"""Number of renames whose first half is remembered. Events of other processes may come between the halves."""
_OPENS = flags.CREATE | flags.MODIFY
_ALTERS = (flags.ISDIR | flags.ATTRIB, flags.ISDIR | flags.MODIFY)
"""Events of a directory's attributes. Setting its modification time alone is reported as MODIFY."""


class InotifyWatcher(Watcher):
    """Watches each directory by itself.

    This costs memory and a system call each, but nothing for changes outside the tree.
    """

    way = "inotify"
    queue_limit = "fs.inotify.max_queued_events"
    _event_bytes, _lists = 32, int(_ENTERS | flags.MOVED_FROM)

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
        self._sources = BoundedDict[int, TreePath](_MAX_MOVES)
        """The old paths of renames whose second event has not come, by cookie."""
        self._expected: dict[int, TreePath] = {}
        """The paths that staged directories are to get, by watch descriptor. None of their events has been dropped."""
        self._subtrees: dict[int, list[int]] = {}
        """Their watch descriptors, by that of the top with which they are renamed."""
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
        fresh, waiting = [], [top]
        if top == ROOT:
            self.exhausted = False
            for path in [path for path in self._numbers if path != ROOT and self._ignored(path)]:
                self._forget(path)  # the patterns have changed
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

    def close(self) -> None:
        """Stop watching."""
        super().close()
        self._inotify.close()

    def _read_events(self) -> list[Event]:
        """The queued events. The library would decode each name, which would have to be encoded again."""
        raw = os.read(self._events, size) if (size := self._queued_bytes()) else b""
        return list(parse_events(raw))

    def _take(self, event: Event, own: OwnEvents) -> None:
        mask, number, cookie, child = event
        if (directory := self._paths.get(number)) is None:
            self._subtrees.pop(number, None)
            if self._expected.pop(number, None) is not None:
                with suppress(OSError):
                    self._inotify.rm_watch(number)
            return
        if mask & _ENDS:
            self._ended(self._paths.pop(number), number)
        elif mask in _OWN and own.has(_OWN[mask], directory, child) and cookie not in self._sources:
            if mask != _ATTRIB:
                self._altered.add(directory)
        elif (path := self._child(directory, child) if child else directory) is not None and mask in _ALTERS:
            self._altered.add(path)
        elif path is not None and mask == _MOVED_TO | _ISDIR and cookie not in self._sources and self._adopt(path):
            self._altered.update((directory, path))
            self._name(path, Naming.CREATED)
        elif path is not None:
            self._touched.add(path)
            if mask == _CLOSE_WRITE:
                self._closed_files.append(path)
            if mask & _NAMES:
                self._take_name(mask, cookie, path)
            if mask & _ISDIR:
                self._directory_moved(path, mask)
            elif mask & _OPENS:
                self._writing.add(path)
            elif not mask & _ATTRIB:
                self._writing.discard(path)

    def _expect_subtree(self, staged: Mapping[TreePath, bytes], area: int) -> None:
        with self._closing, suppress(OSError):
            if self._closed or any(map(self._ignored, staged)):
                return
            numbers = list[int]()
            for path, name in staged.items():
                numbers.append(self._inotify.add_watch(b"/proc/self/fd/%d/%b" % (area, name), _STAGED))
                self._expected[numbers[-1]] = path
            self._subtrees[numbers[0]] = numbers

    def _adopt(self, path: TreePath) -> bool:
        """Whether a path has the subtree that was expected there. If so, its events count from now on."""
        if not self._expected or self._ignored(path):
            return False
        with suppress(OSError), opened(self._beneath.open(path, DIRECTORY)) as fd:
            top = self._inotify.add_watch(b"/proc/self/fd/%d" % fd, _MASK)
            numbers = self._subtrees.pop(top, None)
            if numbers and self._expected.get(top) == path and all(number in self._expected for number in numbers):
                return all([self._register(self._expected[number], number) for number in numbers])  # noqa: C419
        return False

    def _take_name(self, mask: int, cookie: int, path: TreePath) -> None:
        if not cookie:
            self._name(path, Naming.CREATED if mask & _CREATE else Naming.REMOVED)
        elif (source := self._sources.pop(cookie, None)) is not None:
            self._rename(source, path)
            self._touched.add(source)
        elif mask & _MOVED_FROM:
            self._sources[cookie] = path
            self._name(path, Naming.REMOVED)
        else:
            self._name(path, Naming.CREATED)

    def _directory_moved(self, path: TreePath, mask: int) -> None:
        if mask & flags.MOVED_FROM:
            self._forget(path)  # the watch of a deleted directory ends by itself
        if mask & (_ENTERS | flags.MOVED_FROM) and not self._ignored(path):
            # What was made in the directory before it was watched gave no event, so all of it is scanned. Also if it
            # was moved away: another one may stand there, since an exchange reports each name as left after it was
            # taken.
            self._touched.update(self.watch(path))

    def _add(self, path: TreePath, fd: int) -> bool:
        return self._register(path, self._inotify.add_watch(b"/proc/self/fd/%d" % fd, _MASK))

    def _register(self, path: TreePath, number: int) -> bool:
        self._expected.pop(number, None)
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
            if (number := self._numbers.pop(path, None)) is not None:
                self._paths.pop(number, None)
                with suppress(OSError):
                    self._inotify.rm_watch(number)

    def _ended(self, path: TreePath, number: int) -> None:
        if self._numbers.get(path) == number:
            del self._numbers[path]
            if path not in self._below:
                self._unlist(path)

    def _unlist(self, path: TreePath) -> None:
        """Remove a directory from `_below`."""
        if path != ROOT and (beside := self._below.get(parent(path))) is not None:
            beside.discard(path)
            if not beside:
                del self._below[parent(path)]
