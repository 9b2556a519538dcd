"""Writes and removes the files of `service install`. Each has a marker and a checksum, so no edit is ever lost."""

from __future__ import annotations

import hashlib
import itertools
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from l2sync.system.replace_file import replace_file

from .environment import Environment
from .host_files import DATA, LAUNCHER, PATTERNS, ROOT_STUB, HostFile, completion_script, host_files, stub_directories

MARKER = "Written by l2sync service install"
BACKUPS = Path("/var/backups/l2sync")
_HEADER = re.compile(rf"\A(#[^ \n].*\n)?\S+ {MARKER}\n(?:\S+ sha256 (\w+)\n)?".encode())
"""Only a line such as `#!/bin/sh` or `#compdef` comes before it."""
_MANUAL_PROGRAM = "/opt/l2sync/bin/l2sync"
"""The target of the link that the manuals of earlier releases made at LAUNCHER."""
_MANUAL_COMPLETION = Path("/etc/bash_completion.d/l2sync")
_RELEASED = frozenset(
    {
        # 0.1.0: l2sync.service and the man pages
        *("170d4b021e478233", "bc5c3b83cc76d316", "baba58530191ccbf"),
        # a build between 0.1.0 and 0.1.1: the same
        *("8cdfea78236701ce", "020bea46aea15339", "d91388b4100f7900"),
        # 0.1.1: the same; the other units; the polkit rule
        *("c92bf479460282f8", "3af68d709071d33d", "2bf0ccb022a85f1b"),
        *("af524d01ede2054d", "73ad9f7f860b6a4d", "cef9e7fd4587e332", "d2e67a6d44948a30", "b858930237fb6a87"),
        "dd24b7c0dcc5393a",
        # a build between 0.1.1 and 0.2.0: l2sync.service, the man pages, l2sync-gate.service
        *("78c579e8bd1f437b", "01c605ae1609a0af", "2e51d2534552acd2", "90b227b012929582"),
    }
)
"""The checksums of the files that the manuals of earlier releases had copied by hand."""


class MarkedFiles:
    """The marked files below a root directory. Methods raise OSError, and yield lines for the user."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root

    def find(self) -> list[Path]:
        """The files that have the marker, by their paths on the host."""
        found = (file for pattern in PATTERNS for file in self._root.glob(pattern[1:]))
        return sorted("/" / file.relative_to(self._root) for file in found if _HEADER.match(_content(file)))

    def install(self, environment: Environment, shared: Path) -> Iterator[str]:
        """Write the files for an environment, and remove those that only another release has."""
        files = list(host_files(environment, shared))
        for file in files:
            place = self._place(file.path)
            if place.is_symlink() and os.readlink(place) == os.devnull:
                yield f"left {file.path} as it is: masked"
            elif not (file.path == LAUNCHER and _is_installers(place, environment)):
                yield from self._write(file)
        for path in sorted(set(self.find()) - {file.path for file in files}):
            yield from self._remove(path)
        for directory in stub_directories(environment):
            _make_directory(self._place(directory))
        manual = self._place(_MANUAL_COMPLETION)
        if _content(manual).strip() == completion_script("bash").encode().strip():
            manual.unlink()
            yield f"removed {_MANUAL_COMPLETION}"

    def remove(self) -> Iterator[str]:
        """Remove all marked files."""
        for path in self.find():
            yield from self._remove(path)
        stubs = [Path(directory) for directory, _, _ in os.walk(self._place(ROOT_STUB), topdown=False)]
        for directory in (*stubs, self._place(DATA)):
            with suppress(OSError):  # it is missing, or holds something else
                directory.rmdir()

    def retire(self, environment: Environment, shared: Path) -> Iterator[str]:
        """Remove the marked files and those that were copied by hand."""
        completion = completion_script("bash")
        for file in (*host_files(environment, shared), HostFile(_MANUAL_COMPLETION, completion, completion)):
            place = self._place(file.path)
            if not os.path.lexists(place) or (place.is_symlink() and os.readlink(place) == os.devnull):
                continue
            if not _is_replaceable(place, file) and not (file.path == LAUNCHER and place.is_symlink()):
                yield self._back_up(file.path)
            place.unlink()
        yield from self.remove()

    def _write(self, file: HostFile) -> Iterator[str]:
        place, content = self._place(file.path), _marked(file)
        if _content(place) == content:
            return
        if os.path.lexists(place) and not _is_replaceable(place, file):
            yield self._back_up(file.path)
        _make_directory(place.parent)
        replace_file(place, content, file.mode)
        yield f"wrote {file.path}"

    def _remove(self, path: Path) -> Iterator[str]:
        if not _is_unedited(_content(self._place(path))):
            yield self._back_up(path)
        self._place(path).unlink()
        yield f"removed {path}"

    def _back_up(self, path: Path) -> str:
        _make_directory(self._place(BACKUPS.parent))
        self._place(BACKUPS).mkdir(mode=0o700, exist_ok=True)
        names = (BACKUPS / f"{path.name}.{number}" for number in itertools.count(1))
        backup = next(name for name in names if not os.path.lexists(self._place(name)))
        shutil.copy2(self._place(path), self._place(backup), follow_symlinks=False)
        return f"{path} was edited: it is saved as {backup}"

    def _place(self, path: Path) -> Path:
        return self._root / path.relative_to("/")


def _marked(file: HostFile) -> bytes:
    first, rest = file.text.split("\n", 1) if re.match(r"#[^ \n]", file.text) else ("", file.text)
    header = f"{file.comment} {MARKER}\n{file.comment} sha256 {_checksum(file.text.encode())}\n"
    return (f"{first}\n{header}{rest}" if first else header + rest).encode()


def _is_unedited(content: bytes) -> bool:
    """Whether a file has the marker, and the checksum of what was written."""
    header = _HEADER.match(content)
    return header is not None and header[2] == _checksum((header[1] or b"") + content[header.end() :]).encode()


def _is_replaceable(place: Path, file: HostFile) -> bool:
    """Whether what is at a file's place holds no work of the administrator."""
    if place.is_symlink():
        return not place.exists() or os.readlink(place) == _MANUAL_PROGRAM
    content = _content(place)
    return _is_unedited(content) or content == file.original.encode() or _checksum(content) in _RELEASED


def _is_installers(launcher: Path, environment: Environment) -> bool:
    """Whether pip, pipx or uv has put this program there, and so will remove it."""
    by_manual = launcher.is_symlink() and os.readlink(launcher) == _MANUAL_PROGRAM
    return launcher.resolve() == environment.program.resolve() and not by_manual


def _content(place: Path) -> bytes:
    """The bytes of a regular file; empty for anything else."""
    return place.read_bytes() if place.is_file() and not place.is_symlink() else b""


def _checksum(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


def _make_directory(directory: Path) -> None:
    """Create a directory and its parents for all users to read, whatever the umask."""
    if not directory.is_dir():
        _make_directory(directory.parent)
        directory.mkdir()
        directory.chmod(0o755)
