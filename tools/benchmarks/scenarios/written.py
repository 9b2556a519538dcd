"""A file that `cp` writes straight into a tree on a disk, so that the tool may see it half-written."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

from benchmarks.measure import Result, Sizes
from benchmarks.peers import Peer
from benchmarks.scenarios.base import Scenario
from benchmarks.stage import Bench
from benchmarks.trees import BIG_FILE, make_big

_SEED = 11
_RATE = 1000.0


def _cp(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    with bench.on_disk().stage(kind, bench.conditions(rate=_RATE)) as stage:
        result, prepared = stage.result("cp"), stage.peer.folder / "prepared"
        result.payload = make_big(prepared, bench.sizes.written, _SEED)
        command = ["cp", "--reflink=never", str(prepared / BIG_FILE), str(stage.peer.source)]
        stage.measure(result, lambda: subprocess.run(command, check=True), [BIG_FILE])
    yield result


def _space(sizes: Sizes, receivers: int) -> int:
    return sizes.written * (2 * receivers + 2)


CP = Scenario("cp", "60 MB that cp writes straight into a tree on a disk, at 1 Gbit/s", _space, play=_cp)
