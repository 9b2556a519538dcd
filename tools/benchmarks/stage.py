"""Where a scenario takes place: a lab, one peer on it, and the instruments."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from benchmarks.measure import ETHERNET, Conditions, Result, Sizes
from benchmarks.meters import sampling
from benchmarks.networks import open_lab
from benchmarks.peers import L2sync, Peer
from benchmarks.peers.base import SENDER, Unable
from benchmarks.reserve import Reserve, is_tmpfs
from benchmarks.trees import Mark, difference, marks
from l2sync.cli.demo.lab import Host, Lab

WORKDIR_PREFIX = "l2sync-bench-"
_DISK = Path("/var/tmp")
_START_PATIENCE = 60.0
_SAMPLING_S = 0.25
"""Seconds between samples of the memory of processes that end with a transfer. Each sample takes CPU time from it."""
_LIVE_SAMPLING_S = 2.0
"""The same for tools that run all the time, whose peaks the kernel still knows afterwards."""
_RESOLUTION_S = 0.001
_TIDYING = 15.0
"""Seconds that a tool which runs all the time may take after the last file, for times of folders and the like."""


@dataclass(slots=True)
class Bench:
    """What was asked for, and where trees are made. Options left at None are each scenario's own."""

    sizes: Sizes
    workdir: Path
    receivers: int = 8
    rate: float | None = None
    mtu: int = 1500
    loss: float = 0.0
    network: str = ETHERNET
    rtt_ms: float = 0.0
    offloads: bool = True
    queue_ms: float = 20.0
    timeout: float = 600.0
    keep: bool = False
    counts: tuple[int, ...] = (1, 2, 4, 8, 16)
    losses: tuple[float, ...] = (0.0, 0.05)
    report: Callable[[Result], None] = field(default=lambda result: None)
    step: str = "starting"
    """What is being done now: told where the whole is ended from outside."""

    @contextmanager
    def during(self, step: str) -> Iterator[None]:
        """Name what is done in the block."""
        before, self.step = self.step, step
        try:
            yield
        except Exception:
            self.step = before
            raise
        self.step = before

    @property
    def disk_workdir(self) -> Path:
        """Where trees are made that must be on a disk. It is removed only at the end: see `_retire`."""
        return _DISK / self.workdir.name if is_tmpfs(self.workdir) else self.workdir

    def on_disk(self) -> Bench:
        """The same bench, with its working directory on a disk. Raises Unable."""
        if is_tmpfs(self.disk_workdir):
            raise Unable(f"{_DISK} is in memory; name a --workdir on a disk")
        self.disk_workdir.mkdir(mode=0o700, exist_ok=True)
        return replace(self, workdir=self.disk_workdir)

    def conditions(self, receivers: int | None = None, rate: float = 100.0, loss: float | None = None) -> Conditions:
        """What was asked for, and where nothing was, the scenario's own."""
        return Conditions(
            receivers or self.receivers,
            rate if self.rate is None else self.rate,
            self.mtu,
            self.loss if loss is None else loss,
            self.network,
            self.rtt_ms,
            self.offloads,
        )

    @contextmanager
    def stage(
        self,
        kind: type[Peer],
        conditions: Conditions,
        *,
        eager: bool = False,
        before: Callable[[Peer], object] | None = None,
        patience: float = _START_PATIENCE,
    ) -> Iterator[Stage]:
        """A lab with the peer running on fresh trees; `before` may fill them first. All of it ends with the block."""
        if issubclass(kind, L2sync):
            kind = type(kind.__name__, (kind,), {"network": conditions.network})
        with self.place(kind) as place, open_lab(conditions) as lab:
            peer = kind(lab, place, eager)
            try:
                if before is not None:
                    before(peer)
                if conditions.loss:
                    lab.lose(conditions.loss)
                peer.start(time.monotonic() + patience)
                yield Stage(self, peer, lab, conditions)
            finally:
                peer.stop()

    @contextmanager
    def place(self, kind: type[Peer]) -> Iterator[Path]:
        """A new directory for a peer's trees and logs. It is cleared away after the block."""
        place = Path(tempfile.mkdtemp(prefix=f"{kind.name}-", dir=self.workdir))
        try:
            yield place
        finally:
            if not self.keep:
                _retire(place, self.workdir / "old")


