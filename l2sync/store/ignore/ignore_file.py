"""Reads the ignore file of one directory, and decides whether it counts.

The last text that counted is stored in the index. It stays in force, also after a restart, until a valid file says
otherwise or the configuration changes. Else somebody who damages the file could have ignored files sent to all nodes.
For the same reason, the file that 0.1.0 obeyed, whoever owns it, is the first such text of an index that it made.
"""

from __future__ import annotations

import base64
import errno
import os
import stat
from collections.abc import Callable
from typing import Literal, Protocol

from l2sync.base.text import to_utf8
from l2sync.modtree import Entry, TreePath
from l2sync.modtree.exclude_rules import IGNORE_FILE
from l2sync.modtree.patterns import exceeds_limits
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import open_beneath, stat_beneath
from l2sync.store.index.database import FIRST_RELEASE

FILE = IGNORE_FILE
"""Name of the ignore file.

It has patterns in the language of `.gitignore` for what is below its directory, and is kept in sync like any file.
"""
LONGEST = 1 << 18
"""The longest ignore file, in bytes, comments included."""
Obeyed = Literal["root", "any", "none"]
"""Which files count: those that only root or the agent's user may write to; all; none."""
_KEY = "ignore_file"
_FIRST_RELEASE_LONGEST = 1 << 20
"""The bytes of the file that 0.1.0 read."""
_HOLD_ALL = b"# unknown patterns\n*\n"
"""Stands for stored patterns that are damaged, or are of 0.1.0 and beyond the limits: they may name any file."""
_ORPHANED = b"\n# l2sync: deleted with its directory\n"
"""Ends the stored patterns of a file whose directory was deleted elsewhere, and has stayed here."""


class Memory(Protocol):
    """Storage that survives a restart: the index."""

    def meta(self, key: str) -> str | None: ...

    def set_meta(self, key: str, value: str) -> None: ...

    def entry(self, path: TreePath) -> Entry | None: ...


class NotObeyed(Exception):
    """The file doesn't count as it is now. The text says why."""


class _Missing(NotObeyed):
    """The file is gone, and users other than root could have removed it, or it was deleted with its directory."""


