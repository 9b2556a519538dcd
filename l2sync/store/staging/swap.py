"""Puts a staged file in its place, and takes files away, without losing what a user writes at the same moment.

Between a check and a rename, a user can save the file anew, and the rename would destroy that. So the two files are
exchanged first. The old file is checked when nobody can reach it by name any more, and is put back if it isn't the
expected one. A file that is open for writing is tested for both times: before, so that it keeps its name, and after,
in case it was opened in between. A `FileGuard` shows a writer that has come and gone.

When that is undone, only the agent's own unused file is dropped. Any other gets its name back, or becomes a conflict
copy, or else a *stray*: it gets a name in the staging area that no clean-up removes, and ends in `.l2sync/aside`.

Where a rename between the staging area and the directory fails with EXDEV, the same happens in a `Transit` directory.
Where names can't be exchanged, the old file is moved away first. No rename or unlink ever hits a name that users write.
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import stat
from collections.abc import Callable, Iterator
from typing import NamedTuple, TypeAlias

from l2sync.modtree import Entry, Kind, TreePath, conflict_path, has_copy_name
from l2sync.store.fs import marks, selinux
from l2sync.store.fs.copy import Copy
from l2sync.store.fs.copy_area import has_child, rescue_as_copy
from l2sync.store.fs.file_guard import FileGuard
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.in_use import InUse, check_all_unused, check_moved_unused, check_unused, has_writer
from l2sync.store.fs.libc import is_fuse
from l2sync.store.fs.openat import (
    CONTENDED,
    NO_RENAME_FLAGS,
    RENAME_EXCHANGE,
    RENAME_NOREPLACE,
    CrossDevice,
    NoSafeRename,
    rename_beneath,
)
from l2sync.store.fs.stat import signature, without_ctime
from l2sync.store.fs.transit import HIDDEN, OtherProject, Transit, join_project
from l2sync.store.fs.tree_root import Beneath

from .checked_directories import Checked, same_place
from .deferred_free import DeferredFree
from .retired_files import retire
from .retired_names import stamp_of
from .sweep import is_mounted

PARTIAL = b".l2sync-partial"
"""Name of an unfinished copy in a directory of the private area."""
STRAY = b"stray-"
"""Begins the name of a stray."""
DISPLACED = b"old-"
"""Begins the name of a file that has left its path before its successor got there."""
_SPARE = b"taken"

Keep: TypeAlias = Callable[[bytes, int], bool]
"""Moves a child of an open directory to the kept versions.

Returns False if it is to be removed instead. Raises OSError.
"""

AddWatch: TypeAlias = Callable[[bytes, int], None]
"""Is given each child of an open directory that is about to get a name in the tree. Raises OSError."""

Divert: TypeAlias = Callable[[bytes, int, Keep | None], bool]
"""Is offered each file before it is kept or removed. Returns whether it has seen to both. Raises OSError."""

CheckContent: TypeAlias = Callable[[bytes, int, os.stat_result], bool]
"""Whether a child of an open directory, with this status, has no write that the status hides. Raises OSError."""

_MAX_EXCHANGES = 16
"""Number of exchanges after which a file that a user keeps saving is left as it is."""
_MAX_STRAY_NAME = 200
"""Bytes of a file's name that are kept in that of its stray."""


class Raced(Exception):
    """The file at the path was not the one that was checked. It is back at its path."""


class Diversion(NamedTuple):
    """Another destination for some old files. ``inodes``: those that ``divert`` may take, with their devices."""

    divert: Divert
    inodes: frozenset[tuple[int, int]]


class Exchanged(NamedTuple):
    """A staged file that was exchanged with an old one: a descriptor, and its links and signature before that.

    ``is_intact``: whether a child of an open directory still has what was staged.
    """

    fd: int
    links: int
    signature: bytes
    is_intact: Callable[[bytes, int], bool]