@dataclass(slots=True)
class Stage:
    """One peer on one lab."""

    bench: Bench
    peer: Peer
    lab: Lab
    conditions: Conditions
    filled: str = ""
    broken: str = ""
    reserve: Reserve | None = None

    @property
    def sizes(self) -> Sizes:
        return self.bench.sizes

    def result(self, scenario: str, label: str = "") -> Result:
        """An empty result of this peer under these conditions."""
        leniency = self.peer.strictness.note
        return Result(scenario, self.peer.name, label=label, conditions=self.conditions, leniency=leniency)

    def measure(
        self,
        result: Result,
        change: Callable[[], object],
        paths: list[str] | None = None,
        prepared: Path | None = None,
        arrivals: dict[int, float] | None = None,
        durable: bool = False,
    ) -> None:
        """Change the source, and take the time from then until all have it.

        paths: what the change touches; it may fill them. prepared: a folder whose content the change moves in; it is
        looked at beforehand, since that takes time. arrivals: gets the seconds that each receiver took by itself.
        durable: the time ends when the receivers' disks have it, as `l2sync flush` or `sync` tells.
        """
        peer, deadline = self.peer, time.monotonic() + self.bench.timeout
        wanted = marks(prepared, None, peer.strictness) if prepared is not None else []
        peer.prepare()
        if durable:
            os.sync()
        ended = {id(metered) for metered in peer.metered if metered.poll() is not None}
        for metered in peer.metered:
            metered.forget_peak()
        cpu = {id(metered): metered.cpu() for metered in peer.metered}
        wire = self.traffic()
        if self.reserve is not None:
            self.reserve.free()
        change()
        begin = result.began = time.monotonic()
        wanted = wanted or marks(peer.source, paths, peer.strictness)
        pause = _LIVE_SAMPLING_S if peer.live else _SAMPLING_S
        with sampling(peer.metered, pause), _arriving(peer, wanted, begin, deadline, arrivals):
            with self.bench.during(f"waiting for {result.title}"):
                (peer.transfer_durably if durable else peer.transfer)(wanted, deadline)
            result.seconds = max(_RESOLUTION_S, (time.monotonic() if durable else peer.completed()) - begin)
        result.sender_bytes, result.segment_bytes = self.sent_since(wire)
        if isinstance(peer, L2sync) and not durable:
            with self.bench.during(f"waiting for the agent's word on {result.title}"):
                peer.flush(deadline - time.monotonic())
            result.figures["flushed_after"] = time.monotonic() - begin
        for metered in peer.metered:
            metered.sample()
        peer.conclude()
        self._bill(result, cpu, ended)
        if self.reserve is not None:
            with self.bench.during("filling memory"):
                self.reserve.hold()
        self.judge(result)

    def traffic(self) -> list[int]:
        """Bytes that each of the peer's hosts has sent. Only a shaper counts the headers of offloaded segments."""
        if self.lab.rate:
            return [host.shaped_bytes() for host in self.peer.hosts]
        return [port.sent for port in self.lab.traffic()[: len(self.peer.hosts)]]

    def sent_since(self, before: list[int]) -> tuple[int, int]:
        """Bytes sent since then: by the sender, and by all."""
        sent = [now - then for now, then in zip(self.traffic(), before, strict=True)]
        return sent[0], sum(sent)

    def touch_memory(self, size: int) -> None:
        """Have the pages at hand that so many bytes at each receiver will take, where trees lie in memory."""
        with self.bench.during("filling memory"):
            Reserve(self.bench.workdir, size * self.conditions.receivers).touch()

    @contextmanager
    def reserving(self, size: int) -> Iterator[None]:
        """Between measured changes hold as much memory as each will take, where trees lie in memory."""
        reserve = self.reserve = Reserve(self.bench.workdir, size)
        try:
            with self.bench.during("filling memory"):
                reserve.hold()
            yield
        finally:
            reserve.free()
            self.reserve = None

    def judge(self, result: Result) -> None:
        """Compare all trees with the source, as strictly as the peer claims."""
        with self.bench.during(f"comparing the trees with the source after {result.title}"):
            result.differences += compare_trees(self.peer)

    @contextmanager
    def unshaped(self) -> Iterator[None]:
        """Lift the limits of all ports meanwhile, for what is not measured."""
        self.lab.shape(0)
        try:
            yield
        finally:
            self.lab.shape(self.conditions.rate)

    def slow_down(self, host: Host, rate: float) -> None:
        """Shape one host's port to `rate` Mbit/s, both ways."""
        bucket = max(16_384, 2 * self.conditions.mtu)
        shape = f"tbf rate {round(rate * 1e6)}bit burst {bucket} limit {1 << 20}".split()
        for namespace, interface in ((host.namespace, host.interface), (self.lab.bridge, host.port)):
            command = ["tc", "-n", namespace, "qdisc", "replace", "dev", interface, "root", *shape]
            subprocess.run(command, check=True, capture_output=True)

    def _bill(self, result: Result, before: dict[int, float], ended: set[int]) -> None:
        active = [metered for metered in self.peer.metered if id(metered) not in ended]
        spent = {id(metered): metered.cpu() - before.get(id(metered), 0.0) for metered in active}
        others = [spent[id(metered)] for metered in active if metered.role != SENDER]
        result.cpu = sum(spent.values())
        result.cpu_sender = result.cpu - sum(others)
        result.cpu_worst_receiver = max(others, default=0.0)
        result.peak = max((metered.peak() for metered in active), default=0)


