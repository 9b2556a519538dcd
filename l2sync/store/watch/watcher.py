"""What all watchers have in common: they report changes in a tree as they happen."""

from __future__ import annotations

import errno
import os
import select
import struct
import termios
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from fcntl import ioctl
from pathlib import Path
from typing import ClassVar

from l2sync.modtree import PRIVATE, ROOT, InvalidPath, TreePath, is_too_long, tree_path
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoredDirectories
from l2sync.store.root.mounts import View

GONE = errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EXDEV, errno.EACCES
FEW = 4096
"""Up to this many bytes, events are handled faster at once than by a thread."""


class Naming(Enum):
    """How a path got or lost its name. A move into the tree is a creation, and one out of it a removal."""

    CREATED = auto()
    RENAMED = auto()
    REMOVED = auto()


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


def child_in(directory: TreePath, name: bytes, touched: set[TreePath]) -> TreePath | None:
    """The path of a changed child of a directory; None if it isn't a valid path.

    If the path is too long, the directory counts as changed, so that a scan of it reports the child.
    """
    try:
        return tree_path(directory + b"/" + name if directory else name)
    except InvalidPath:
        if is_too_long(directory + b"/" + name):
            touched.add(directory)
        return None


class Watcher(ABC):
    """Watches every directory of a tree. ``fileno`` is readable when there is something to `read`."""

    way: ClassVar[str]
    """The kernel's interface that is used, as shown to users."""
    queue_limit: ClassVar[str]
    """The sysctl for the number of events that the kernel queues."""

    def __init__(
        self,
        root: Path,
        ignored: Callable[[TreePath], bool] = lambda path: False,
        mounts: Callable[[], View] = View,
    ) -> None:
        """Open the root. Raises OSError if that fails. Nothing is watched before `watch`.

        ``mounts``: gives what is mounted within the tree, as last found.
        """
        self._beneath = Beneath(root)
        self._mounts = mounts
        self._ignored = ignored
        self._again = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._either = select.epoll()
        self._either.register(self._again, select.EPOLLIN)
        self._events = -1
        """The descriptor of the kernel's events."""
        self._altered: set[TreePath] = set()
        """Directories whose attributes have changed, by the events that are being handled."""
        self._named: dict[TreePath, Naming] = {}
        """`Touched.named`, by the same events."""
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
        self._either.modify(self._events, 0 if muted else select.EPOLLIN)

    def _listen_to(self, events: int) -> None:
        self._events = events
        self._either.register(events, select.EPOLLIN)

    @abstractmethod
    def watch(self, top: TreePath = ROOT) -> list[TreePath]:
        """Watch a directory and all below it. Returns the directories to be scanned. Raises OSError."""

    @abstractmethod
    def read_some(self) -> Touched | None:
        """As `read`, if that is quick. None if there are many events, or directories must be read."""

    @abstractmethod
    def read(self) -> Touched:
        """The changes since the last call; empty if there are none. Never waits for events."""

    def close(self) -> None:
        """Stop watching."""
        if isinstance(self._ignored, IgnoredDirectories):
            self._ignored.unlisten(self._patterns_changed)
        with self._closing:
            self._closed = True
            self._either.close()
            os.close(self._again)
        self._beneath.close()

    def _finish(self, touched: set[TreePath], overflow: bool, writing: set[TreePath]) -> Touched:
        """The result of a read. A directory that has other events besides those of its attributes must be listed."""
        altered, self._altered = frozenset(self._altered - touched), set()
        named, self._named = self._named, {}
        return Touched(altered.union(touched), overflow, frozenset(writing), altered, named)

    def _name(self, path: TreePath, naming: Naming) -> None:
        self._named.pop(path, None)
        self._named[path] = naming

    def _rename(self, source: TreePath, target: TreePath) -> None:
        """Note a rename within the tree. The new name goes first, so that peers can copy from the old one."""
        exchanged = self._last_rename == (target, source)  # an exchange is reported as a rename and its reverse
        self._last_rename = source, target
        self._name(target, Naming.RENAMED)
        self._name(source, Naming.RENAMED if exchanged else Naming.REMOVED)

    def _patterns_changed(self) -> None:
        """Note that other directories are ignored now. Called in the tree's thread: it only makes `fileno` readable."""
        with self._closing:
            if not self._closed:
                os.eventfd_write(self._again, 1)

    def _queued_bytes(self) -> int:
        """Bytes of events that wait to be read."""
        return int(struct.unpack("i", ioctl(self._events, termios.FIONREAD, bytes(4)))[0])

    def _told_of_patterns(self) -> bool:
        try:
            return os.eventfd_read(self._again) > 0
        except BlockingIOError:
            return False

    def _directories_in(self, path: TreePath, fd: int) -> list[TreePath]:
        prefix = path + b"/" if path else b""
        with os.scandir(fd) as listing:
            children = [os.fsencode(item.name) for item in listing if item.is_dir(follow_symlinks=False)]
        return [
            child
            for child in (TreePath(prefix + one) for one in children)
            if child != PRIVATE and not self._ignored(child)
        ]

    def _walk(self, top: TreePath) -> list[TreePath]:
        """``top`` and all directories below it that can be listed."""
        found, waiting = [], [top]
        while waiting:
            path = waiting.pop()
            with suppress_errno(*GONE), opened(self._beneath.open(path, DIRECTORY)) as fd:
                waiting += self._directories_in(path, fd)
                found.append(path)
        return found