class _Old(NamedTuple):
    """A file that is to lose its name: the status that was checked, and for a regular file its guard since then."""

    status: os.stat_result
    guard: FileGuard | None
    staging: int | None = None
    """Where it goes without an exchange, if its successor comes from no staging directory."""

    def judge(self, child: bytes, directory: int) -> None:
        """Raise Raced if a name no longer has this file as it was checked, and OSError if it has nothing."""
        judge(child, directory, self.status)
        if self.guard is not None and not self.guard.is_intact(child, directory):
            raise Raced


class Swapper:
    """Replaces, moves and removes the files of one tree, during one operation.

    ``check_content``: a regular file loses its name only if it passes this check. ``diversion``: gets some files before
    they are kept or removed.
    """

    def __init__(
        self, beneath: Beneath, check_content: CheckContent | None, diversion: Diversion | None = None
    ) -> None:
        self.beneath = beneath
        self._check_content = check_content
        self._diversion = diversion

    @property
    def is_diverting(self) -> bool:
        """Whether `dispose` has to offer files to a diversion first."""
        return self._diversion is not None

    def is_diverted(self, status: os.stat_result) -> bool:
        """Whether a file's inode must leave the tree when it loses its name."""
        return self._diversion is not None and (status.st_dev, status.st_ino) in self._diversion.inodes

    def put(
        self,
        staged: bytes,
        area: int,
        child: bytes,
        directory: Checked,
        expected: os.stat_result | None,
        keep: Keep | None = None,
        freeing: DeferredFree | None = None,
        watch: AddWatch | None = None,
    ) -> os.stat_result | None:
        """Move ``staged`` from the directory ``area`` to ``child`` in ``directory``, in place of the file ``expected``.

        ``expected``: the status that was checked; None if nothing stood there. The old file goes to ``keep``, or is
        removed by ``freeing``. A directory is only replaced if it is empty: else this raises OSError ENOTEMPTY, and all
        is as before. Returns None, or the status of the copy that stands there if no rename reaches the directory.
        Raises Raced, InUse, OSError.
        """
        if selinux.policy is not None:
            selinux.label_staged(staged, area, child, directory)
        if watch is not None:
            watch(staged, area)
        return self._move(staged, area, child, directory, expected, keep, freeing, watch, may_be_open=False)

    def move(
        self,
        old: bytes,
        area: int,
        child: bytes,
        directory: Checked,
        expected: os.stat_result | None,
        keep: Keep | None = None,
        staging: int | None = None,
    ) -> os.stat_result | None:
        """As `put`, for a file that has been in the tree: it keeps its SELinux label, and is not removed if in use.

        ``staging``: a staging directory for the replaced file, if ``area`` is none.
        """
        return self._move(old, area, child, directory, expected, keep, None, None, may_be_open=True, staging=staging)

    def put_link(
        self,
        source: FileHandle,
        child: bytes,
        directory: Checked,
        expected: os.stat_result | None,
        keep: Keep | None,
        watch: AddWatch,
    ) -> os.stat_result:
        """As `put`, for a new name of a file that can't be linked into the staging area. Returns that name's status.

        It becomes a copy if the file is in another rename domain than ``directory``.
        """
        guarding = contextlib.nullcontext() if expected is None else self._guarding(child, directory, expected)
        with guarding as old, Transit(directory) as transit:
            try:
                source.link(hidden := transit.hidden_name(), transit.fd)
            except CrossDevice:
                hidden, _ = transit.receive(source)
                if selinux.policy is not None:
                    selinux.label_staged(hidden, transit.fd, child, directory)
            return self._put_from(transit, hidden, child, directory, old, keep, None, watch)

    def take(
        self,
        child: bytes,
        directory: int,
        spare: bytes,
        area: int,
        expected: os.stat_result,
        keep: Keep | None = None,
        freeing: DeferredFree | None = None,
    ) -> None:
        """Remove a file or link that was checked as ``expected``: move it to the name ``spare``, check it again, then
        keep or free it. Raises Raced, InUse, OSError.
        """
        with self._guarding(child, directory, expected) as old:
            if self._take_into(child, directory, spare, area, old, keep, freeing):
                return
            join_project(child, directory, expected)
            with contextlib.ExitStack() as stack:
                try:
                    spare, area = _SPARE, stack.enter_context(Transit(directory)).fd
                except OSError as error:
                    if error.errno not in (errno.ENOSPC, errno.EDQUOT):  # a full project must not stop a deletion
                        raise
                    spare, area = _copy_name(child, expected), directory
                if not self._take_into(child, directory, spare, area, old, keep, freeing):
                    raise OtherProject

    def finish_taking(
        self,
        spare: bytes,
        area: int,
        child: bytes,
        directory: int,
        is_checked: bool,
        ours: Exchanged | None,
        keep: Keep | None,
    ) -> None:
        """Go on as `put` or `take` would, with a file that `take_files` has only moved to the name ``spare``.

        It gets its name back unless it has passed the check after its move. Raises Raced, InUse, OSError.
        """
        try:
            if not is_checked:
                raise InUse if has_writer(spare, area) else Raced
            self.dispose(spare, area, os.stat(spare, dir_fd=area, follow_symlinks=False), keep)
        except OSError, Raced:
            if ours is None:
                self.put_back(spare, area, child, directory)
            else:
                self._give_back(spare, area, child, directory, ours)
            raise

    def set_aside(self, child: bytes, directory: int, spare: bytes, area: int, expected: os.stat_result) -> None:
        """Move a file or link that was checked as ``expected`` to the name ``spare``, until `put_back` or `dispose`.

        Raises Raced, InUse and OSError; then all is as before.
        """
        with self._guarding(child, directory, expected) as old:
            if self._move_checked(child, directory, spare, area, old):
                return
        with FileHandle(child, directory, expected) as source:
            Copy(PARTIAL, area).make_from(source)
        try:
            rename_beneath(PARTIAL, area, spare, area, RENAME_NOREPLACE)
        except OSError:
            os.unlink(PARTIAL, dir_fd=area)
            raise
        try:
            os.fsync(area)
            self.take(child, directory, PARTIAL, area, expected)
        except OSError, Raced:
            os.unlink(spare, dir_fd=area)
            raise

    def put_back(self, spare: bytes, area: int, child: bytes, directory: int) -> None:
        """Move a file back that `set_aside` moved.

        If a user has made another one at its name, it becomes a conflict copy. Raises OSError; then it is a stray.
        """
        with _else_stray(spare, area, child):
            self._return(spare, area, child, directory)

    def dispose(
        self,
        child: bytes,
        directory: int,
        status: os.stat_result,
        keep: Keep | None,
        freeing: DeferredFree | None = None,
    ) -> None:
        """Keep or remove a file that was checked, such as one that `set_aside` moved. Raises OSError."""
        if stat.S_ISDIR(status.st_mode):
            os.rmdir(child, dir_fd=directory)
        elif self._diversion is not None and self._diversion.divert(child, directory, keep):
            return
        elif keep is None or not keep(child, directory):
            if freeing is not None:
                freeing.remove(self.beneath, child, directory, status)
            else:
                retire(self.beneath, child, directory, stamp_of(status))

    @contextlib.contextmanager
    def _guarding(self, child: bytes, directory: int, expected: os.stat_result) -> Iterator[_Old]:
        """A block that takes the name from a file that was checked as ``expected``. Raises Raced, InUse, OSError.

        One block must cover all attempts, since one that fails may have set the ctime.
        """
        if not stat.S_ISREG(expected.st_mode):
            yield _Old(expected, None)
            return
        check_unused(child, directory, expected)
        try:
            file = FileHandle(child, directory)
        except FileNotFoundError as error:
            raise Raced from error
        with file:  # closed early: NFS and FUSE give a hidden name to a replaced file that is open
            if not same_thing(file.status, expected):
                raise Raced
            guard = FileGuard(file)
        with guard:
            if self._check_content is not None and not self._check_content(child, directory, expected):
                raise Raced
            yield _Old(expected, guard)

    def _move(
        self,
        old: bytes,
        area: int,
        child: bytes,
        directory: Checked,
        expected: os.stat_result | None,
        keep: Keep | None,
        freeing: DeferredFree | None,
        watch: AddWatch | None,
        may_be_open: bool,
        staging: int | None = None,
    ) -> os.stat_result | None:
        with contextlib.nullcontext() if expected is None else self._guarding(child, directory, expected) as standing:
            if self._replace(
                old, area, child, directory, standing and standing._replace(staging=staging), keep, freeing
            ):
                return None
            with FileHandle(old, area) as source, Transit(directory) as transit:
                hidden, copy = transit.receive(source)
                status = self._put_from(transit, hidden, child, directory, standing, keep, freeing, watch)
        with contextlib.suppress(OSError):  # it goes with the staging area, or stays a conflict copy
            if may_be_open:
                check_all_unused(old, area)
            copy.remove_original(old, area)
        return status

    def _put_from(
        self,
        transit: Transit,
        hidden: bytes,
        child: bytes,
        directory: int,
        old: _Old | None,
        keep: Keep | None,
        freeing: DeferredFree | None,
        watch: AddWatch | None,
    ) -> os.stat_result:
        staged, status = transit.expose(hidden, exchange=old is not None)
        if watch is not None:
            watch(staged, transit.fd)
        if old is not None:  # the copy may have taken long
            check_unused(child, directory, old.status)
            join_project(child, directory, old.status)
        if self._replace(staged, transit.fd, child, directory, old, keep, freeing):
            return status
        if old is None:
            raise CrossDevice(os.fsdecode(child))
        if not self._replace_in_steps(staged, transit.fd, child, directory, old, keep):
            raise OtherProject
        return status

    def _replace(
        self,
        staged: bytes,
        area: int,
        child: bytes,
        directory: int,
        old: _Old | None,
        keep: Keep | None,
        freeing: DeferredFree | None,
    ) -> bool:
        """As `move`, by renames only. Returns False at EXDEV."""
        if old is None:
            try:
                rename_beneath(staged, area, child, directory, RENAME_NOREPLACE | CONTENDED)
            except FileExistsError as error:
                raise Raced from error
            except CrossDevice:
                return False
            return True
        with FileHandle(staged, area) as ours, FileGuard(ours) as guard:
            try:
                rename_beneath(staged, area, child, directory, RENAME_EXCHANGE)
            except FileNotFoundError as error:
                raise Raced from error
            except CrossDevice:
                return False
            except OSError as error:
                if error.errno not in NO_RENAME_FLAGS:
                    raise
            else:
                try:
                    _check_moved(staged, area, old)
                    self.dispose(staged, area, old.status, keep, freeing)
                except OSError, Raced:
                    exchanged = Exchanged(ours.fd, ours.status.st_nlink, signature(ours.status), guard.is_intact)
                    self._give_back(staged, area, child, directory, exchanged)
                    raise
                return True
        return self._replace_in_steps(staged, area, child, directory, old, keep)

    def _replace_in_steps(
        self, staged: bytes, area: int, child: bytes, directory: int, old: _Old, keep: Keep | None
    ) -> bool:
        """Replace a file without an exchange. Its path is briefly missing (decision 156). Returns False at EXDEV."""
        spare, refuge = DISPLACED + secrets.token_hex(8).encode(), area if old.staging is None else old.staging
        _require_safe_rename(spare, refuge)
        old.judge(child, directory)
        if stat.S_ISDIR(old.status.st_mode):
            os.rmdir(child, dir_fd=directory)
            return self._replace(staged, area, child, directory, None, None, None)
        _require_space(spare, refuge)
        if not self._move_checked(child, directory, spare, refuge, old):
            return False
        is_placed = False
        try:
            is_placed = self._replace(staged, area, child, directory, None, None, None)
        finally:
            if not is_placed:
                self.put_back(spare, refuge, child, directory)
        if is_placed:
            try:
                self.dispose(spare, refuge, old.status, keep)
            except OSError, Raced:  # it can't be kept, and users may have written to the new file by now
                name_stray(spare, refuge, child)
        return is_placed

    def _take_into(
        self,
        child: bytes,
        directory: int,
        spare: bytes,
        area: int,
        old: _Old,
        keep: Keep | None,
        freeing: DeferredFree | None,
    ) -> bool:
        """As `take`, by a rename only. Returns False at EXDEV."""
        if not self._move_checked(child, directory, spare, area, old):
            return False
        try:
            self.dispose(spare, area, old.status, keep, freeing)
        except OSError, Raced:
            self.put_back(spare, area, child, directory)
            raise
        return True

    def _move_checked(self, child: bytes, directory: int, spare: bytes, area: int, old: _Old) -> bool:
        """Move a file to a new name, and check it there. Returns False at EXDEV.

        Raises Raced, InUse and OSError; then all is as before.
        """
        try:
            rename_beneath(child, directory, spare, area, RENAME_NOREPLACE)
        except FileNotFoundError as error:
            raise Raced from error
        except CrossDevice:
            return False
        try:
            _check_moved(spare, area, old)
        except OSError, Raced:
            self.put_back(spare, area, child, directory)
            raise
        return True

    def _give_back(self, staged: bytes, area: int, child: bytes, directory: int, ours: Exchanged) -> None:
        """Undo an exchange. Raises OSError; then what is left in ``area`` is a stray.

        A file that a user has saved over ours doesn't include the old one's last write. So each file that loses its
        name becomes a conflict copy, and ours does if a user has opened it while it had the name.
        """
        status = os.fstat(ours.fd)
        with _else_stray(staged, area, child):
            try:
                is_ours = _exchange_back(staged, area, child, directory, status)
            except FileNotFoundError:  # a user has moved or deleted our file
                self._return(staged, area, child, directory)
                return
            if not is_ours or (stat.S_ISREG(status.st_mode) and ours.links == 1 and _was_used(staged, area, ours)):
                self._put_beside(staged, area, child, directory)

    def _return(self, spare: bytes, area: int, child: bytes, directory: int) -> None:
        try:
            self._move_whole(spare, area, child, directory)
        except Raced, NoSafeRename:
            self._put_beside(spare, area, child, directory)

    def _move_whole(self, spare: bytes, area: int, child: bytes, directory: int) -> None:
        """Move a user's file to a free name. Raises Raced; OSError, also if that has only made an outdated copy."""
        if is_fuse(directory) and has_writer(spare, area):  # under a new name, its writer might go unseen
            with contextlib.suppress(FileExistsError):
                os.link(spare, child, src_dir_fd=area, dst_dir_fd=directory, follow_symlinks=False)
            raise OSError(errno.EBUSY, "it was opened while it was being replaced")
        if self.move(spare, area, child, same_place(directory), None) is not None and has_child(area, spare):
            raise OSError(errno.EXDEV, "only a copy of it could be put back")

    def _put_beside(self, aside: bytes, area: int, child: bytes, directory: int) -> None:
        """Put a file back as a conflict copy, because another one has its name."""
        copy = _copy_name(child, os.stat(aside, dir_fd=area, follow_symlinks=False))
        try:
            rescue_as_copy(self.beneath, aside, area, copy, directory)
        except CrossDevice:
            self._move_whole(aside, area, copy, directory)


