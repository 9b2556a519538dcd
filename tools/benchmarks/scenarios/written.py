"""A file that `cp` writes straight into a tree on a disk, so that the tool may see it half-written."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from benchmarks.measure import Result, Sizes
from benchmarks.peers import Peer, Unable
from benchmarks.reserve import is_tmpfs
from benchmarks.scenarios.base import Scenario
from benchmarks.stage import WORKDIR_PREFIX, Bench
from benchmarks.trees import BIG_FILE, make_big

_SEED = 11
_RATE = 1000.0
_DISK = Path("/var/tmp")


def _cp(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    with _on_disk(bench) as moved, moved.stage(kind, bench.conditions(rate=_RATE)) as stage:
        result, prepared = stage.result("cp"), stage.peer.folder / "prepared"
        result.payload = make_big(prepared, bench.sizes.written, _SEED)
        command = ["cp", "--reflink=never", str(prepared / BIG_FILE), str(stage.peer.source)]
        stage.measure(result, lambda: subprocess.run(command, check=True), [BIG_FILE])
    yield result


@contextmanager
def _on_disk(bench: Bench) -> Iterator[Bench]:
    """The same bench, with its working directory on a disk. Raises Unable."""
    if not is_tmpfs(bench.workdir):
        yield bench
    elif is_tmpfs(_DISK):
        raise Unable(f"{_DISK} is in memory; name a --workdir on a disk")
    else:
        with tempfile.TemporaryDirectory(prefix=f"{WORKDIR_PREFIX}{os.getpid()}-", dir=_DISK) as place:
            yield replace(bench, workdir=Path(place))


def _space(sizes: Sizes, receivers: int) -> int:
    return sizes.written * (2 * receivers + 2)


CP = Scenario("cp", "60 MB that cp writes straight into a tree on a disk, at 1 Gbit/s", _space, play=_cp)
