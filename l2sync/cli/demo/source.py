"""The files with which a demonstration begins."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from l2sync.cli.base.exit_codes import Failure

DEFAULT_TREE = Path("/usr/share/doc")
MAX_ENTRIES = 2000
MAX_BYTES = 32 << 20
"""The limits of a sample. With them, the demonstration takes as long on a full desktop as on a server."""


@dataclass(frozen=True, slots=True)
class Source:
    """A directory, or the entries ``names`` of it. ``size``: the bytes of those files."""

    path: Path
    size: int
    names: tuple[str, ...] | None = None

    def __str__(self) -> str:
        return str(self.path) if self.names is None else f"a sample of {self.path}"

    def copy(self, target: Path, owners: bool) -> None:
        """Copy it into a directory, without extended attributes. ``owners``: keep those. Raises Failure."""
        command = ["cp", "-dR", "--preserve=mode,timestamps" + (",ownership" if owners else "")]
        if self.names is None:
            command += ["-T", str(self.path), str(target)]
        elif self.names:
            command += ["-t", str(target), *(str(self.path / name) for name in self.names)]
        else:
            return
        done = subprocess.run(command, capture_output=True, text=True, errors="backslashreplace", check=False)
        if done.returncode != 0:
            raise Failure([f"{self.path} cannot be copied; choose another --tree", *done.stderr.splitlines()[:5]])


def whole(path: Path) -> Source:
    """All of a directory. Raises Failure."""
    try:
        return Source(path, sum(map(_file_size, walk(path))))
    except OSError as error:
        raise Failure(f"{error.filename}: {error.strerror}; choose another --tree") from None


def sample(path: Path) -> Source:
    """Those subdirectories that can be read and fit into the limits. There may be none."""
    names, entries, size = [], 0, 0
    for folder in sorted(path.glob("*")):
        with contextlib.suppress(OSError):
            inside = [] if folder.is_symlink() else list(walk(folder))
            more = sum(map(_file_size, inside))
            fits = entries + 1 + len(inside) <= MAX_ENTRIES and size + more <= MAX_BYTES
            if inside and fits and all(entry.is_symlink() or os.access(entry, os.R_OK) for entry in inside):
                names.append(folder.name)
                entries, size = entries + 1 + len(inside), size + more
    return Source(path, size, tuple(names))


def walk(top: Path) -> Iterator[os.DirEntry[str]]:
    """All entries below a directory, without the agent's own. Raises OSError."""
    with os.scandir(top) as entries:
        for entry in entries:
            if entry.name == ".l2sync":
                continue
            yield entry
            if entry.is_dir(follow_symlinks=False):
                yield from walk(Path(entry.path))


def _file_size(entry: os.DirEntry[str]) -> int:
    return entry.stat(follow_symlinks=False).st_size if entry.is_file(follow_symlinks=False) else 0
