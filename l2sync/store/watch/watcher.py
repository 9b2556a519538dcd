"""What all watchers have in common: they report changes in a tree as they happen."""

from __future__ import annotations

import errno
import os
import select
import struct
import termios
import threading
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from fcntl import ioctl
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, ClassVar, NamedTuple

from l2sync.modtree import PRIVATE, ROOT, InvalidPath, TreePath, is_too_long, tree_path
from l2sync.native.batch_loops import by_directory, read_directory
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoredDirectories
from l2sync.store.root.mounts import View
from l2sync.store.root.root_identity import identity_at

GONE = errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EXDEV, errno.EACCES
_MAX_CLOSED = 100_000
_FEW = 200
"""Up to this number, events are handled faster at once than by a thread."""
_OVERFLOW, _OF_DIRECTORY = 0x4000, 0x40000000
"""Bits of an event's mask that are the same for inotify and fanotify."""
Names = Mapping[TreePath, Container[bytes]]
"""Names by their directory."""


class Naming(Enum):
    """How a path got or lost its name. A move into the tree is a creation, and one out of it a removal."""

    CREATED = auto()
    RENAMED = auto()
    REMOVED = auto()


class OwnEvents(NamedTuple):
    """The events of a step of a commit. ``naming``: of its moves into the tree or out of it; None for attributes."""

    names: Names
    naming: Naming | None

    def has(self, naming: Naming | None, directory: TreePath, child: bytes) -> bool:
        """Whether this event of a directory's child is one of them."""
        return naming is self.naming and directory in self.names and child in self.names[directory]


_NO_EVENTS = OwnEvents({}, None)


@dataclass(frozen=True, slots=True)
class Touched:
    """Changed paths, to be scanned. After an ``overflow`` events were lost, so the whole tree must be scanned.

    ``open``: those that somebody is still writing, as far as events show. ``attributes_only``: directories of which
    only the attributes have changed. What is in them has events of its own, so they need not be listed.
    ``named``: those that got or lost their name, in the order of the last such event of each.
    """

    paths: frozenset[TreePath]
    overflow: bool = False
    open: frozenset[TreePath] = frozenset()
    attributes_only: frozenset[TreePath] = frozenset()
    named: Mapping[TreePath, Naming] = field(default_factory=dict, compare=False)


