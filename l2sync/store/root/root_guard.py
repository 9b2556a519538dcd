"""Checks whether a tree can be used: its root is in place, has its marker, is writable, and has free space."""

from __future__ import annotations

import errno
import os
import re
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from l2sync.base.formats import LaterFormat
from l2sync.base.pause_text import pause_text
from l2sync.modtree import PRIVATE, ROOT
from l2sync.modtree.replicas import lineage
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import Swapped
from l2sync.store.fs.stat import signed_owner
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.usable_space import usable_space
from l2sync.store.index.index import Index
from l2sync.store.private_area import NotOurs, check_empty

from .ballast import release_ballast
from .former_markers import FormerMarker, read_former, write_former
from .marker import MARK, read_mark, settle, write_mark
from .reclaim import reclaim
from .root_identity import RootId, identity_at
from .root_path import path_refusal

_FORMAT = 1
"""The version of the private directory's layout: markers, kept versions, conflict copies and staged files."""
_LATER_MARK = re.compile(rb"[0-9a-f]{32} \d+ ([2-9]|[1-9]\d{1,2})(?: .*)?", re.DOTALL)
"""From version 2 on, the marker's third field is the version."""
_REPLICA = re.compile(rb"[0-9a-f]{16}")
_WRITTEN = b"written"
_PROBE = b"probe"
REVISION_S = 60.0
"""Least time between two revisions, in seconds. Within one revision, an older state can't be recognised."""
RESERVE = 128 << 10
"""Free bytes below which a file system counts as full."""
_FULL = "no space left on the tree's file system"
_READ_ONLY = "the tree's file system is read-only"
_WORDS = {
    errno.ENOSPC: _FULL,
    errno.EDQUOT: _FULL,
    errno.EROFS: _READ_ONLY,
    errno.ESTALE: "the tree's file system is gone",
}
"""Reasons to pause, for errors that the agent met in its own directory.

At other paths, these errors may concern that path alone.
"""
_HOME = "home"
_PAUSED = "paused_until"
_REVISION = "generation"
"""The index's key for the revision: a number that marker and index count up together, so that the older one shows."""
_MOST_NEWS = 16
_SAME_ROOT = (
    "the root is the same directory as before. If a command such as rsync --delete has removed .l2sync, "
    "this host's kept versions are gone: make that command exclude /.l2sync"
)
_NOTE = os.O_WRONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC
_NEW = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


class Paused(Exception):
    """The tree is paused: nothing may be read from it or written to it. ``reason`` says why, for status and log.

    ``held``: the root is there, but isn't the tree that the index knows. A user must decide which of the two is right.
    """

    def __init__(self, reason: str, held: bool = False) -> None:
        super().__init__(reason)
        self.reason = reason
        self.held = held


def no_room(error: OSError) -> bool:
    """Whether the cause may be a full file system. A quota isn't: it concerns one user."""
    return error.errno == errno.ENOSPC


def pausing(error: OSError, private: int) -> str | None:
    """The reason to pause the tree, if an error at one path concerns the whole tree; None if it concerns that path
    only.

    A user can cause each of these errors, by a quota, a mount or a full directory. So it is tried whether the agent can
    write to its own directory (``private``, open).
    """
    if error.errno not in _WORDS or isinstance(error, Swapped):
        return None
    try:
        _probe(private)
    except OSError as real:
        return _WORDS.get(real.errno or 0)
    return None


def _probe(private: int) -> None:
    """Try to allocate `RESERVE` bytes in a private directory. Raises OSError."""
    with suppress(FileNotFoundError):
        os.unlink(_PROBE, dir_fd=private)
    fd = os.open(_PROBE, _NEW, 0o600, dir_fd=private)
    try:
        os.posix_fallocate(fd, 0, RESERVE)
    finally:
        os.close(fd)
        os.unlink(_PROBE, dir_fd=private)