def compare_trees(peer: Peer) -> list[str]:
    """The differences between the source and the receivers' trees. A tool that runs all the time may tidy up first."""
    deadline = time.monotonic() + _TIDYING

    def compare(tree: Path) -> list[str]:
        while (found := difference(peer.source, tree, peer.strictness)) and peer.live and time.monotonic() < deadline:
            time.sleep(0.2)
        return found

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        return [line for found in pool.map(compare, peer.trees[1:]) for line in found]


@contextmanager
def _arriving(
    peer: Peer, wanted: list[Mark], begin: float, deadline: float, arrivals: dict[int, float] | None
) -> Iterator[None]:
    """Note in a thread when each receiver has everything; ends when all have, or with the deadline."""
    if arrivals is None:
        yield
        return
    finished = threading.Event()

    def look() -> None:
        places = {host.number: (tree, 0) for host, tree in peer.receivers}
        while places and time.monotonic() < deadline and not finished.is_set():
            for number, (tree, place) in list(places.items()):
                while place < len(wanted) and wanted[place].shown_by(tree):
                    place += 1
                places[number] = (tree, place)
                if place == len(wanted):
                    arrivals[number] = time.monotonic() - begin
                    del places[number]
            time.sleep(0.01)

    watching = threading.Thread(target=look, daemon=True)  # Ctrl-C may come before the `try`
    watching.start()
    try:
        yield
        watching.join(timeout=5.0)
    finally:
        finished.set()
        watching.join()


def _retire(place: Path, old: Path) -> None:
    """Out of the way without disturbing what follows: deleting much slows ext4 down for minutes, tmpfs never."""
    if not place.exists():
        return
    if is_tmpfs(place):
        shutil.rmtree(place, ignore_errors=True)
        return
    old.mkdir(exist_ok=True)
    place.rename(Path(tempfile.mkdtemp(dir=old)) / place.name)
