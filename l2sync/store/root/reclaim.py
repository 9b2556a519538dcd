"""Takes back a private directory that a command over the whole tree, such as `chown -R`, has given away (decision 49).

Other users may still have descriptors of all that was in it. So nothing new is written to a file that was there.
"""

from __future__ import annotations

import contextlib
import os

from l2sync.modtree import PRIVATE
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import seize
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, open_beneath, rename_beneath
from l2sync.store.fs.tree_root import System
from l2sync.store.fs.xattrs import remove_default_acl
from l2sync.store.private_area import AREAS, COPIES

from .marker import MARK, replace_file

_FILES = b"id", b"written", b"former"
_DEEP = b"versions", COPIES
"""The areas whose directories are used again. The others get a new one each time."""
_MAX_BYTES = 4096
_UNFINISHED = 0o740
"""A mode that lets no user in, but fails the check. So a crash leaves nothing half done."""


def reclaim(system: System, mark: bytes, is_new: bool) -> bool:
    """Make the private directory the agent's alone again, if it has this marker. Returns whether that has succeeded.

    A new index also takes one with another marker, as on a cloned host. Any user could have written that, so what the
    directory holds is only kept for people.
    """
    try:
        with opened(open_beneath(system.fd, PRIVATE, DIRECTORY) if system.held is None else os.dup(system.held)) as top:
            found = _read(b"id", top).strip()
            is_own = found.split()[:1] == [mark]
            if not (is_own or (is_new and MARK.fullmatch(found))):
                return False
            seize(top, _UNFINISHED)
            remove_default_acl(top)
            if not is_own:
                _distrust(top)
            for child in AREAS:
                _close_below(child, top)
            for child in _FILES:
                with contextlib.suppress(FileNotFoundError):
                    replace_file(child, top, _read(child, top))
            seize(top, 0o700)
    except OSError:
        return False
    return True


def _distrust(top: int) -> None:
    """Move the areas of a seized private directory to a new one in it. Raises OSError."""
    place = b"untrusted-" + os.urandom(4).hex().encode()
    os.mkdir(place, 0o700, dir_fd=top)
    with opened(open_beneath(top, place, DIRECTORY)) as fd:
        for area in AREAS:
            with contextlib.suppress(FileNotFoundError):
                rename_beneath(area, top, area, fd, RENAME_NOREPLACE)


def _close_below(area: bytes, top: int) -> None:
    """Seize an area, and the directories that the agent has made in it, each before its content. Raises OSError."""
    waiting = [area]
    while waiting:
        path = waiting.pop()
        with contextlib.suppress(FileNotFoundError), opened(open_beneath(top, path, DIRECTORY)) as fd:
            seize(fd, 0o700)
            remove_default_acl(fd)
            if area in _DEEP:
                with os.scandir(fd) as listing:
                    waiting += (
                        path + b"/" + os.fsencode(one.name) for one in listing if one.is_dir(follow_symlinks=False)
                    )


def _read(child: bytes, directory: int) -> bytes:
    with opened(open_beneath(directory, child, READ)) as fd:
        return os.pread(fd, _MAX_BYTES, 0)
