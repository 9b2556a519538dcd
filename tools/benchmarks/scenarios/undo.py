"""A deployment that changes 10,000 source files, and its undoing on the host that made it, which keeps no version."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from benchmarks.measure import Result
from benchmarks.peers import L2sync, Peer, Unable
from benchmarks.scenarios.base import Scenario
from benchmarks.scenarios.source import RATE, as_after_init, unpacked
from benchmarks.stage import Bench, Stage

_DEPLOYERS = {"cp": ("cp", "-a"), "rsync": ("rsync", "-a")}
"""One overwrites each file, the other renames a new one over it."""


def _release(files: Sequence[Path], target: Path, ending: bytes) -> Path:
    source = unpacked()
    for file in files:
        (copy := target / file.relative_to(source)).parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(file.read_bytes() + ending)
    return target


def _timed(stage: Stage, label: str, command: Sequence[str], environment: Mapping[str, str] | None = None) -> Result:
    """From the start of a command until all hosts' disks have its result. Raises Unable."""
    result, began = stage.result("undo", label), 0.0

    def run() -> None:
        nonlocal began
        began = time.monotonic()
        if (done := subprocess.run(command, env=environment, capture_output=True, text=True, check=False)).returncode:
            raise Unable(f"{label}: {done.stderr[-500:]}")

    stage.measure(result, run, paths=[], durable=True)
    result.seconds += result.began - began
    return result


def _undo_of_last(peer: L2sync) -> list[str]:
    """The command that undoes the last deployment. Raises Unable."""
    undo = [*peer.build.command, "undo", "--socket", str(peer.socket(0))]
    listed = subprocess.run([*undo, "--json"], env=peer.build.environment, capture_output=True, check=False)
    if listed.returncode:
        raise Unable("this build has no l2sync undo")
    return [*undo, json.loads(listed.stdout.splitlines()[-1])["id"], "--yes"]


def _play(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    files = sorted(path for path in unpacked().rglob("*.[ch]") if not path.is_symlink())[: bench.sizes.files]
    with bench.on_disk().stage(kind, bench.conditions(rate=RATE), before=as_after_init) as stage:
        peer = stage.peer
        assert isinstance(peer, L2sync), "no other peer has this scenario"
        good, site = _release(files, peer.folder / "good", b""), peer.source / "site"
        shutil.copytree(good, site)
        peer.flush(bench.timeout)
        for name, deployer in _DEPLOYERS.items():
            bad = _release(files, peer.folder / name, f"/* {name} */\n".encode())
            ask = [*peer.build.command, "flush", "--socket", str(peer.socket(0))]
            subprocess.run(ask, env=peer.build.environment, capture_output=True, check=True)  # it ends a deployment
            deployed = _timed(stage, f"deploy by {name}", [*deployer, f"{bad}/.", str(site)])
            undone = _timed(stage, f"undo of {name}", _undo_of_last(peer), peer.build.environment)
            diff = subprocess.run(["diff", "-rq", good, site], capture_output=True, text=True, check=False)
            undone.differences += diff.stdout.splitlines()
            deployed.payload = undone.payload = sum(file.stat().st_size for file in files)
            undone.figures["times_the_deployment"] = undone.seconds / deployed.seconds
            yield from (deployed, undone)


UNDO = Scenario("undo", "10,000 files of that source are changed, then undone, at 1 Gbit/s", lambda *_: 0, play=_play)
