"""The staging area: a batch's files are completed here, on the tree's own file system, before they get their names."""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
from binascii import hexlify
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import takewhile
from typing import TypeAlias

from l2sync.modtree import CHUNK_RECORD, SHORTEST_CHUNK, Entry, TreePath
from l2sync.modtree.codec import packed_attributes
from l2sync.modtree.packed_entries import Item, PackedEntries, as_entry
from l2sync.native.batch_loops import hash_each
from l2sync.store.fs import marks, selinux
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import give_open, set_time
from l2sync.store.fs.openat import DIRECTORY, rewound, start_writeback
from l2sync.store.fs.sparse import copy_all, has_holes, write_all
from l2sync.store.fs.transit import HIDDEN
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.journal import Noted
from l2sync.store.private_area import _STAGING, STAGING_AREA
from l2sync.store.root.ballast import with_ballast
from l2sync.store.root.marker import make_private
from l2sync.store.root.root_guard import no_room, pausing
from l2sync.store.staging.aside import bring_aside

from .io_threads import IoThreads
from .pending_io import NewFile, PendingIo
from .staged_directories import StagedDirectories
from .swap import STRAY

FILE_OVERHEAD = 8192
"""Bytes that a file may take besides its content: the rest of its last block, its name, and its inode."""
_OPEN_FILES = 64
MIN_CHUNKS = 16
"""Fewer files are written faster than they are handed to another thread."""
_WRITEBACK = 16 << 20
"""After about so many bytes of a file, their writeback is started. Else its fsync would hold up the tree for long."""
_NO_OWNER = 0xFFFFFFFF
_CREATE = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_WRITE = os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC
_Reserve: TypeAlias = Callable[["StagedBatch", int, Sequence[Entry]], dict[TreePath, str]]


class StagedFile:
    """A file in the staging area. ``left`` is the number of chunks that are still missing."""

    __slots__ = ("_entry", "area", "attributes", "chunks", "inode", "item", "left", "made", "name", "path", "size")

    def __init__(self, item: Item, path: TreePath, size: int, chunks: bytes, name: bytes, left: int, area: int) -> None:
        self.item, self.path, self.size, self.chunks = item, path, size, chunks
        self._entry: Entry | None = None
        self.attributes = packed_attributes(item) if isinstance(item, bytes) else _attributes(item)
        """Mode, user, group and modification time (ns)."""
        self.area = area
        """Descriptor of its directory, which is on the file system of the file's path."""
        self.name = name
        """Relative to ``area``. It has slashes if the file is in one of the `StagedDirectories`; else it is flat."""
        self.left = left
        self.made = False
        self.inode = 0
        """Inode of the complete file. It identifies the file after it got its name."""

    @classmethod
    def of(cls, entry: Entry, name: bytes, left: int, area: int) -> StagedFile:
        return cls(entry, entry.path, entry.size, entry.chunks, name, left, area)

    @property
    def entry(self) -> Entry:
        if self._entry is None:
            self._entry = as_entry(self.item)
        return self._entry