def name_stray(spare: bytes, area: int, child: bytes) -> None:
    """Give a file in a staging directory a stray's name. ``child``: its name in the tree. Raises OSError."""
    stray = STRAY + secrets.token_hex(4).encode() + b"-" + child[-_MAX_STRAY_NAME:]
    rename_beneath(spare, area, stray, area, RENAME_NOREPLACE)


@contextlib.contextmanager
def _else_stray(spare: bytes, area: int, child: bytes) -> Iterator[None]:
    """If the block fails, make a stray of what has the name ``spare``, and say so in the OSError.

    ``area`` is marked throughout, since after a kill the file's status can't show that it is a user's.
    """
    if has_copy_name(spare):  # a conflict copy is safe where it is
        yield
        return
    unmark = False
    with contextlib.suppress(OSError):
        unmark = not marks.holds_stray(area)
        marks.mark_stray(area)
    try:
        yield
    except (OSError, Raced) as error:
        try:
            name_stray(spare, area, child)
        except FileNotFoundError:
            raise error from error.__cause__
        except OSError:  # no space for the name
            unmark = False
            marks.mark_stray(area)
        code, reason = (error.errno, error.strerror) if isinstance(error, OSError) else (None, None)
        message = f"{reason or 'it keeps changing'}: a file that was at this path goes to .l2sync/aside"
        raise OSError(code or errno.EBUSY, message) from error
    finally:
        if unmark:
            marks.unmark_stray(area)


