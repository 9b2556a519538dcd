"""`l2sync conflicts --diff`: the differences between a file and its conflict copies.

The command reads the files with its caller's rights. So whoever may use the control socket sees nothing that he could
not read anyway.
"""

from __future__ import annotations

import errno
import os
import stat
import subprocess
import sys
import zlib
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import full_path, name_of, printable, say_exactly
from l2sync.schema.named import Named
from l2sync.schema.requests import ConflictCopy
from l2sync.schema.wording import date_time
from l2sync.system.file_attributes import file_attributes

_MAX_VALUE = 60
"""The most bytes of an extended attribute's value that are shown."""


@dataclass(frozen=True, slots=True)
class _Version:
    """One side of a comparison. ``content``: an open regular file, or /dev/null. ``attributes``: texts by name."""

    label: str
    content: int
    attributes: dict[str, str]


def copies_at(where: Named, copies: Iterable[ConflictCopy]) -> list[ConflictCopy]:
    """The copies that an argument means: one copy, or those of a file, of a directory or of a tree."""
    return [copy for copy in copies if _means(where, copy)]


def _means(where: Named, copy: ConflictCopy) -> bool:
    beside = os.path.join(os.path.dirname(copy.of), os.path.basename(copy.path))
    roots = {os.path.normpath(copy.root), os.path.realpath(copy.root)}
    wanted = {where.path, where.real}
    tree, _, inside = where.word.partition(b":")
    if not where.there and tree == copy.tree.encode():
        wanted = {os.path.normpath(full_path(copy.root, inside.strip(b"/")))}
    places = (full_path(root, path) + b"/" for root in roots for path in (copy.of, copy.path, beside))
    return any(place.startswith(one.rstrip(b"/") + b"/") for place in places for one in wanted)


def say_difference(copy: ConflictCopy) -> None:
    """Print what would change if the copy replaced its file: attributes, then a unified diff. Raises Failure."""
    with (
        _opened_version(copy.root, copy.of, copy.of_author) as current,
        _opened_version(copy.root, copy.path, copy.author) as lost,
    ):
        _say_line(
            f"conflict {name_of(full_path(copy.root, copy.of))}: current version, copy of {printable(copy.author)}"
        )
        names = {**current.attributes, **lost.attributes}
        if not (current.attributes and lost.attributes):
            names = {name: "" for name in names if name in ("type", "target")}
        for name in names:
            old, new = (one.attributes.get(name, "none") for one in (current, lost))
            if old != new:
                _say_line(f"{name}: {old} -> {new}")
        if not _say_content(current, lost) and current.attributes.get("type") == lost.attributes.get("type") == "file":
            _say_line("the content is the same")


def _say_line(text: str) -> None:
    line = text.encode(errors="backslashreplace")
    say_exactly(line if sys.stdout.isatty() else line + b"\n")


def _say_content(old: _Version, new: _Version) -> bool:
    """Print a unified diff, by diff(1), which also copes with large and binary files. Returns whether they differ."""
    files = (old.content, new.content)
    command = ["diff", "-u", f"--label={old.label}", f"--label={new.label}", *(f"/proc/self/fd/{fd}" for fd in files)]
    try:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, pass_fds=files)
    except OSError as error:
        raise Failure(f"the program diff cannot be run: {error.strerror}; install diffutils") from None
    with process:
        assert process.stdout is not None
        on_terminal = sys.stdout.isatty()
        for line in process.stdout:
            say_exactly(line.removesuffix(b"\n").expandtabs() if on_terminal else line)
    if process.returncode not in (0, 1):
        raise Failure(f"diff could not compare the files (exit status {process.returncode})")
    return process.returncode == 1


@contextmanager
def _opened_version(root: str, path: bytes, author: str) -> Iterator[_Version]:
    """Open one version; a missing one is empty. Raises Failure.

    Users can change the tree meanwhile, so no symbolic link is followed, and only a regular file is read.
    """
    shown = name_of(full_path(root, path))
    with ExitStack() as stack:

        def open_fd(name: str | bytes, flags: int, directory: int | None = None) -> int:
            fd = os.open(name, flags, dir_fd=directory)
            stack.callback(os.close, fd)
            return fd

        version = _Version("/dev/null", open_fd(os.devnull, os.O_RDONLY), {})
        try:
            fd = open_fd(root, os.O_PATH | os.O_DIRECTORY)
            for name in path.split(b"/"):
                fd = open_fd(name, os.O_PATH | os.O_NOFOLLOW, fd)
            status, content = os.fstat(fd), version.content
            if stat.S_ISREG(status.st_mode):
                content = open_fd(f"/proc/self/fd/{fd}", os.O_RDONLY)
            label = f"{shown}\t{date_time(status.st_mtime_ns)} by {printable(author) or 'an unknown node'}"
            version = _Version(label, content, _attributes(fd, status))
        except OSError as error:
            if error.errno != errno.ENOENT:
                advice = "; run this command as root" if isinstance(error, PermissionError) else ""
                raise Failure(f"{shown} cannot be read: {error.strerror}{advice}") from None
        yield version


def _attributes(fd: int, status: os.stat_result) -> dict[str, str]:
    """Type, link target, mode, owner and extended attributes of a file that is open with O_PATH. Raises OSError."""
    found = file_attributes(status, name_of(os.readlink(b"", dir_fd=fd)) if stat.S_ISLNK(status.st_mode) else "")
    place = f"/proc/self/fd/{fd}"
    try:
        keys = sorted(os.listxattr(place))
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        keys = []
    for key in keys:
        found[f"attribute {name_of(os.fsencode(key))}"] = _value(os.getxattr(place, key))
    return found


def _value(value: bytes) -> str:
    """An attribute's value as text. A long one is cut, and gets a checksum, so that different values look different."""
    text = repr(value[:_MAX_VALUE])[1:]
    return text if len(value) <= _MAX_VALUE else f"{text}... ({len(value)} bytes, CRC {zlib.crc32(value):08x})"