class RootGuard:
    """Holds the root open, and checks before each operation that it is still the tree that the index knows."""

    def __init__(self, root: Path, index: Index, name: str = "") -> None:
        """``name``: the tree's, for messages."""
        self.root = root
        self._name = name
        self.paused_until = int(until) if (until := index.meta(_PAUSED)) else None
        """Set while a user has paused the tree: the end in seconds since 1970, or 0 if there is none."""
        self._index = index
        self._beneath: Beneath | None = None
        self._full = self._is_low = False
        self.outdated = False
        """Whether the index is older than the tree."""
        self._stale = False
        self._advanced = -REVISION_S
        self.lost = index.meta("lost") == "1"
        """Whether the index replaces a lost one, and the tree hasn't been in sync since."""
        self.room = (0, 0)
        """Free and total bytes of the root's file system, as of the last check."""
        self.news: list[str] = []
        """What somebody did to the private directory, and how it was repaired. For the log."""
        self._on_full: list[Callable[[Beneath], None]] = []
        self._on_reclaim: list[Callable[[], None]] = []
        self.suspended: str | None = None
        """If set, the reason for which each check fails."""
        self._marked: Beneath | None = None
        """The open root that was last found to be the tree."""
        self._noted = 0
        self._may_have_former = True
        """False if the root is known to have no former markers."""

    def subscribe(self, on_full: Callable[[Beneath], None], on_reclaim: Callable[[], None]) -> None:
        """Have ``on_full`` called to free space, in each check while the file system is full.

        ``on_reclaim`` is called when other users may have had the private directory's files open.
        """
        self._on_full.append(on_full)
        self._on_reclaim.append(on_reclaim)

    def check(self) -> Beneath:
        """Check the tree, and return its root. Raises Paused."""
        beneath = self._with_private(self._opened())
        if self._full or self._is_low:
            release_ballast(beneath.home)
        self._check_marker(beneath)
        if self._full:
            for on_full in self._on_full:
                on_full(beneath)
            self._check_room(beneath)
        return beneath

    def expect(self, root: RootId) -> None:
        """Note the directory that a new tree is meant for, so that no user can put another in its place."""
        self._index.set_meta(_HOME, str(root))

    def accept(self) -> None:
        """Accept what stands at the root as the tree, whatever its marker says. Raises Paused.

        A private directory that isn't the agent's is refused all the same, as is a root that a user may have chosen.
        """
        beneath = self._with_private(self._opened())
        found = _read_marker(beneath)[0]
        if found != (self._index.meta("marker") or "").encode():
            self._check_path(beneath, found)
        if found is None:
            self._check_unmarked(beneath)
        self._mark(beneath)
        self.wrote()

    def before_commit(self, beneath: Beneath) -> None:
        """Entries of other hosts are about to be put in place, so no earlier tree can have the root back.

        Raises OSError.
        """
        if self._may_have_former:
            if read_former(beneath.home.private):
                write_former(beneath.home.private, ())
            self._may_have_former = False

    def pause(self, until: int | None) -> None:
        """Set `paused_until`, durably. A paused tree's root is closed, so that it can be unmounted."""
        self._index.set_meta(_PAUSED, "" if until is None else str(until))
        self.paused_until = until
        if until is not None:
            self.close()

    def note(self, error: OSError) -> None:
        """Note an error that one path has met. If it may concern the tree, the next `check` finds out."""
        self._full |= no_room(error)

    def reason(self, error: OSError) -> str | None:
        """The reason to pause for an error that isn't one path's; None if there is no special text for it."""
        self.note(error)
        return None if isinstance(error, Swapped) else _WORDS.get(error.errno or 0)

    def close(self) -> None:
        """Close the root."""
        self._marked = None
        if self._beneath is not None:
            self._beneath.close()
            self._beneath = None

    def _opened(self) -> Beneath:
        if self.suspended is not None:
            raise Paused(self.suspended)
        if self.paused_until is not None:
            if not self.paused_until or time.time() < self.paused_until:
                raise Paused(pause_text(self._name, self.paused_until))
            self.pause(None)
        try:
            if self._beneath is not None and self._beneath.identity != identity_at(self.root):
                self.close()
            if self._beneath is None:
                self._beneath = Beneath(self.root)
        except OSError as error:
            self.close()
            remedy = "; make it, or mount what belongs there" if error.errno == errno.ENOENT else ""
            raise Paused(f"the root {self.root} cannot be opened: {error.strerror}{remedy}") from error
        status = os.fstatvfs(self._beneath.fd)
        self.room = status.f_bavail * status.f_frsize, status.f_blocks * status.f_frsize
        self._is_low = usable_space(status) < RESERVE
        if status.f_flag & os.ST_RDONLY:
            raise Paused(_READ_ONLY)
        return self._beneath

    def _with_private(self, beneath: Beneath, may_reclaim: bool = True) -> Beneath:
        """Check that nobody but the agent can enter the private directory, since content lies there before it has its
        permissions. If it has to be reclaimed, the root is opened anew, which ends all that was staged.
        """
        known = self._home
        inode = known.private if known is not None and (self._marked is beneath or known.is_at(beneath.fd)) else None
        try:
            moved = settle(beneath.home, inode)
        except NotOurs as error:
            mark = (self._index.meta("marker") or "").encode()
            is_new = not self._index.populated() and self._path_refusal(beneath, False) is None
            reclaimed = may_reclaim and reclaim(beneath.home, mark, is_new)
            self.close()
            if not reclaimed:
                raise Paused(str(error.strerror)) from error
            self._tell(f"{error.fault}, and was made private again")
            for on_reclaim in self._on_reclaim:
                on_reclaim()
            return self._with_private(self._opened(), may_reclaim=False)
        except OSError as error:
            raise Paused(self.reason(error) or f"{PRIVATE.decode()} cannot be opened: {error.strerror}") from error
        if moved is not None:
            self._tell(moved)
        return beneath

    def _check_marker(self, beneath: Beneath) -> None:
        """Check the marker. It tells the tree from the empty directory that an unmounted disk leaves."""
        wanted = (self._index.meta("marker") or "").encode()
        found, revision = _read_marker(beneath)
        if found not in (None, wanted) and self._reclaim(beneath, wanted):
            found, revision = _read_marker(beneath)
        if found == wanted:
            self._check_revision(beneath, revision)
            self._note_home(beneath)
            return
        known = self._marked is beneath or (self._home is not None and self._home.has_changed(beneath.fd))
        self._check_path(beneath, found)
        if self._index.populated() and not (known and found is None):
            self.close()  # an open root could not be unmounted
            what = "has no marker (.l2sync/id)" if found is None else "has the marker of another tree"
            raise Paused(f"the root {self.root} {what}: is its disk mounted?", held=True)
        if found is not None:
            self._keep_former(beneath, FormerMarker(found, revision, self._read_written()))
            self._index.set_meta("lost", "1")
            self.lost = True
        else:
            self._check_unmarked(beneath)
            if self._index.populated():
                self._tell(f"the marker in {PRIVATE.decode()} was missing, and was made again: {_SAME_ROOT}")
        self._mark(beneath)
        self.wrote()
        self._note_home(beneath)

    def _check_path(self, beneath: Beneath, marker: bytes | None) -> None:
        """Raise Paused if a user may have chosen the directory, with this marker, that is about to become the root."""
        is_confirmed = marker is None and beneath.home.held is not None  # only root can have made that
        if (reason := self._path_refusal(beneath, is_confirmed)) is not None:
            self.close()
            raise Paused(reason)

    def _path_refusal(self, beneath: Beneath, is_confirmed: bool) -> str | None:
        home, row = self._home, self._index.row(ROOT)
        try:
            if self._marked is beneath or (home is not None and home.private and home.is_at(beneath.fd)):
                return None
            is_replaced = not is_confirmed and home is not None and not home.may_be_at(beneath.fd)
            return path_refusal(self.root, beneath.fd, is_replaced, signed_owner(row.signature) if row else None)
        except OSError as error:
            return f"the root {self.root} cannot be opened: {error.strerror}"

    def _keep_former(self, beneath: Beneath, marker: FormerMarker) -> None:
        """Keep the marker that this index is about to replace."""
        self._may_have_former = True
        with suppress(OSError):  # without it, the earlier tree is held when it returns
            write_former(beneath.home.private, [*read_former(beneath.home.private), marker])

    def _reclaim(self, beneath: Beneath, wanted: bytes) -> bool:
        """Put this index's marker back, if it is a former one of the root. Returns whether it was. Raises Paused.

        Revision and counter return as they were, so an older index or an older tree is still recognised.
        """
        markers = read_former(beneath.home.private)
        if (own := next((one for one in reversed(markers) if one.mark == wanted), None)) is None:
            return False
        try:
            self._write_written(own.written + b"\n", whole=True)
            write_mark(beneath.home, b"%s %d" % (own.mark, own.revision))
            write_former(beneath.home.private, [one for one in markers if one.mark != wanted])
        except OSError as error:
            raise Paused(self.reason(error) or f"the root's marker cannot be written: {error.strerror}") from error
        self._tell("its root was synced under another tree name for a while, and now belongs to this tree again")
        return True

    def _tell(self, what: str) -> None:
        if len(self.news) < _MOST_NEWS:
            self.news.append(f"{self.root}: {what}")

    def _check_unmarked(self, beneath: Beneath) -> None:
        """Raise Paused if an unknown private directory isn't empty: it may be another user's."""
        known = self._home
        try:
            if beneath.home.held is not None and (known is None or known.private != beneath.home.private_inode):
                check_empty(beneath.home.held)
        except OSError as error:
            self.close()
            raise Paused(str(error.strerror)) from error

    @property
    def _home(self) -> RootId | None:
        """The identity of the root when it was last found to be the tree."""
        return RootId.parse(self._index.meta(_HOME) or "")

    def _note_home(self, beneath: Beneath) -> None:
        """Store the identity of the root and of its private directory, so that both are recognised without a marker."""
        inode = beneath.home.private_inode or 0
        if self._marked is beneath and self._noted == inode:
            return
        known, found = self._home, RootId.of(beneath.fd, inode)
        if known is None or not known.is_at(beneath.fd) or known.private != inode:
            self._index.set_meta(_HOME, str(found))
        self._marked, self._noted = beneath, inode

    def _check_revision(self, beneath: Beneath, found: int) -> None:
        """Compare the revisions of marker and index: the lower one is from an earlier time."""
        known = self._revision
        if found == known:
            return
        if found > known:
            self.outdated = True
            self._index.set_meta(_REVISION, str(found))
        elif found == known - 1 and self._index.meta("advancing") == "1":
            self._mark(beneath)
            self._index.set_meta("advancing", "0")
        else:
            self.close()
            raise Paused(f"{self.root} is in an older state: was a snapshot or a backup restored?", held=True)

    def wrote(self) -> None:
        """Write the index's replica and counter beside the tree. So an older index is recognised, however young it is
        (decision 37).

        This isn't synced: if power and state are lost together, the revision tells.
        """
        with suppress(OSError):
            self._write_written(b"%016x %020d\n" % (self._index.replica, self._index.counter))

    def _write_written(self, line: bytes, whole: bool = False) -> None:
        """``whole``: the line may be shorter than the one that it replaces. Raises OSError."""
        if self._beneath is None:
            return
        directory = self._beneath.home.private
        try:
            fd = os.open(_WRITTEN, _NOTE | os.O_TRUNC * whole, dir_fd=directory)
        except FileNotFoundError:
            fd = os.open(_WRITTEN, _NEW, 0o600, dir_fd=directory)
        with opened(fd):
            os.pwrite(fd, line, 0)

    def _read_written(self) -> bytes:
        """The line that `wrote` has written; empty if there is none."""
        if self._beneath is None:
            return b""
        try:
            flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC
            fd = os.open(_WRITTEN, flags, dir_fd=self._beneath.home.private)
        except OSError:
            return b""
        with opened(fd):
            return b" ".join(os.read(fd, 64).split())

    def fallen_back(self) -> bool:
        """Whether the index is older than the tree. Asked once, after the tree was opened and checked."""
        if self._beneath is None or self.outdated:
            return self.outdated
        noted = self._read_written().split()
        if len(noted) != 2 or not noted[1].isdigit():
            return False
        # A crash may come between a new replica id in the index and its note.
        is_own = _REPLICA.fullmatch(noted[0]) and lineage(int(noted[0], 16)) == lineage(self._index.replica)
        self.outdated = not is_own or int(noted[1]) > self._index.counter
        return self.outdated

    @property
    def _revision(self) -> int:
        return int(self._index.meta(_REVISION) or 0)

    def changed(self) -> None:
        """Note that the index has changed, so that a snapshot of the tree from before is older."""
        self._stale = True
        self.advance()

    def advance(self) -> None:
        """Begin a new revision if the index has changed and the last one is old enough. Raises Paused."""
        if self._stale and time.monotonic() - self._advanced >= REVISION_S and self._beneath is not None:
            self.begin_revision()

    def begin_revision(self, write: Callable[[], None] | None = None) -> None:
        """Begin a new revision now. The root must be open. Raises Paused.

        What ``write`` writes to the index becomes durable only when every earlier copy of the tree counts as older.
        """
        assert self._beneath is not None
        self._stale, self._advanced = False, time.monotonic()
        with self._index.transaction():
            self._index.set_meta("advancing", "1")
            self._index.set_meta(_REVISION, str(self._revision + 1))
        self._mark(self._beneath)
        with self._index.transaction():
            self._index.set_meta("advancing", "0")
            if write is not None:
                write()

    def _mark(self, beneath: Beneath) -> None:
        try:
            write_mark(beneath.home, b"%s %d" % ((self._index.meta("marker") or "").encode(), self._revision))
        except OSError as error:
            raise Paused(self.reason(error) or f"the root's marker cannot be written: {error.strerror}") from error

    def _check_room(self, beneath: Beneath) -> None:
        """After the disk was full, raise Paused until `RESERVE` bytes are free."""
        try:
            _probe(beneath.home.private)
        except OSError as error:
            raise Paused(self.reason(error) or f"the tree cannot be written: {error.strerror}") from error
        self._full = False


def _read_marker(beneath: Beneath) -> tuple[bytes | None, int]:
    """The marker's id and revision; None and 0 if there is no valid marker. Raises Paused."""
    try:
        found = read_mark(beneath.home)
    except OSError as error:
        raise Paused(f"the tree's marker cannot be read: {error.strerror}") from error
    if found is None or not MARK.fullmatch(found):
        if later := _LATER_MARK.fullmatch(found or b""):
            raise Paused(str(LaterFormat(f"the directory {PRIVATE.decode()}", int(later[1]), _FORMAT)))
        return None, 0
    mark, _, revision = found.partition(b" ")
    return mark, int(revision) if revision.isdigit() else 0
