"""One big file beside a stranger's TCP stream."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from benchmarks import stream
from benchmarks.measure import ROUTED, Result, Sizes
from benchmarks.peers import Peer, Unable
from benchmarks.peers.base import wait_for_port
from benchmarks.scenarios.base import Scenario
from benchmarks.scenarios.copies import copy_big, space_of_big
from benchmarks.stage import Bench, Stage
from tests.rig.routed_lab import RoutedLab

_ALONE = 3.0
"""Seconds in which the stream shows what it has by itself."""
_STREAM = 500.0
_LINK = 1000.0
_PORT = 5201
_ALGORITHMS = ("cubic", "bbr")
_FASTER = 10


def _fair(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    conditions = bench.conditions(receivers=1, rate=_LINK)
    with bench.stage(kind, conditions) as stage, _streaming(stage, _STREAM * conditions.rate / _LINK) as seen:
        yield _beside(stage, stage.result("fair"), seen)


def _share(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    """Both senders' ports are faster than the router's port to the receiver, so only its queue fills."""
    conditions = replace(bench.conditions(receivers=1), network=ROUTED)
    if not conditions.rate:
        raise Unable("a bottleneck needs a --rate above 0")
    for algorithm in _ALGORITHMS:
        with bench.stage(kind, conditions) as stage:
            assert isinstance(stage.lab, RoutedLab)
            stage.lab.shape(_FASTER * conditions.rate)
            stage.lab.set_bottleneck(stage.peer.hosts[1], conditions.rate, bench.queue_ms / 1000)
            with _streaming(stage, 0, algorithm) as seen:
                result = _beside(stage, stage.result("share", algorithm), seen)
        own = result.payload * 8 / 1e6 / result.seconds
        result.figures |= {"own_mbit": own, "own_share": own / (own + result.figures["tcp_during_mbit"])}
        yield result


@contextmanager
def _streaming(stage: Stage, rate: float, algorithm: str = "") -> Iterator[Path]:
    """Let a further host send a TCP stream to the receiver meanwhile. Yields the sink's record."""
    third, receiver, seen = stage.lab.add_host(), stage.peer.hosts[1], stage.peer.folder / "stream"
    script = [sys.executable, stream.__file__]
    processes = [receiver.popen([*script, "sink", str(seen), str(_PORT)])]
    try:
        wait_for_port(receiver, _PORT, time.monotonic() + 10.0)
        processes.append(third.popen([*script, "source", str(receiver.address), str(_PORT), str(rate), algorithm]))
        yield seen
    finally:
        _end(processes)


def _beside(stage: Stage, result: Result, seen: Path) -> Result:
    _await_files([seen])
    time.sleep(1.0)  # past its slow start
    begin = time.monotonic()
    time.sleep(_ALONE)
    alone = stream.rate_between(str(seen), begin, time.monotonic())
    if not alone:
        raise Unable("the TCP stream did not flow")
    copy_big(stage, result)
    during = stream.rate_between(str(seen), result.began, result.began + result.seconds)
    result.figures |= {"tcp_alone_mbit": alone, "tcp_during_mbit": during, "tcp_kept": during / alone}
    return result


def _end(processes: list[subprocess.Popen[Any]]) -> None:
    for process in processes:
        process.terminate()
        process.wait()


def _await_files(paths: list[Path]) -> None:
    deadline = time.monotonic() + 10.0
    while not all(path.exists() for path in paths):
        if time.monotonic() > deadline:
            raise Unable(f"{paths[0].name} did not appear")
        time.sleep(0.02)


def _space(sizes: Sizes, receivers: int) -> int:
    return space_of_big(sizes, 1)


FAIR = Scenario("fair", "the big file beside a stranger's TCP stream of half of a shared gigabit", _space, play=_fair)
SHARE = Scenario("share", "the big file and one TCP flow, cubic or bbr, at a router's bottleneck", _space, play=_share)