class Watcher(ABC):
    """Watches every directory of a tree. ``fileno`` is readable when there is something to `read`."""

    way: ClassVar[str]
    """The kernel's interface that is used, as shown to users."""
    queue_limit: ClassVar[str]
    """The sysctl for the number of events that the kernel queues."""
    _event_bytes: ClassVar[int]
    """Bytes that FIONREAD counts for a usual event."""
    _lists: ClassVar[int]
    """The events of a directory after which it is listed."""

    def __init__(
        self,
        root: Path,
        ignored: Callable[[TreePath], bool] = lambda path: False,
        mounts: Callable[[], View] = View,
    ) -> None:
        """Open the root. Raises OSError if that fails. Nothing is watched before `watch`.

        ``mounts``: gives what is mounted within the tree, as last found.
        """
        self._root = root
        self._beneath = Beneath(root)
        self._mounts = mounts
        self._ignored = ignored
        self._again = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._either = select.epoll()
        self._either.register(self._again, select.EPOLLIN)
        self._events = -1
        """The descriptor of the kernel's events."""
        self._held: list[tuple[list[Any], OwnEvents]] = []
        """Unhandled reads: the events, each with its mask first, and `_arriving` as it was. Guarded by `_closing`."""
        self._outdated = False
        """Whether the ignore patterns have changed since events were last handled."""
        self._arriving = _NO_EVENTS
        """See `OwnArrivals`."""
        self._touched, self._writing, self._altered = set[TreePath](), set[TreePath](), set[TreePath]()
        self._named: dict[TreePath, Naming] = {}
        """The parts of `Touched`, by the events that are being handled."""
        self._first_names: dict[TreePath, TreePath] = {}
        """By the same events: the name that each renamed path had before them."""
        self._closed_files = deque[TreePath](maxlen=_MAX_CLOSED)
        """See `take_closed_files`."""
        self._last_rename: tuple[TreePath, TreePath] | None = None
        self._closing = threading.Lock()
        self._closed = False
        if isinstance(ignored, IgnoredDirectories):
            ignored.listen(self._patterns_changed)
        self.exhausted = False
        """Whether the kernel gives no more watches. Then changes below some directories are found by scans only."""
        self.outgrown = False
        """Whether there are more directories than this way of watching is good for."""

    @property
    def warning(self) -> str | None:
        """What an administrator should do; None if nothing."""
        return None

    def fileno(self) -> int:
        """The descriptor that the event loop waits for."""
        return self._either.fileno()

    def mute(self, muted: bool) -> None:
        """Set whether events leave `fileno` unreadable. The kernel queues them all the same."""
        for fd in self._events, self._again:
            self._either.modify(fd, 0 if muted else select.EPOLLIN)

    def _listen_to(self, events: int) -> None:
        self._events = events
        self._either.register(events, select.EPOLLIN)

    @abstractmethod
    def watch(self, top: TreePath = ROOT) -> list[TreePath]:
        """Watch a directory and all below it. Returns the directories to be scanned. Raises OSError."""

    def read_some(self) -> Touched | None:
        """As `read`, if that is quick. None if there are many events, or directories must be read."""
        queued = self._queued_bytes() // self._event_bytes
        if self._outdated or queued + sum(len(events) for events, _ in self._held) > _FEW:
            return None
        self._collect()
        masks = {event[0] for events, _ in self._held for event in events}
        slow = any(mask & _OVERFLOW or (mask & _OF_DIRECTORY and mask & self._lists) for mask in masks)
        return None if slow else self.read()

    def read(self) -> Touched:
        """The changes since the last call; empty if there are none. Never waits for events."""
        overflow = True  # also if a directory can't be watched or looked up, for want of memory or descriptors
        with suppress(OSError):
            overflow = self._take_all()
        # A directory that has other events besides those of its attributes must be listed.
        altered, writing = frozenset(self._altered - self._touched), frozenset(self._writing)
        touched = Touched(altered.union(self._touched), overflow, writing, altered, self._named)
        self._touched, self._writing, self._altered, self._named = set(), set(), set(), {}
        self._first_names = {}
        return touched

    def close(self) -> None:
        """Stop watching."""
        if isinstance(self._ignored, IgnoredDirectories):
            self._ignored.unlisten(self._patterns_changed)
        with self._closing:
            self._closed = True
            self._either.close()
            os.close(self._again)
        self._beneath.close()

    def _read_events(self) -> Iterable[Any]:
        """Take the events from the kernel's queue. Raises OSError."""
        raise NotImplementedError

    def _take(self, event: Any, own: OwnEvents) -> None:
        """Handle one event. ``own``: see `OwnArrivals`. A dropped move only alters its directory."""
        raise NotImplementedError

    def _expect_subtree(self, staged: Mapping[TreePath, bytes], area: int) -> None:  # noqa: B027
        """See `OwnArrivals.expect_subtree`. In the tree's thread. By default, it is reported as any other."""

    def _collect(self, arrived: bool = False) -> None:
        """Move the kernel's events to `_held`. ``arrived``: end `_arriving` with them. Any thread. Raises OSError."""
        with self._closing:
            if not self._closed:
                self._held.append((events := list[Any](), self._arriving))
                if arrived:
                    self._arriving = _NO_EVENTS
                    os.eventfd_write(self._again, 1)  # the kernel's descriptor will no longer be readable
                events += self._read_events()

    def _take_all(self) -> bool:
        """Handle all events up to now. Returns whether some were lost. Raises OSError."""
        self._collect()
        with self._closing, suppress(BlockingIOError):
            held, outdated, self._held, self._outdated = self._held, self._outdated, [], False
            os.eventfd_read(self._again)
        overflow = False
        if outdated:  # events that were dropped by the old patterns are found by the scan that reported the change
            self._touched.update(self.watch())
        for events, own in held:
            for event in events:
                if event[0] & _OVERFLOW:
                    overflow = True
                else:
                    self._take(event, own)
        if overflow:
            self.watch()
        return overflow

    def _child(self, directory: TreePath, name: bytes) -> TreePath | None:
        """The path of a changed child of a directory; None if it isn't a valid path."""
        try:
            return tree_path(directory + b"/" + name if directory else name)
        except InvalidPath:
            if is_too_long(directory + b"/" + name):
                self._touched.add(directory)  # so that a scan of it reports the child
            return None

    def _name(self, path: TreePath, naming: Naming) -> None:
        self._named.pop(path, None)
        self._named[path] = naming
        if naming is Naming.CREATED:
            self._first_names.pop(path, None)

    def _rename(self, source: TreePath, target: TreePath) -> None:
        """Note a rename within the tree. The new name goes first, so that peers can copy from the old one.

        Of renames in a row, the first name follows the last.
        """
        exchanged = self._last_rename == (target, source)  # an exchange is reported as a rename and its reverse
        self._last_rename, first = (source, target), self._first_names.pop(source, target)
        if not exchanged and first != target and self._named.get(first) is Naming.REMOVED:
            self._name(source, Naming.REMOVED)
            source = first
        self._first_names[target] = source
        self._name(target, Naming.RENAMED)
        self._name(source, Naming.RENAMED if exchanged else Naming.REMOVED)

    def _patterns_changed(self) -> None:
        """Note that other directories are ignored now. Called in the tree's thread: it only makes `fileno` readable."""
        with self._closing:
            if not self._closed:
                self._outdated = True
                os.eventfd_write(self._again, 1)

    def _queued_bytes(self) -> int:
        """Bytes of events that wait to be read."""
        return int(struct.unpack("i", ioctl(self._events, termios.FIONREAD, bytes(4)))[0])

    def _directories_in(self, path: TreePath, fd: int) -> list[TreePath]:
        prefix = path + b"/" if path else b""
        listed = chain.from_iterable(iter(partial(read_directory, fd), []))
        children = [TreePath(prefix + name) for name, is_directory in listed if is_directory]
        return [child for child in children if child != PRIVATE and not self._ignored(child)]

    def _walk(self, top: TreePath) -> list[TreePath]:
        """``top`` and all directories below it that can be listed."""
        found, waiting = [], [top]
        while waiting:
            path = waiting.pop()
            with suppress_errno(*GONE), opened(self._beneath.open(path, DIRECTORY)) as fd:
                waiting += self._directories_in(path, fd)
                found.append(path)
        return found