def _exchange_back(staged: bytes, area: int, child: bytes, directory: int, ours: os.stat_result) -> bool:
    """Exchange until the newest file stands: a user may save one at any moment. Returns whether ``area`` has ours."""
    with contextlib.ExitStack() as held:  # no new file gets the inode number of an open one
        standing, given = ours, _hold(staged, area, held)
        for _ in range(_MAX_EXCHANGES):
            try:
                rename_beneath(staged, area, child, directory, RENAME_EXCHANGE)
            except CrossDevice:  # XFS checks the project of the first file only, and the old one may have another
                rename_beneath(child, directory, staged, area, RENAME_EXCHANGE)
            found = _hold(staged, area, held)
            if os.path.samestat(found, standing):
                break
            standing, given = given, found
        return os.path.samestat(found, ours)


def _hold(child: bytes, area: int, held: contextlib.ExitStack) -> os.stat_result:
    """The status of a file, which stays open unless there is no descriptor for it. Raises OSError."""
    try:
        return held.enter_context(FileHandle(child, area)).status
    except OSError:
        return os.stat(child, dir_fd=area, follow_symlinks=False)


def _was_used(staged: bytes, area: int, ours: Exchanged) -> bool:
    """Whether our file, back in the staging area, is in use or was changed. True also if that can't be tested."""
    try:
        if is_mounted(staged, area) or has_writer(staged, area):
            return True
        if without_ctime(signature(os.fstat(ours.fd))) != without_ctime(ours.signature):
            return True
        return not ours.is_intact(staged, area)
    except OSError:
        return True