class StagedBatch:
    """The staged files of one batch, in a directory of their own on each file system of the tree that the batch writes
    to.

    A chunk is missing until it is written to all of its places. A file gets its attributes with its last chunk.
    """

    def __init__(
        self, beneath: Beneath, label: str, reserve_space: _Reserve | None = None, threads: IoThreads | None = None
    ) -> None:
        """``reserve_space``: `Reservations.reserve`, for copies. None: a user has asked for them.

        With ``threads``, a small file counts as complete before it is written: call `settle` before you use it.
        """
        self._reserve_space = reserve_space
        self.label = f"{label}.{secrets.token_hex(8)}"
        """Name of the batch's directories and of its journal.

        It is random, so it can't be guessed, and no older batch has it.
        """
        self.beneath = beneath
        self.fd = _area(beneath.home, self.label.encode())
        self.directories = StagedDirectories(self.fd, self.label)
        """Its own, or those of the first part of its unit."""
        self._nested: dict[TreePath, tuple[int, int]] = {}
        """For each mounted file system, by its mount point: its device, and the batch's directory in it."""
        self._left: list[tuple[TreePath, int]] = []
        """Directories of the batch on file systems that are no longer mounted."""
        self.files: dict[TreePath, StagedFile] = {}
        self.by_content: dict[bytes, list[StagedFile]] = {}
        self.targeted: set[bytes] = set()
        """The chunk lists of the entries that commits were asked for, and that met no user's change."""
        self.journaled: dict[TreePath, Noted | bytes] = {}
        self.broken: dict[TreePath, str] = {}
        """Files that could not be written, with the reason. The other files go on."""
        self.ran_out: OSError | None = None
        """The error by which a file was given up for want of space.

        The store then checks whether other files would fit.
        """
        self.received = False
        """Whether any chunk was received from another node. Such chunks are worth keeping."""
        self.reserved: dict[int, tuple[int, int]] = {}
        """By device: the bytes and inodes that are reserved for its files. See `Reservations`."""
        self.has_strays = False
        """Whether `close` had to leave a user's file in the directory. Nothing may remove it before the next start."""
        self.listed = False
        """Whether `expect` was called for all of these files."""
        self._places: dict[int, list[tuple[StagedFile, int]]] = {}
        self.lengths: dict[int, int] = {}
        """Length of each chunk in bytes, by its number."""
        self.numbers: dict[bytes, int] = {}
        """The number of each chunk in the batch, by hash."""
        self._open: OrderedDict[bytes, int] = OrderedDict()
        self.io = PendingIo[tuple[int, StagedFile]](threads)
        """A write's tag is the number of its chunk, and its file."""
        self._count = 0
        self._exchanging = False
        self._is_bare: bool | None = None

    @property
    def stages_directories(self) -> bool:
        """Whether a directory may be filled here. SELinux labels a file by its place; a long tick hides a change."""
        return self.beneath.plain and not self.beneath.long_tick and selinux.policy is None

    def flatten(self, paths: Iterable[TreePath]) -> None:
        """Move those of these files that are in staged directories to their flat names. One that can't is broken."""
        nested = [file for path in paths if (file := self.files.get(path)) is not None and b"/" in file.name]
        if nested:
            self.io.wait()
        for file, flat in zip(nested, staged_names([file.path for file in nested]), strict=True):
            if (fd := self._open.pop(file.name, None)) is not None:
                self._open[flat] = fd
            with contextlib.suppress(OSError):  # it is not written yet, or its commit fails
                os.rename(file.name, flat, src_dir_fd=self.fd, dst_dir_fd=self.fd)
                self.io.completed(self.fd, flat, file.size)
            file.name = flat

    def absorb(self, later: StagedBatch) -> None:
        """Take over the files of a complete batch, in place of those with the same paths. Raises OSError."""
        later.sync()
        for path in later.files.keys() & self.files.keys():
            self.give_up(path, "")
        for path in later.files.keys() & self.broken.keys():
            del self.broken[path]
        for path, file in later.files.items():
            if b"/" not in file.name:
                flat = staged_name(path)
                os.rename(file.name, flat, src_dir_fd=file.area, dst_dir_fd=self.fd)
                file.name = flat
            file.area, self.files[path] = self.fd, file
            self.by_content.setdefault(file.chunks, []).append(file)
        later.files = {}
        self.broken |= later.broken
        self.received |= later.received

    def at(self, path: TreePath) -> int:
        """Descriptor of the batch's directory on the file system of ``path``. Raises OSError."""
        if self.beneath.plain or not (system := self.beneath.system(path)).nested:
            return self.fd
        known = self._nested.get(system.top)
        if known is not None and known[0] == system.device:
            return known[1]
        fd = with_ballast(system, partial(_area, system, self.label.encode()))
        if known is not None:
            self._left.append((system.top, known[1]))
        self._nested[system.top] = system.device, fd
        if self._exchanging:
            marks.set_exchanging(fd, True)
        return fd

    @contextlib.contextmanager
    def exchanging(self) -> Iterator[None]:
        """A block in which staged files are exchanged. After a kill in it, the next start looks for users' files."""
        for file in () if self.complete else self.files.values():
            if file.left and file.made:  # by its time, the next start knows it for the agent's
                with contextlib.suppress(OSError, OverflowError):
                    set_time(self.descriptor(file), file.entry.mtime_ns)
        self._set_exchanging(True)
        try:
            yield
        finally:
            self._set_exchanging(False)

    def _set_exchanging(self, on: bool) -> None:
        self._exchanging = on
        for area in (self.fd, *(fd for _, fd in self._nested.values())):
            marks.set_exchanging(area, on)

    def reserve(self, device: int, size: int, files: int) -> None:
        before = self.reserved.get(device, (0, 0))
        self.reserved[device] = before[0] + size, before[1] + files

    def unwritten(self, device: int) -> tuple[int, int]:
        """The reserved bytes and inodes that the file system doesn't count as used yet, at most. Any thread."""
        size, files = self.reserved.get(device, (0, 0))
        if not size or not self.listed:
            return size, files
        content = sum(self.lengths[number] * len(places) for number, places in self._places.copy().items())
        unmade = sum(not file.made for file in self.files.copy().values())
        queued_bytes, queued_files = self.io.unwritten()
        content, unmade = content + queued_bytes, unmade + queued_files
        return min(size, content + unmade * FILE_OVERHEAD), min(files, unmade)

    def expect(self, entry: Entry, numbers: dict[bytes, int]) -> None:
        """Register a file. ``numbers``: the number in the batch of each chunk, by hash. Raises OSError, KeyError."""
        if (only := entry.only_hash) is not None:
            number = numbers[only]
            file = StagedFile.of(entry, staged_name(entry.path), 1, self.at(entry.path))
            self.lengths[number] = entry.size
            self._places.setdefault(number, []).append((file, 0))
        else:
            file = self._expect_many(entry, numbers)
        self.files[entry.path] = file
        self.by_content.setdefault(entry.chunks, []).append(file)

    def expect_packed(self, files: PackedEntries, numbers: dict[bytes, int]) -> PackedEntries:
        """As `expect` for packed entries. Returns those that it leaves to that: empty ones, and those that may fail."""
        chunk_numbers = [numbers.get(chunks[:-4]) for chunks in files.chunks] if self.beneath.plain else []
        final, area = self.directories.claim(files.paths), self.fd
        flat = iter(staged_names([path for path, name in zip(files.paths, final, strict=True) if name is None]))
        names = [name or next(flat) for name in final]
        rows = zip(files.items, files.paths, files.sizes, files.chunks, names, chunk_numbers, strict=False)
        for item, path, size, chunks, name, number in rows:
            if number is not None:
                file = self.files[path] = StagedFile(item, path, size, chunks, name, 1, area)
                self.lengths[number] = size
                self._places.setdefault(number, []).append((file, 0))
                self.by_content.setdefault(chunks, []).append(file)
        return files.select([number is None for number in chunk_numbers])

    def _expect_many(self, entry: Entry, numbers: dict[bytes, int]) -> StagedFile:
        chunks = entry.chunk_list()
        places = [numbers[chunk.hash] for chunk in chunks]
        file = StagedFile.of(entry, staged_name(entry.path), len(chunks), self.at(entry.path))
        offset = 0
        for number, chunk in zip(places, chunks, strict=True):
            self.lengths[number] = chunk.length
            self._places.setdefault(number, []).append((file, offset))
            offset += chunk.length
        return file

    def fresh_name(self) -> bytes:
        """An unused name in the batch's directories."""
        self._count += 1
        return b"%x" % self._count

    @property
    def complete(self) -> bool:
        """Whether no chunk is missing."""
        return not self._places

    @property
    def missing(self) -> list[int]:
        """Numbers of the missing chunks."""
        return sorted(self._places)

    @property
    def parts(self) -> list[int]:
        """The missing chunks that are tested for zeros: all but the only chunk of a small file (decision 43)."""
        return [
            number
            for number, places in self._places.items()
            if self.lengths[number] >= SHORTEST_CHUNK
            or (places[0][0].left > 1 if len(places) == 1 else any(file.left > 1 for file, _ in places))
        ]

    def awaits(self, number: int) -> bool:
        """Whether this chunk is missing."""
        return number in self._places

    def write(self, number: int, data: bytes | memoryview | None) -> None:
        """Write a chunk (None: one of zeros) to all of its places.

        A chunk that isn't missing is ignored. Raises OSError.
        """
        if (places := self._places.get(number)) is None:
            return
        while places:  # one by one, so that a chunk that met a full disk can be written again
            file, offset = places[-1]
            count = 1 if data is not None else _of_one_file(places)
            try:
                self._write_at(file, offset, data, count)
            except OSError as error:
                self.absorb_error(error, file)
                if number not in self._places:
                    return
                continue
            del places[-count:]
        del self._places[number]

    def write_many(self, chunks: Sequence[tuple[int, bytes | memoryview]]) -> None:
        """As `write` for each chunk. Those that are whole files with plain attributes are written in one go."""
        self._write_small_files(chunks)
        for number, data in chunks:
            if number in self._places:
                self.write(number, data)
        self.settle(block=False)

    def settle(self, block: bool = True) -> None:
        """Take the results of the writes of small files. ``block``: wait for all. Raises OSError.

        The chunk of a file that has failed is missing again: `write` meets the same error, and handles it.
        """
        failed = dict[int, bytes | memoryview]()
        for (number, file), written in self.io.take_written(block):
            if isinstance(written, int):
                file.inode = written
            else:
                file.made, file.left, failed[number] = False, 1, written
                self._places.setdefault(number, []).append((file, 0))
        for number, data in failed.items():
            self.write(number, data)

    def _write_small_files(self, chunks: Sequence[tuple[int, bytes | memoryview]]) -> None:
        whole, arguments = list[tuple[int, StagedFile]](), list[NewFile]()
        for number, data in dict(chunks).items():
            for file, _ in self._places.get(number, ()):
                is_whole = file.left == 1 and not file.made and file.area == self.fd and file.size == len(data)
                if is_whole and (isinstance(file.item, bytes) or _is_plain(file.item)):
                    whole.append((number, file))
                    arguments.append((file.name, *file.attributes, data))
        try:
            if not whole or not self._makes_bare_files():
                return
        except OSError:
            return
        self.io.write(self.fd, arguments, whole, at_once=len(whole) < MIN_CHUNKS)
        for number, file in whole:
            file.made, file.left = True, 0
            if len(places := self._places[number]) == 1:
                del self._places[number]
            else:
                places.remove((file, 0))

    def only_place(self, number: int) -> tuple[StagedFile, int] | None:
        """The file and the offset of a missing chunk; None if it has several places."""
        places = self._places.get(number, ())
        return places[0] if len(places) == 1 else None

    def filled(self, file: StagedFile, fd: int, numbers: list[int]) -> None:
        """Note that these chunks were written to the descriptor that `descriptor` gave. Each has one place only."""
        for number in numbers:
            del self._places[number]
        self._filled(file, fd, len(numbers))

    def give_up(self, path: TreePath, reason: str) -> None:
        """Give up a file: its chunks are no longer missing, and its space is freed."""
        file = self.files.pop(path)
        self.broken[path] = reason
        with contextlib.suppress(KeyError, ValueError):  # an empty file may not be listed
            self.by_content[file.chunks].remove(file)
        for number, places in list(self._places.items()):
            places[:] = [place for place in places if place[0] is not file]
            if not places:
                del self._places[number]
        if (fd := self._open.pop(file.name, None)) is not None:
            os.close(fd)
        with contextlib.suppress(OSError):
            os.unlink(file.name, dir_fd=file.area)

    def make_empty(self, entry: Entry) -> StagedFile:
        """Stage a file without content. Raises OSError."""
        file = StagedFile.of(entry, self.fresh_name(), 1, self.at(entry.path))
        self._write_whole(file, b"")
        self.files[entry.path] = file
        return file

    def copy_open(self, entry: Entry, source: int, size: int) -> StagedFile:
        """Stage a copy of an open file, which shares its blocks if the file system can. Raises OSError, EOFError."""
        file = StagedFile.of(entry, self.fresh_name(), 0, self.at(entry.path))
        if self._reserve_space is not None and (refused := self._reserve_space(self, file.area, [entry])):
            raise OSError(errno.EFBIG, refused[entry.path])  # ENOSPC would make the tree count as full
        with opened(os.open(file.name, _CREATE, 0o600, dir_fd=file.area)) as fd:
            copy_all(source, fd, size)
            give_open(entry, fd, self.beneath.system(entry.path).xattrs)
            file.inode = os.fstat(fd).st_ino
        file.made = True
        self.io.completed(file.area, file.name, file.size)
        return file

    def sync(self) -> None:
        """Make the files durable that were completed since the last call. Raises OSError."""
        self.settle()
        self.io.sync()

    def close(self, keep: bool = False) -> None:
        """Close the batch, and remove its files. ``keep``: leave the files on disk for another batch."""
        self.io.wait()
        self.flatten(self.files if keep else ())
        while self._open:
            os.close(self._open.popitem()[1])
        if self.directories.area == self.fd:
            self.directories.remove()
        self.has_strays = not _clear(self.fd, self.label, self.beneath.home, keep)
        os.close(self.fd)
        systems = {system.top: system for system in self.beneath.systems}
        for top, fd in (*self._left, *((top, fd) for top, (_, fd) in self._nested.items())):
            _clear(fd, self.label, systems.get(top), False)  # only files on the root's file system can be kept
            os.close(fd)

    def absorb_error(self, error: OSError, file: StagedFile) -> None:
        """Give up the file that met an error. If the disk is full, give up the largest unfinished one instead.

        Raises the error again if it concerns the whole tree.
        """
        if file.area != self.fd:
            tops = [os.fsdecode(top) for top, (_, fd) in self._nested.items() if fd == file.area]
            self.give_up(file.entry.path, f"{error.strerror or error} (on what is mounted at {', '.join(tops)})")
            return
        begun = [one for one in self.files.values() if one.left and one.made]
        whole = pausing(error, self.fd)
        if whole and not (no_room(error) and begun):
            raise error
        if no_room(error):
            self.ran_out = error
        if whole:
            file = max(begun, key=lambda one: one.entry.size)
        self.give_up(file.entry.path, "no space left for it" if no_room(error) else error.strerror or str(error))

    def _write_at(self, file: StagedFile, offset: int, data: bytes | memoryview | None, count: int) -> None:
        """Write a chunk at an offset.

        ``count``: how many places in the file are done by this, several for a chunk of zeros.
        """
        if file.left == 1 and not file.made:
            self._write_whole(file, data)
            return
        fd = self.descriptor(file)
        if data is not None:
            write_all(fd, data, offset)
        self._filled(file, fd, count)

    def _filled(self, file: StagedFile, fd: int, count: int = 1) -> None:
        """Count chunks of a file as written. The last one completes the file."""
        if file.left == count:
            self._finish(file, fd)
        elif file.entry.size > 2 * _WRITEBACK:
            every = max(1, len(file.entry.chunks) // CHUNK_RECORD * _WRITEBACK // file.entry.size)
            if file.left // every != (file.left - count) // every:
                start_writeback(fd)
        file.left -= count

    def _write_whole(self, file: StagedFile, data: bytes | memoryview | None) -> None:
        entry = file.entry
        fd = os.open(file.name, _CREATE, entry.mode & 0o777 | 0o600, dir_fd=file.area)
        try:
            if data is None or has_holes(data):
                os.ftruncate(fd, entry.size)
            if data is not None:
                write_all(fd, data, 0)
            give_open(entry, fd, self.beneath.system(entry.path).xattrs)
            file.inode = os.fstat(fd).st_ino
        except OSError:
            os.unlink(file.name, dir_fd=file.area)
            raise
        finally:
            os.close(fd)
        file.made = True
        file.left = 0
        self.io.completed(file.area, file.name, file.size)

    def _makes_bare_files(self) -> bool:
        """Whether a new file in the batch's directory gets no extended attribute by default. Raises OSError."""
        if self._is_bare is None:
            with opened(os.open(name := self.fresh_name(), _CREATE, 0o777, dir_fd=self.fd)) as fd:
                try:
                    self._is_bare = not self.beneath.home.xattrs.read(fd)
                finally:
                    os.unlink(name, dir_fd=self.fd)
        return self._is_bare

    def descriptor(self, file: StagedFile) -> int:
        """Descriptor of an unfinished file, for reading and writing. Raises OSError."""
        if (fd := self._open.get(file.name)) is not None:
            self._open.move_to_end(file.name)
            return fd
        if len(self._open) >= _OPEN_FILES:
            os.close(self._open.popitem(last=False)[1])
        fd = os.open(file.name, _WRITE if file.made else _CREATE, 0o600, dir_fd=file.area)
        if not file.made:
            file.made = True
            try:
                os.ftruncate(fd, file.entry.size)
            except OSError:
                os.close(fd)
                raise
        self._open[file.name] = fd
        return fd

    def _finish(self, file: StagedFile, fd: int) -> None:
        give_open(file.entry, fd, self.beneath.system(file.entry.path).xattrs)
        file.inode = os.fstat(fd).st_ino
        os.close(self._open.pop(file.name))
        self.io.completed(file.area, file.name, file.size)


def _attributes(entry: Entry) -> tuple[int, int, int, int]:
    return entry.mode, entry.uid, entry.gid, entry.mtime_ns


def _is_plain(entry: Entry) -> bool:
    """Whether a file has only attributes that `write_files` can set."""
    owned = entry.uid < _NO_OWNER and entry.gid < _NO_OWNER
    return not entry.xattrs and entry.mode <= 0o777 and owned and 0 <= entry.mtime_ns < 1 << 63


def _of_one_file(places: list[tuple[StagedFile, int]]) -> int:
    """How many of the last places are in the same file."""
    last = places[-1][0]
    return sum(1 for _ in takewhile(lambda place: place[0] is last, reversed(places)))


def staged_name(path: TreePath) -> bytes:
    """Name of the staged file of a path.

    It follows from the path, so the journal identifies the files after a crash.
    """
    return staged_names([path])[0]


def staged_names(paths: Sequence[TreePath]) -> list[bytes]:
    """The `staged_name` of each path."""
    return [hexlify(digest[:16]) for digest in hash_each(paths)]


def _area(system: System, label: bytes) -> int:
    """Make a directory for a batch, and open it. Raises FileExistsError if the name is taken, OSError."""
    make_private(system)
    try:
        area = system.open(STAGING_AREA, DIRECTORY)
    except FileNotFoundError:
        os.mkdir(_STAGING, 0o700, dir_fd=system.private)
        area = system.open(STAGING_AREA, DIRECTORY)
    with opened(area):
        os.mkdir(label, 0o700, dir_fd=area)
        return os.open(label, DIRECTORY, dir_fd=area)


def _clear(fd: int, label: str, system: System | None, keep: bool) -> bool:
    """Bring users' files out of a batch's directory, and unless ``keep``, remove it, also if the one above was moved.

    Returns False after an error. ``system``: its file system; None if that is no longer mounted.
    """
    try:
        has_unnamed_stray = marks.holds_stray(fd)
        left = set(map(os.fsencode, os.listdir(rewound(fd))))
    except OSError:
        return False
    for child in list(left):
        with contextlib.suppress(OSError):
            if has_unnamed_stray or child.startswith(STRAY) or not _drop(child, fd, keep):
                if system is None:
                    continue
                bring_aside(system, fd, child, child)
            left.remove(child)
    if left:
        return False
    if not keep:
        with contextlib.suppress(OSError), opened(os.open(b"..", DIRECTORY, dir_fd=fd)) as area:
            marks.forget(fd)
            os.rmdir(label, dir_fd=area)
    return True


def _drop(child: bytes, fd: int, keep: bool) -> bool:
    """Remove something staged; with ``keep``, only a directory. Returns False for a directory with a user's files."""
    try:
        if not keep:
            with contextlib.suppress(IsADirectoryError):
                os.unlink(child, dir_fd=fd)
                return True
        if not child.startswith(HIDDEN):
            os.rmdir(child, dir_fd=fd)
    except OSError as error:
        if error.errno in (errno.ENOTEMPTY, errno.EEXIST):
            return False
        if error.errno != errno.ENOTDIR:
            raise
    return True