class OwnArrivals:
    """The files that commits move into a tree or out of it, or give other rights. Its watcher drops those events.

    An event is dropped only if it was read before the commit confirms the file's signature, which shows whose it was.
    The kernel merges no later event into one that was read (decision 43).
    """

    def __init__(self) -> None:
        self.watcher: Watcher | None = None
        self.unconfirmed: set[TreePath] = set()
        """Paths that are owed a scan: an arrival may have been dropped, and the index has no signature for it."""

    def expect_subtree(self, staged: Mapping[TreePath, bytes], area: int) -> None:
        """Call it before a staged directory gets a free path, so that it need not be listed there.

        ``staged``: it, and then all directories in it, with their paths relative to ``area``.
        """
        if (watcher := self.watcher) is not None:
            watcher._expect_subtree(staged, area)  # noqa: SLF001

    @contextmanager
    def expecting(
        self, names: Names, paths: Iterable[TreePath], naming: Naming | None = Naming.CREATED
    ) -> Iterator[None]:
        """A block that moves or changes the files with these names, which have these paths. See `OwnEvents`.

        Their signatures must be confirmed after it, unless no user can reach the files until then.
        """
        if (watcher := self.watcher) is None or not names:
            yield
            return
        self.unconfirmed.update(paths)
        watcher._arriving = OwnEvents(names, naming)  # noqa: SLF001
        try:
            yield
        finally:
            with suppress(OSError):  # the watcher's reader meets the same error
                watcher._collect(arrived=True)  # noqa: SLF001


def names_by_directory(paths: Iterable[TreePath]) -> Names:
    """The names of some paths."""
    found = dict[TreePath, set[bytes]]()
    for above, names in by_directory(paths):
        found.setdefault(TreePath(above), set()).update(names)
    return found


def take_closed_files(watcher: Watcher | None) -> set[TreePath]:
    """The files that writers have closed, by the events that were handled since the last call. In the tree's thread."""
    closed = deque[TreePath]() if watcher is None else watcher._closed_files  # noqa: SLF001
    return {closed.popleft() for _ in range(len(closed))}


def has_lost_root(watcher: Watcher) -> bool:
    """Whether another directory has the root's path now. Nothing in that one is reported. Raises OSError."""
    return identity_at(watcher._root) != watcher._beneath.identity  # noqa: SLF001
