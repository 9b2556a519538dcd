"""Files of a tree that are bind-mounted, as by `docker run -v FILE:FILE` (decision 142).

A mount keeps its inode when the file is replaced. That inode moves to `.l2sync/aside`, so that no write through the
mount is lost. It is removed when the mount has ended, unless it was written to. Its directory there is named after its
size, time and content, so a restart forgets nothing.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import secrets
import shutil
import stat
from collections.abc import Iterator
from functools import cached_property
from itertools import islice
from typing import NamedTuple
from weakref import WeakKeyDictionary

from blake3 import blake3

from l2sync.base.display_path import display_path
from l2sync.modtree import PRIVATE, Entry, InvalidPath, Kind, TreePath, name, parent, tree_path
from l2sync.store.fs.bind_mounts import BindMount, bind_mounts, command_of
from l2sync.store.fs.chunker import Unsettled, hash_file
from l2sync.store.fs.copy import Copy
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.holdings import read_again
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.mount_table import source_of
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, CrossDevice, rename_beneath, stat_beneath
from l2sync.store.fs.stat import signature, signed_inode
from l2sync.store.fs.statx import refresh_status
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index, Row
from l2sync.store.staging.aside import ASIDE, make_directories
from l2sync.store.staging.free_space import fits
from l2sync.store.staging.retired_names import HOLDER, Stamp, outdated_stamp, retired_inode, stamp_of
from l2sync.store.staging.swap import PARTIAL, Diversion, Keep
from l2sync.store.staging.sweep import MountSnapshot, sweep

from .kept import AREA as VERSIONS
from .versions import Versions

_MAX_MOUNTS = 1024
_MAX_FORMER = 10_000
"""Rows that are remembered beyond a check, for kept files that it could not settle."""


class Notice(NamedTuple):
    """What a user should know of a path: the words that follow "It is". ``is_fault``: it is more than advice."""

    path: TreePath
    text: str
    is_fault: bool

    def __str__(self) -> str:
        return f"{display_path(self.path)} is {self.text}"


class _Mounted(NamedTuple):
    """``inode``: device and number of what is mounted, if known. ``holder``: its directory in the quarantine."""

    mount: BindMount
    path: TreePath
    inode: tuple[int, int] | None
    is_directory: bool = False
    is_replaced: bool = False
    holder: bytes = b""


class MountedFiles:
    """The bind mounts of what is, or was, in one tree."""

    def __init__(self, index: Index) -> None:
        self.notices: tuple[Notice, ...] = ()
        """As of the last check. Any thread."""
        self.unreported: frozenset[TreePath] = frozenset()
        """As of the last check: the changed hard links of replaced files. A watcher hears only of the mounted name."""
        self._index = index
        self._linked: dict[tuple[int, int], TreePath] = {}
        """The replaced files that may have other names in the tree: the path that was mounted, by inode."""
        self._unscanned: set[tuple[int, int]] = set()
        """The inodes of `unreported`. They are checked until the index has them as they are."""
        self._mounted: dict[int, _Mounted] = {}
        """By the mount's id."""
        self._table: tuple[BindMount, ...] | None = None
        self._unindexed: set[TreePath] = set()
        """The sources of the table's mounts that the index lacked. A scan may have found them since."""
        self._sources = WeakKeyDictionary[System, tuple[bytes, bytes]]()
        self._has_holders = WeakKeyDictionary[System, bool]()

    @contextlib.contextmanager
    def replacing(self, beneath: Beneath) -> Iterator[Diversion | None]:
        """Yield the diversion by which a mounted file that loses a name moves to the quarantine; None if there is none.

        That goes for each of its names, since a mount follows the one that it was made from.
        """
        self._refresh(beneath)
        files = {
            mounted.inode: mounted.path
            for mounted in self._mounted.values()
            if mounted.inode and not mounted.is_directory
        }
        if not (files := self._linked | files):
            yield None
            return

        def divert(child: bytes, directory: int, keep: Keep | None) -> bool:
            status = stat_beneath(directory, child)
            path = files.get((status.st_dev, status.st_ino))
            return path is not None and self._hold(beneath, path, child, directory, keep)

        yield Diversion(divert, frozenset(files))
        self.check(beneath)

    def settle(self, beneath: Beneath, versions: Versions, former: list[tuple[TreePath, Row]]) -> None:
        """Remove the retired files, or move them to the quarantine, and then `check`. Never raises OSError.

        ``former``: the paths and rows that they may have had. Those that are settled are removed.
        """
        replaced, mounts = _ReplacedFiles(former, beneath.home), MountSnapshot()
        paths = versions.settle(beneath, mounts, replaced.is_intact)
        rescued = list[bytes]()

        def rescue(system: System, child: bytes, directory: int, stamp: Stamp) -> None:
            inode, current = retired_inode(child), stamp_of(stat_beneath(directory, child))
            digest = _digest(system, child, directory)  # first, so that no write falls between the two readings
            entry = replaced.entry(inode, stamp, inode)
            path = paths.get(inode) or (entry.path if entry else b"inode-%d" % inode)
            intact = False if inode in paths else replaced.is_intact(inode, child, directory, stamp)
            if intact:
                stamp = current  # so `check` removes it, unless it is mounted
            elif intact is not None or current != stamp:
                stamp = outdated_stamp(stamp)  # the writer may yet restore the time
            rest = TreePath(path.removeprefix(system.top + b"/"))
            with self._new_holder(system, rest, stamp, digest) as fd:
                rename_beneath(child, directory, name(rest), fd, RENAME_NOREPLACE)
            rescued.append(child)

        sweep(beneath, mounts, rescue)
        if not versions.has_unsettled:
            former.clear()
        del former[:-_MAX_FORMER]
        if rescued:
            self._refresh(beneath, fully=True)
        self.check(beneath)

    def check(self, beneath: Beneath) -> None:
        """Set `notices`, and remove replaced files that are no longer mounted, and unchanged. Never raises OSError."""
        self._refresh(beneath, directories_too=True)
        notices = {
            _notice(mounted) for mounted in self._mounted.values() if mounted.is_replaced or not mounted.is_directory
        }
        before = self._linked.keys() | self._unscanned
        self._linked = {
            mounted.inode: mounted.path for mounted in self._mounted.values() if mounted.inode and mounted.is_replaced
        }
        for system in beneath.systems:
            if self._has_holders.get(system, True):
                with contextlib.suppress(OSError):
                    notices.update(self._check_holders(beneath, system))
        names = {inode: self._names_in_tree(beneath, inode) for inode in before | self._linked.keys()}
        self._unscanned = {inode for inode, changed in names.items() if any(changed.values())}
        self.unreported = frozenset(path for changed in names.values() for path in changed if changed[path])
        self.notices = tuple(sorted(notices, key=lambda notice: (not notice.is_fault, notice)))

    def _names_in_tree(self, beneath: Beneath, inode: tuple[int, int]) -> dict[TreePath, bool]:
        """The synced names of an inode, each with whether it differs from the index."""
        with Directories(beneath) as directories:
            found = ((path, row, directories.seen(path)) for path, row in self._index.sharing(inode[1]).items())
            return {path: signature(now) != row.signature for path, row, now in found if now and _inode(now) == inode}

    def _refresh(self, beneath: Beneath, directories_too: bool = False, fully: bool = False) -> None:
        """No table tells when a mount's source is renamed, so those are read again in which that may matter."""
        with contextlib.suppress(OSError), Directories(beneath) as directories:
            again = {
                mounted.mount.pid
                for mounted in self._mounted.values()
                if not mounted.is_directory
                or (directories_too and _inode(directories.seen(mounted.path)) != mounted.inode)
            }
            for system in beneath.systems:
                if system not in self._sources:
                    self._sources[system] = source_of(system.fd)
            devices = {device for device, _ in self._sources.values()}
            table = bind_mounts.read(devices, again, fully)
            if table is self._table and not (self._unindexed and self._index.rows(self._unindexed)):
                return
            self._unindexed = set()
            new = {mount.pid for mount, _, _ in self._own(beneath, table) if mount.id not in self._mounted}
            table = self._table = bind_mounts.read(devices, new) if new and not fully else table
            found = (self._resolve(mount, top, rest, directories) for mount, top, rest in self._own(beneath, table))
            self._mounted = {mounted.mount.id: mounted for mounted in islice(filter(None, found), _MAX_MOUNTS)}

    def _own(self, beneath: Beneath, table: tuple[BindMount, ...]) -> Iterator[tuple[BindMount, bytes, bytes]]:
        """The mounts from this tree, each with the top of its file system in the tree, and its source below that."""
        for system in beneath.systems:
            device, prefix = self._sources[system]
            for mount in table:
                # A file that was mounted onto itself takes its mount point along, and the path shows the new file.
                if mount.device == device and mount.source.startswith(prefix) and PRIVATE + b"/" not in mount.point:
                    yield mount, system.top + b"/" if system.nested else b"", mount.source[len(prefix) :]

    def _resolve(self, mount: BindMount, top: bytes, rest: bytes, directories: Directories) -> _Mounted | None:
        """What a mount shows; None if that is nothing that the tree has synced."""
        known = self._mounted.get(mount.id)
        with contextlib.suppress(InvalidPath):
            holder, _, below = rest.removeprefix(ASIDE + b"/").partition(b"/")
            if rest.startswith(ASIDE + b"/") and HOLDER.fullmatch(holder):
                return _Mounted(mount, tree_path(top + below), None, is_replaced=True, holder=holder)
            is_private = rest.startswith(PRIVATE + b"/")
            if (is_private or mount.deleted) and known is not None and known.mount.point == mount.point:
                return known._replace(mount=mount, is_replaced=True)
            if rest.startswith(VERSIONS + b"/"):
                return _Mounted(mount, parent(tree_path(rest[len(VERSIONS) + 1 :])), None, is_replaced=True)
            if is_private:
                return None
            if self._index.row(path := tree_path(top + rest)) is None:
                self._unindexed.add(path)
                return None
            if mount.deleted:
                return _Mounted(mount, path, None, is_replaced=True)
            status = directories.seen(path)
            if status is not None and (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
                return _Mounted(mount, path, _inode(status), stat.S_ISDIR(status.st_mode))
        return None

    def _hold(self, beneath: Beneath, path: TreePath, child: bytes, directory: int, keep: Keep | None) -> bool:
        """Move a replaced file to the quarantine, and keep a copy as its version if that fits. Raises OSError."""
        (system, rest), status = beneath.place(path), stat_beneath(directory, child)
        with self._new_holder(system, TreePath(rest), stamp_of(status), _digest(system, child, directory)) as fd:
            try:
                rename_beneath(child, directory, name(path), fd, RENAME_NOREPLACE)
            except CrossDevice:
                return False  # neither `keep` nor `retire` removes it while it is mounted
            try:
                if keep is not None and fits(fd, status.st_blocks * 512):
                    (copy := Copy(PARTIAL, fd)).make(name(path), fd)
                    try:
                        keep(PARTIAL, fd)
                    finally:
                        copy.discard()
            except OSError:
                rename_beneath(name(path), fd, child, directory, RENAME_NOREPLACE)
                raise
        return True

    def _new_holder(
        self, system: System, path: TreePath, stamp: Stamp, digest: bytes
    ) -> contextlib.AbstractContextManager[int]:
        """Make and open the directory for a file in the quarantine. Raises OSError."""
        place = b"/".join(filter(None, (ASIDE, _holder_name(stamp, digest), parent(path))))
        self._has_holders[system] = True
        make_directories(system, place)
        return opened(system.open(place, DIRECTORY))

    def _check_holders(self, beneath: Beneath, system: System) -> Iterator[Notice]:
        """Name the replaced files that were written to, and remove those that can't be any more. Raises OSError."""
        self._has_holders[system], mounts = False, MountSnapshot()
        with opened(system.open(ASIDE, DIRECTORY)) as aside:
            for match in filter(None, map(HOLDER.fullmatch, map(os.fsencode, os.listdir(aside)))):
                self._has_holders[system], holder = True, match[0]
                held, is_mounted = _held(system, holder), self._is_mounted(holder)
                if held is not None and not is_mounted and (held.status.st_nlink > 1 or not _is_written(held, match)):
                    is_mounted = mounts.has(holder, held.status)
                    held = _held(system, holder)  # a mount may have written to it, and ended
                top, inode, is_synced = system.top + b"/" if system.nested else b"", None, False
                if held is not None:
                    inode = held.status.st_dev, held.status.st_ino
                    if held.status.st_nlink > 1:
                        self._linked[inode] = TreePath(top + held.path)
                        is_synced = bool(self._names_in_tree(beneath, inode))
                if held is not None and _is_written(held, match) and not is_synced:
                    yield _written_notice(top, holder, held)
                elif is_mounted or self._is_mounted(holder, inode) or (held is not None and held.in_use):
                    continue
                elif (
                    held is None
                    or is_synced
                    or not match[3]
                    or (digest := _held_digest(system, holder, held)) == match[3]
                ):
                    shutil.rmtree(os.fsdecode(holder), dir_fd=aside)
                elif digest:  # `cp -p` and mmap(2) can keep size and time
                    marked = _holder_name(outdated_stamp(stamp_of(held.status)))  # so that it isn't read again
                    rename_beneath(holder, aside, marked, aside, RENAME_NOREPLACE)
                    yield _written_notice(top, marked, held)

    def _is_mounted(self, holder: bytes, inode: tuple[int, int] | None = None) -> bool:
        """``inode``: of the held file. A mount of a name that a local user has removed shows no holder."""
        replaced = (mounted for mounted in self._mounted.values() if mounted.is_replaced)
        return any(mounted.holder == holder or (inode is not None and mounted.inode == inode) for mounted in replaced)


class _ReplacedFiles:
    """The entries of the files that recent commits have replaced. A key is a former path, or an inode number."""

    def __init__(self, rows: list[tuple[TreePath, Row]], home: System) -> None:
        """``rows``: oldest first."""
        self._rows, self._home = rows, home

    @cached_property
    def _by_key(self) -> dict[bytes | int | None, list[Row]]:
        rows = dict[bytes | int | None, list[Row]]()
        for path, row in self._rows:
            for key in (path, signed_inode(row.signature)) if row.kind is Kind.FILE else ():
                rows.setdefault(key, []).append(row)
        return rows

    def entry(self, key: bytes | int, stamp: Stamp, inode: int) -> Entry | None:
        """The entry of an old file. `tar` changes its inode, and `touch` its stamp."""
        rows = self._by_key.get(key, [])
        by_inode = [row for row in rows if signed_inode(row.signature) == inode]
        by_stamp = [row for row in (*rows, *by_inode) if (row.entry().size, row.entry().mtime_ns) == stamp]
        return found[-1].entry() if (found := by_stamp or by_inode) else None

    def is_intact(self, key: bytes | int, child: bytes, directory: int, stamp: Stamp) -> bool | None:
        """Whether an open directory's child has its entry's content; None if that is unknown. Raises OSError."""
        refresh_status(child, directory)  # NFS and FUSE may still show the ctime from before its rename
        status = stat_beneath(directory, child)
        if (entry := self.entry(key, stamp, status.st_ino)) is None:
            return None
        if entry.size != status.st_size:
            return False
        read = read_again(child, directory, entry, self._home.xattrs, wait=False)
        if read is None and stamp_of(stat_beneath(directory, child)) == stamp:  # a chmod, say
            raise OSError(errno.EAGAIN, "it has changed while it was read")
        return read is not None and read.chunks == entry.chunks


class _Held(NamedTuple):
    """``in_use``: it is open for writing, or somebody has put another file beside it."""

    path: bytes
    status: os.stat_result
    in_use: bool


def _held(system: System, holder: bytes) -> _Held | None:
    """The file in a directory of the quarantine; None if it has none. Raises OSError."""
    names = list[bytes]()
    while True:
        with opened(system.open(b"/".join((ASIDE, holder, *names)), DIRECTORY)) as fd:
            if not (children := sorted(set(map(os.fsencode, os.listdir(fd))) - {PARTIAL})):
                return None
            names.append(children[0])
            is_open = has_writer(children[0], fd)  # before the status, which then shows all that a writer has done
            status = stat_beneath(fd, children[0])
            if len(children) > 1 or not stat.S_ISDIR(status.st_mode):
                return _Held(b"/".join(names), status, is_open or len(children) > 1)


def _is_written(held: _Held | None, holder: re.Match[bytes]) -> bool:
    return held is not None and (held.status.st_size, held.status.st_mtime_ns) != (int(holder[1]), int(holder[2]))


def _holder_name(stamp: Stamp, digest: bytes = b"") -> bytes:
    return b"mounted-%b-%d-%d%b" % (secrets.token_hex(4).encode(), *stamp, digest and b"-" + digest)


def _digest(system: System, child: bytes, directory: int) -> bytes:
    """The hash of a file's content, in hexadecimal; empty if it can't be read, or changes meanwhile."""
    with contextlib.suppress(OSError, Unsettled):
        return blake3(hash_file(child, directory, system.xattrs, wait=False).chunks).hexdigest(16).encode()
    return b""


def _held_digest(system: System, holder: bytes, held: _Held) -> bytes:
    """The `_digest` of a file in the quarantine. Raises OSError."""
    path = TreePath(b"/".join((ASIDE, holder, held.path)))
    with opened(system.open(parent(path), DIRECTORY)) as fd:
        return _digest(system, name(path), fd)


def _written_notice(top: bytes, holder: bytes, held: _Held) -> Notice:
    place = display_path(top + b"/".join((ASIDE, holder, held.path)))
    text = f"replaced here, but the old file was written to through a mount; merge and remove {place}"
    return Notice(TreePath(top + held.path), text, True)


def _inode(status: os.stat_result | None) -> tuple[int, int] | None:
    return None if status is None else (status.st_dev, status.st_ino)


def _notice(mounted: _Mounted) -> Notice:
    user = f"process {mounted.mount.pid} ({display_path(command_of(mounted.mount.pid))})"
    if not mounted.is_replaced:
        text = f"mounted as a single file for {user}, which will miss other hosts' changes; mount its directory instead"
        return Notice(mounted.path, text, False)
    text = f"replaced here, but {user} has the old one mounted: it misses changes, and its writes are not synced"
    return Notice(mounted.path, f"{text}; restart its container, and mount the directory above instead", True)