def _copy_name(child: bytes, status: os.stat_result) -> bytes:
    """An unused name of a conflict copy, under which a file is safe in the tree."""
    version = (status.st_ino, status.st_ctime_ns)
    return conflict_path(Entry(path=TreePath(child), kind=Kind.FILE, mtime_ns=status.st_mtime_ns, dot=version))


def _require_safe_rename(spare: bytes, area: int) -> None:
    """Try with a scratch file how a path gets its new file. Raises NoSafeRename, OSError."""
    name, moved = HIDDEN + spare + b"-a", HIDDEN + spare + b"-b"
    os.close(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600, dir_fd=area))
    try:
        rename_beneath(name, area, moved, area, RENAME_NOREPLACE | CONTENDED)
        name = moved
    finally:
        os.unlink(name, dir_fd=area)


def _require_space(spare: bytes, area: int) -> None:
    """Raise OSError if there is no space for a link, so that neither file could get the path."""
    os.mkdir(HIDDEN + spare, 0o700, dir_fd=area)
    os.rmdir(HIDDEN + spare, dir_fd=area)


def _check_moved(spare: bytes, area: int, old: _Old) -> None:
    """Raise Raced or InUse unless a file that has lost its name is the expected one, and can't be written any more."""
    judge(spare, area, old.status)  # before it is opened: it may be a device
    (check_unused if has_copy_name(spare) else check_moved_unused)(spare, area, old.status)
    old.judge(spare, area)  # a writer may have written and closed it just before that test


def judge(child: bytes, directory: int, expected: os.stat_result) -> None:
    """Raise Raced if a name no longer has what was expected, and OSError if it has nothing."""
    found = os.stat(child, dir_fd=directory, follow_symlinks=False)
    if stat.S_ISDIR(expected.st_mode) and stat.S_ISDIR(found.st_mode):
        if not same_thing(found, expected):
            raise Raced
        return  # its content needs no check, since only an empty directory is removed
    if without_ctime(signature(found)) != without_ctime(signature(expected)):
        raise Raced
