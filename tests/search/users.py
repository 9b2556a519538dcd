"""What users do in a tree. No operation follows a symbolic link, and one that fails leaves what it has done."""

from __future__ import annotations

import os
import shutil
import stat
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

from . import acls
from .disk import IGNORE_FILE, PRIVATE, ancestors
from .host import Host
from .judges import MARK
from .scenario import Operation

Steps = Iterator[None]
"""An operation. Agents can work wherever it yields."""
SIZE = 300
"""The usual size of a file."""
_CHURNED = 16_000
_WRITE = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
_ODD = (
    (os.fsdecode(b"caf\xe9"), None),
    ("-two\nlines \\*?[%s{}\x1b ", None),
    ("e\u0301\u202e\U0001f600", None),
    ("n" * 200, None),
    ("before 1970", -(10**9)),
    ("after 2106", 5 * 10**9),
)
"""Names, each with its modification time (s) if that is what is unusual."""


class User:
    """The operations, each named as in `Operation.do`."""

    def __init__(self, host: Host) -> None:
        self._host, self._root = host, host.disk.root

    def _data(self, size: int = 0) -> bytes:
        serial = next(self._host.world.serials)
        return (b"v%d" % serial + MARK + Random(serial).randbytes(size or SIZE))[: size or SIZE]

    def _place(self, path: str, make: bool = False) -> Path:
        """Raises OSError unless all above the path are directories. ``make``: as `mkdir -p`."""
        for above in map(self._root.joinpath, ancestors(path)):
            if make and not os.path.lexists(above):
                above.mkdir()
            if not _is_directory(above):
                raise NotADirectoryError(above)
        return self._root / path

    def _write(self, place: Path, data: bytes, flags: int = os.O_TRUNC, mode: int = 0o644) -> None:
        fd = os.open(place, _WRITE | flags, mode)
        try:
            if os.write(fd, data) < len(data):
                raise OSError("the disk is full")
        finally:
            os.close(fd)

    def _below(self, path: str, parents_first: bool = True, private: bool = False) -> Iterator[Path]:
        """Walk a tree as coreutils do: a directory is listed when it is reached.

        ``private``: enter `.l2sync`, except beside an agent of 0.2.0, which would pause until a person moves it away.
        """
        place, private = self._place(path), private and not self._host.runs_0_2_0
        if parents_first:
            yield place
        for name in sorted(os.listdir(place)) if _is_directory(place) else ():
            if private or name != PRIVATE:
                yield from self._below(os.path.join(path, name), parents_first, private)
        if not parents_first:
            yield place

    def write(self, op: Operation) -> Steps:
        """Write ``n`` bytes in place."""
        self._write(self._place(op.path, make=True), self._data(op.n))
        yield

    def append(self, op: Operation) -> Steps:
        self._write(self._place(op.path, make=True), self._data(), os.O_APPEND)
        yield

    def save(self, op: Operation) -> Steps:
        """Write ``n`` bytes to a temporary file, and rename it."""
        yield from self._save(op.path, self._data(op.n))

    def _save(self, path: str, data: bytes, mtime_ns: int | None = None) -> Steps:
        temporary = f"{path}-{self._host.name}-{next(self._host.world.serials)}"
        self._write(self._place(temporary, make=True), data)
        if mtime_ns is not None:
            os.utime(self._place(temporary), ns=(mtime_ns, mtime_ns))
        yield
        self._place(temporary).rename(self._place(path))
        yield

    def ignore_file(self, op: Operation) -> Steps:
        """Write the patterns in ``other`` to the ignore file of a directory. Without any, remove that file."""
        place = self._place(os.path.join(op.path, IGNORE_FILE), make=True)
        if op.other:
            self._write(
                place, "".join(f"{line}\n" for line in ("# " + self._data(8).hex(), *op.other.split())).encode()
            )
        else:
            place.unlink()
        yield

    def log(self, op: Operation) -> Steps:
        """Keep a file open, and append to it ``n`` times."""
        fd = os.open(self._place(op.path, make=True), _WRITE | os.O_APPEND, 0o644)
        self._host.open_files.add(fd)
        try:
            with self._host.world.trouble(self._host, "open"):
                for _ in range(max(op.n, 1)):
                    os.write(fd, self._data())
                    yield
        finally:
            self._host.last_open.update(dict.fromkeys(self._host.open_paths(), self._host.world.now))
            self._host.open_files.discard(fd)
            os.close(fd)

    def churn(self, op: Operation) -> Steps:
        """Rewrite a file ``n`` times."""
        for _ in range(op.n):
            self._write(self._place(op.path, make=True), self._data(_CHURNED))
            yield

    def write_through(self, op: Operation) -> Steps:
        """Append to the file that is mounted at the absolute ``path``."""
        self._write(Path(op.path), self._data(), os.O_APPEND)
        yield

    def remove(self, op: Operation) -> Steps:
        """`rm -r`."""
        for place in self._below(op.path, parents_first=False):
            self._place(str(place.relative_to(self._root)))
            place.rmdir() if _is_directory(place) else place.unlink()
            yield

    def rename(self, op: Operation) -> Steps:
        os.lstat(self._place(op.path))
        self._place(op.path).rename(self._place(op.other, make=True))
        yield

    def mkdir(self, op: Operation) -> Steps:
        """With mode ``n``."""
        self._place(op.path, make=True).mkdir(op.n or 0o755)
        yield

    def symlink(self, op: Operation) -> Steps:
        """`ln -sfn`. The target never leads upwards."""
        temporary = self._place(f"{op.path}-link", make=True)
        temporary.symlink_to(op.other)
        try:
            temporary.rename(self._place(op.path))
        except OSError:
            temporary.unlink()
        yield

    def mkfifo(self, op: Operation) -> Steps:
        """`rm -f` and `mkfifo`."""
        place = self._place(op.path, make=True)
        place.unlink(missing_ok=True)
        os.mkfifo(place, 0o644)
        yield

    def hardlink(self, op: Operation) -> Steps:
        if not self._place(op.path).is_symlink():
            os.link(self._place(op.path), self._place(op.other))
        yield

    def chmod(self, op: Operation) -> Steps:
        """To mode ``n``. Files get no execute bits."""
        _chmod(self._place(op.path), op.n)
        yield

    def chown(self, op: Operation) -> Steps:
        """To user and group ``n``; `chgrp` if ``other`` is "group"."""
        _chown(self._place(op.path), op)
        yield

    def setfacl(self, op: Operation) -> Steps:
        """With the option in ``other``, such as "-m u:1001:rX,d:u:1001:rX"."""
        acls.setfacl(self._place(op.path), op.other)
        yield

    def setfacl_all(self, op: Operation) -> Steps:
        """`setfacl -R`."""
        yield from self._each(self._below(op.path, private=True), lambda place: acls.setfacl(place, op.other))

    def chmod_all(self, op: Operation) -> Steps:
        """`chmod -R`."""
        yield from self._each(self._below(op.path, private=True), lambda place: _chmod(place, op.n))

    def chown_all(self, op: Operation) -> Steps:
        """`chown -R`."""
        yield from self._each(self._below(op.path, False, private=True), lambda place: _chown(place, op))

    def _each(self, places: Iterator[Path], change: Callable[[Path], None]) -> Steps:
        for place in places:
            change(place)
            self._host.disk.note_change(place)
            yield

    def unpack(self, op: Operation) -> Steps:
        """Write ``n`` files into a directory."""
        for number in range(op.n):
            self._write(self._place(f"{op.path}/n{number}", make=True), self._data())
            yield

    def odd(self, op: Operation) -> Steps:
        """Write unusual files into a directory. The bits of ``n`` choose them."""
        for bit, (name, mtime_s) in enumerate(_ODD):
            if op.n >> bit & 1:
                self._write(place := self._place(f"{op.path}/{name}", make=True), self._data())
                if mtime_s is not None:
                    os.utime(place, (mtime_s, mtime_s))
                yield

    def deploy(self, op: Operation) -> Steps:
        """Write a file of ``n`` bytes, and switch the link ``other`` to it."""
        yield from self.write(op)
        yield from self.symlink(Operation("symlink", path=op.other, other=op.path))

    def swap(self, op: Operation) -> Steps:
        """Copy a directory, edit a file of the copy, and exchange the two by two renames. ``n``: remove the old one."""
        new, old = f"{op.path}-new", f"{op.path}-old"
        if not _is_directory(self._place(op.path)) or os.path.lexists(self._place(old)):
            return
        for source in list(self._below(op.path)):
            _copy(source, self._place(new + str(source).removeprefix(str(self._root / op.path))))
            yield
        self._write(self._place(f"{new}/f"), self._data())
        yield
        self._place(op.path).rename(self._place(old))
        yield
        self._place(new).rename(self._place(op.path))
        yield
        if op.n:
            yield from self.remove(Operation("remove", path=old))

    def rsync(self, op: Operation) -> Steps:
        """`rsync -a --delete` into a directory, by its system calls. The bits of ``n`` choose what the source has.

        Bit 0: the source's files are an hour old. Of the other bits, each pair says for one file whether it is missing
        in the source, equal, or different.
        """
        self._place(f"{op.path}/f", make=True)
        yield
        names = sorted({*os.listdir(self._place(op.path)), "f", "g"})
        fates = {name: op.n >> (1 + 2 * (number % 4)) & 3 for number, name in enumerate(names)}
        for name in reversed(names):
            if fates[name] == 0 and os.path.lexists(self._place(f"{op.path}/{name}")):
                yield from self.remove(Operation("remove", path=f"{op.path}/{name}"))
        for name in names:
            if fates[name] >= 2 and "." not in name and not _is_directory(self._place(f"{op.path}/{name}")):
                mtime_ns = time.time_ns() - (op.n & 1) * 3600 * 10**9
                yield from self._save(f"{op.path}/{name}", self._data(), mtime_ns)


def _is_directory(place: Path) -> bool:
    return not place.is_symlink() and place.is_dir()


def _chown(place: Path, op: Operation) -> None:
    os.lchown(place, -1 if op.other == "group" else op.n, op.n)


def _chmod(place: Path, mode: int) -> None:
    if not place.is_symlink():
        place.chmod(mode if place.is_dir() else mode & 0o666)


def _copy(source: Path, target: Path) -> None:
    """`cp -a` of one path."""
    status = source.lstat()
    if _is_directory(source):
        target.mkdir(status.st_mode)
        for name in os.listxattr(source):
            os.setxattr(target, name, os.getxattr(source, name))
    elif os.path.lexists(target):
        raise FileExistsError(target)
    elif stat.S_ISFIFO(status.st_mode):
        os.mkfifo(target)
        shutil.copystat(source, target)
    else:
        shutil.copy2(source, target, follow_symlinks=False)
    os.lchown(target, status.st_uid, status.st_gid)