class IgnoreFile:
    """The patterns in force of one directory's ignore file. ``memory``: where they are stored; None: nowhere."""

    def __init__(self, obeyed: Obeyed = "root", memory: Memory | None = None) -> None:
        self._obeyed = obeyed
        self._memory = memory
        self._fresh = memory is None or memory.meta(_KEY) is None
        self._is_missing = self._is_deletion_approved = False
        self.trouble: str | None = None
        """Why the file doesn't count as it is now; None if it does."""
        self.text = b"" if obeyed == "none" or memory is None else _unpacked(memory.meta(_KEY) or "")

    @property
    def is_unknown(self) -> bool:
        """Whether the patterns are lost, so that `text` has one that matches all."""
        return self.text == _HOLD_ALL

    def approve_deletion(self) -> bool:
        """Have the next `refresh` drop the patterns of a missing file. Returns whether it is missing."""
        self._is_deletion_approved = self._is_missing
        return self._is_missing

    def orphan(self) -> None:
        """Keep the patterns although the file is missing, until there is another or `approve_deletion` is called."""
        if self.text and not self.text.endswith(_ORPHANED):
            self.text += _ORPHANED

    def refresh(self, directory: int, delayed: Callable[[bytes, bytes | None], bytes] | None = None) -> bool:
        """Read the file again from its open directory. Returns whether other patterns are in force than before.

        ``delayed``: `RemovalDelay.text_in_force` for this directory.

        While another process has a lease on the file, its last patterns stay in force. Raises BlockingIOError if it has
        none yet, OSError if the file of 0.1.0 can't be read now, and what the memory raises.
        """
        if self._fresh and self._memory is not None and self._memory.meta(FIRST_RELEASE):
            self._inherit(directory, self._memory)
        # Patterns that are lost, or whose deletion an administrator has confirmed, need no delay.
        old = b"" if self.is_unknown or self._is_deletion_approved else self.text
        try:
            text = b"" if self._obeyed == "none" else self._read(directory)
            if self.text == _HOLD_ALL and exceeds_limits(text or b""):
                raise NotObeyed("its patterns are too many or too long (shorten it)")
        except BlockingIOError:
            if self._fresh and not self.text:
                raise
            return False
        except NotObeyed as error:
            self._is_missing = isinstance(error, _Missing)
            kept = "its last valid patterns stay in force" if self.text else "it has no patterns in force"
            if self.text == _HOLD_ALL:
                kept = "no change is sent until it is valid and within the limits"
            self.trouble = f"it is not used, and {kept}: {error}"
            return False
        finally:
            self._is_deletion_approved = False
        self.trouble, self._is_missing = None, False
        text = (text or b"") if delayed is None else delayed(old, text)
        if text == self.text and not self._fresh:
            return False
        if self._memory is not None and self._memory.meta(_KEY) != (packed := base64.b64encode(text).decode()):
            self._memory.set_meta(_KEY, packed)
        first, self._fresh = self._fresh, False
        self.text = text
        return not first

    def _inherit(self, directory: int, memory: Memory) -> None:
        """Store the patterns that 0.1.0 obeyed as the last valid ones, unless some are stored."""
        if memory.meta(_KEY) is not None:
            return
        text = b""
        try:
            with opened(open_beneath(directory, FILE, READ)) as fd:
                if stat.S_ISREG(os.fstat(fd).st_mode):
                    text = os.read(fd, _FIRST_RELEASE_LONGEST)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ELOOP, errno.ENXIO):
                raise  # the file may have patterns, so the tree must not be scanned without them
        # Without comments: a mark in a user's file must not let root delete anything.
        text = b"".join(line + b"\n" for line in text.splitlines() if line.strip() and not line.startswith(b"#"))
        text = _HOLD_ALL if exceeds_limits(text) else text
        memory.set_meta(_KEY, base64.b64encode(text).decode())
        self.text = text

    def _read(self, directory: int) -> bytes | None:
        """The file's text; None if it is missing."""
        try:
            self._check(stat_beneath(directory, FILE))  # a file that doesn't count isn't opened: it may have a lease
            with opened(open_beneath(directory, FILE, READ)) as fd:
                self._check(os.fstat(fd))
                with open(fd, "rb", closefd=False) as file:
                    text = file.read(LONGEST + 1)
        except FileNotFoundError:
            self._check_absence(directory)
            return None
        except BlockingIOError:
            raise
        except OSError as error:
            raise NotObeyed(error.strerror or str(error)) from None
        if len(text) > LONGEST:
            raise NotObeyed(f"it is longer than {LONGEST >> 10} KiB")
        try:
            text = to_utf8(text)
        except ValueError as error:
            raise NotObeyed(f"{error} (save it as UTF-8)") from None
        # Where lines end with LF, a CR may be part of a name, as in the "Icon\r" of macOS.
        return text if b"\n" in text else text.replace(b"\r", b"\n")

    def _check(self, status: os.stat_result) -> None:
        """Raise NotObeyed unless a file of this type, owner and mode counts."""
        if not stat.S_ISREG(status.st_mode):
            raise NotObeyed("it is a symbolic link" if stat.S_ISLNK(status.st_mode) else "it is not a regular file")
        if self._obeyed == "root" and (why := _writable_by_others(status)) is not None:
            raise NotObeyed(f"{why} (chown root, chmod go-w, or l2sync config set tree.NAME.ignore_file any)")

    def _check_absence(self, directory: int) -> None:
        """Raise NotObeyed if the patterns of a missing file are to stay in force."""
        if self.text.endswith(_ORPHANED) and not self._is_deletion_approved:
            raise _Missing(
                "it was deleted with its directory, which is still here "
                "(remove the ignored files; or, to send them to all hosts: l2sync approve PATH)"
            )
        is_guarded = self.text and self._obeyed == "root" and not self._is_deletion_approved
        if is_guarded and _writable_by_others(os.fstat(directory)) is not None:
            raise _Missing(
                "it is gone, and users other than root could have removed it (to confirm: l2sync approve PATH)"
            )


def _writable_by_others(status: os.stat_result) -> str | None:
    if status.st_uid not in (0, os.geteuid()):
        return f"it belongs to user {status.st_uid}"
    # The group's bits are also the mask of an access control list.
    return "users other than its owner may write to it" if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) else None


def _unpacked(remembered: str) -> bytes:
    try:
        return base64.b64decode(remembered, validate=True)
    except ValueError:  # this value is damaged in the index
        return _HOLD_ALL
