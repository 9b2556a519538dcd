"""Three nodes with real stores and a closed directory, whose secret no commit may show."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from l2sync.base.time_units import MS
from l2sync.modtree import ROOT
from l2sync.node import api
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host

from .real_world import RealDiskWorld

USER, FORMER_OWNER = 12345, 12346
SECRET = b"secret"


def can_read(root: Path, file: Path, user: int) -> bool:
    def allows(path: Path, bit: int) -> bool:
        status = path.lstat()
        return status.st_uid == user or bool(status.st_mode & bit)

    above = (path for path in file.parents if path.is_relative_to(root))
    return allows(file, stat.S_IROTH) and all(allows(path, stat.S_IXOTH) for path in above)


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def write(path: Path, data: bytes, mtime_s: int | None = None) -> None:
    path.write_bytes(data)
    path.chmod(0o644)
    if mtime_s is not None:
        os.utime(path, (mtime_s, mtime_s))


class WatchedWorld(RealDiskWorld):
    """Three nodes with `closed/sub/key`. After each commit, no user may be able to read what is ``hidden`` from him."""

    def __init__(self, base: Path, seed: int = 0) -> None:
        super().__init__(base, 3, Rules(rate=100_000_000), seed)
        for disk in self.disks:
            disk.root.chmod(0o755)
        self.closed = [disk.root / "closed" for disk in self.disks]
        for path, bits in ((self.closed[0], 0o700), (self.closed[0] / "sub", 0o755)):
            path.mkdir()
            path.chmod(bits)
        write(self.closed[0] / "sub/key", SECRET)
        write(self.closed[0] / "page", b"page")
        self.hidden = {USER: SECRET}
        self.observer = self._check
        self.start()
        self.converge()

    def _check(self, host: Host, event: object) -> None:
        root = self.disks[host.number].root
        for file in root.glob("closed/**/*") if isinstance(event, api.Committed) else ():
            for user, secret in self.hidden.items() if file.is_file() else ():
                shown = can_read(root, file, user) and file.read_bytes().startswith(secret)
                assert not shown, f"user {user} can read {file.relative_to(root)} on {host.name}"

    def scan(self, number: int) -> None:
        self.touch(self.hosts[number], ROOT)
        self.run(10 * MS)

    def away(self, *numbers: int) -> None:
        for number in numbers:
            self.kill(self.hosts[number])
        assert self.run(60 * SECOND, self.joined)

    def contents(self) -> set[bytes]:
        return {file.read_bytes() for file in self.closed[2].rglob("*") if file.is_file()}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[WatchedWorld]:
    with closing(WatchedWorld(tmp_path)) as made:
        yield made
