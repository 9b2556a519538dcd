"""Tells whether a user has changed a file while the agent moved it, although the move has set its ctime."""

from __future__ import annotations

import os
import stat
from types import TracebackType

from .chunker import Cutter, May, Unsettled, cut
from .descriptor import opened
from .file_handle import FileHandle, same_thing
from .write_watch import FILES, Watch

_READ = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC


class FileGuard:
    """Guards the content and the extended attributes of an inode; the status shows all else.

    A regular file is watched. If the kernel grants no watch, it is hashed before and after.
    Other kinds are always intact.
    """

    def __init__(self, file: FileHandle) -> None:
        """Begin at the handle's status. The handle may be closed then. Raises OSError."""
        self._status, self._is_regular = file.status, stat.S_ISREG(file.status.st_mode)
        self._watch = FILES.add(file.fd) if self._is_regular else Watch()
        try:
            self._before = self._state(file)
            self.began_intact = same_thing(os.fstat(file.fd), file.status)
            """Whether the file still had that status, ctime included, when the guard took effect."""
        except BaseException:
            FILES.remove(self._watch)
            raise

    def __enter__(self) -> FileGuard:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._watch.number >= 0:
            FILES.remove(self._watch)

    def is_intact(self, child: bytes, directory: int) -> bool:
        """Whether the child is that inode, unchanged. Test for writers first: a mapping has no event until its end.

        Raises OSError.
        """
        if not self._is_regular:
            return True
        with FileHandle(child, directory) as file:
            if not (self.began_intact and os.path.samestat(file.status, self._status)):
                return False
            is_same = self._state(file) == self._before
        FILES.collect()
        return is_same and not (self._watch.is_broken and self._watch.number >= 0)

    def _state(self, file: FileHandle) -> object:
        """What has to be compared, since no event shows it."""
        if not self._is_regular:
            return None
        return _attributes(file), _content(file) if self._watch.number < 0 else None


def _attributes(file: FileHandle) -> dict[str, bytes | None]:
    """All extended attributes, also those that are not synced. None stands for a value that can't be read."""
    found = dict[str, bytes | None]()
    try:
        names = os.listxattr(file.path)
    except OSError:
        return found
    for attribute in names:
        try:
            found[attribute] = os.getxattr(file.path, attribute)
        except OSError:
            found[attribute] = None
    return found


def _content(file: FileHandle) -> object:
    """The chunk list; None if the file is unreadable; a unique value if it is being written. Raises OSError."""
    try:
        with opened(os.open(file.path, _READ)) as fd:
            return cut(Cutter(fd, file.status, May.NOTHING, None, None), file.status.st_size, None)
    except PermissionError:
        return None
    except Unsettled:
        return object()
