"""The marker of a file system: the file `.l2sync/id`, by which it is recognised.

Also finds a private directory again that was renamed.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re

from l2sync.base.display_path import display_path
from l2sync.modtree import PRIVATE
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import RENAME_EXCHANGE, RENAME_NOREPLACE, rename_beneath, rewound, stat_beneath
from l2sync.store.fs.tree_root import System
from l2sync.store.private_area import check_empty, check_private

_ID = b"id"
_ASIDE = b"id.new"
_GITIGNORE = b".gitignore"
MARKER = PRIVATE + b"/" + _ID
MARK = re.compile(rb"(within )?[0-9a-f]{32}( \d+)?")
"""Also matches the marker of a file system that was mounted within a tree."""
_NONE = (FileNotFoundError, NotADirectoryError)
_LONGEST = 256
_DEFAULT_ACL = "system.posix_acl_default"
_NEW = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_TRIES = 3
"""Tries to put back a renamed private directory. After that, work goes on in the directory that is held open."""


def read_mark(system: System) -> bytes | None:
    """The content of a file system's marker; None if it has none. Raises OSError."""
    try:
        fd = system.open(MARKER, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW)
    except _NONE:
        return None
    with opened(fd):
        return os.read(fd, _LONGEST).strip()


def write_mark(system: System, text: bytes) -> None:
    """Write a file system's marker, durably. Makes the private directory if it is missing. Raises NotOurs, OSError."""
    make_private(system)
    replace_file(_ID, system.private, text + b"\n")


def hide_from_git(system: System) -> None:
    """Keep `git add` in the root from taking kept versions into a repository that users can read. Never raises."""
    with contextlib.suppress(OSError):
        if not os.access(_GITIGNORE, os.F_OK, dir_fd=system.private):
            replace_file(_GITIGNORE, system.private, b"*\n")


def replace_file(child: bytes, directory: int, content: bytes) -> None:
    """Put a new file in the place of one in an open private directory, durably. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(_ASIDE, dir_fd=directory)
    with opened(os.open(_ASIDE, _NEW, 0o600, dir_fd=directory)) as fd:
        os.write(fd, content)
        os.fsync(fd)
    os.rename(_ASIDE, child, src_dir_fd=directory, dst_dir_fd=directory)
    os.fsync(directory)


def make_private(system: System) -> None:
    """Make the private directory if it is missing. The time of the directory above stays, so that no change is seen.

    Raises NotOurs if something else stands there, OSError.
    """
    if system.held is not None:
        return
    before = os.fstat(system.fd)
    try:
        os.mkdir(PRIVATE, 0o700, dir_fd=system.fd)
    except FileExistsError:
        system.hold(system.open_private())
        return
    fd = system.open_private()
    try:
        check_empty(fd)  # another user may have made one in that moment
        with contextlib.suppress(OSError):  # there is no such list, or the file system has none
            os.removexattr(fd, _DEFAULT_ACL)  # inherited from the tree's root, if that has one
        os.utime(system.fd, ns=(before.st_atime_ns, before.st_mtime_ns))
    except BaseException:
        os.close(fd)
        raise
    system.hold(fd)


def settle(system: System, known: int | None) -> str | None:
    """Open the private directory, and put it back in its place if a user has renamed it. Returns what was done; None if
    nothing.

    ``known``: its inode, if it was seen before. Who may write to the top of the file system may rename it, and put
    something else in its place. Then the two are exchanged. If there is none, nothing is open afterwards. Raises
    NotOurs if it isn't the agent's alone; OSError.
    """
    if system.held is not None:
        check_private(system.held, system.device)
        if _leads_to(system, PRIVATE, system.held):
            return None
    news = None
    for _ in range(_TRIES):
        if system.held is None and not _find(system, known):
            return news
        name = None if system.held is None else _name(system, system.held)
        if name == PRIVATE:
            return news
        if name is None:  # removed, or moved out of the top directory, which only an administrator can do
            system.let_go()
            known = None
        elif _put_back(system, name):
            news = f"{display_path(PRIVATE)} had been renamed to {display_path(name)}, and was renamed back"
    return news


def moved_private(system: System) -> bytes | None:
    """The name of the open private directory, if it was renamed and could not be put back."""
    if system.held is None or _leads_to(system, PRIVATE, system.held):
        return None
    return _name(system, system.held)


def _find(system: System, known: int | None) -> bool:
    """Open the directory with the known inode, whatever its name, else the one in its place.

    Returns whether there is one.
    """
    standing = _identity(system, PRIVATE)
    if known is not None and (standing is None or standing[1] != known):
        with os.scandir(rewound(system.fd)) as listing:
            names = [one.name for one in listing if one.inode() == known and one.is_dir(follow_symlinks=False)]
        for name in names:
            with contextlib.suppress(OSError):  # not ours: inode numbers are reused
                fd = system.open_private(os.fsencode(name))
                if os.fstat(fd).st_ino == known:
                    system.hold(fd)
                    return True
                os.close(fd)
    if standing is None:
        return False
    system.hold(system.open_private())
    return True


def _name(system: System, private: int) -> bytes | None:
    """The name of the private directory; None if it isn't in the top directory."""
    above, top = os.stat(b"..", dir_fd=private), os.fstat(system.fd)
    if os.fstat(private).st_nlink == 0 or (above.st_dev, above.st_ino) != (top.st_dev, top.st_ino):
        return None
    if _leads_to(system, PRIVATE, private):
        return PRIVATE
    return os.path.basename(os.readlink(b"/proc/self/fd/%d" % private))


def _leads_to(system: System, name: bytes, private: int) -> bool:
    held = os.fstat(private)
    return _identity(system, name) == (held.st_dev, held.st_ino)


def _identity(system: System, name: bytes) -> tuple[int, int] | None:
    """Device and inode of what stands at a name. None if nothing does; zeros if a file system is mounted there."""
    try:
        status = stat_beneath(system.fd, name)
    except FileNotFoundError:
        return None
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        return 0, 0
    return status.st_dev, status.st_ino


def _put_back(system: System, name: bytes) -> bool:
    """Rename the private directory back, in exchange for what stands there. Returns False if that fails."""
    before = os.fstat(system.fd)
    flags = RENAME_NOREPLACE if _identity(system, PRIVATE) is None else RENAME_EXCHANGE
    try:
        rename_beneath(name, system.fd, PRIVATE, system.fd, flags)
        os.utime(system.fd, ns=(before.st_atime_ns, before.st_mtime_ns))
    except OSError:
        return False
    return True
