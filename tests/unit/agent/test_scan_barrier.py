"""A barrier ends when the node has all changes from before it, and does not wait for later ones."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from l2sync.agent.runtime.pending_scans import PendingScans
from l2sync.agent.runtime.scan_barrier import ScanBarrier
from l2sync.modtree import TreePath
from l2sync.store import Debouncer

EARLY, LATE = TreePath(b"early"), TreePath(b"late")


class Rig:
    """A barrier with real pending scans. It stands for the watcher and the held reports."""

    def __init__(self, blind: bool = False) -> None:
        self.now, self.blind, self.ended = 10, blind, 0
        self.pending = PendingScans(Debouncer())
        self.readers: list[Callable[[], None]] = []
        self.held: list[Callable[[], None]] | None = None
        reports: Any = self
        self.barrier = ScanBarrier(self.pending, reports, self.readers.append, self.owe_unreported, lambda: self.now)
        self.barrier.begin(self.end)

    def end(self) -> None:
        self.ended += 1

    def owe_unreported(self) -> None:
        if self.blind:
            self.pending.report_all(self.now)

    def when_reported(self, callback: Callable[[], None]) -> None:
        if self.held is None:
            callback()
        else:
            self.held.append(callback)

    def read(self, *paths: TreePath) -> None:
        self.pending.report(paths, self.now)
        while self.readers:
            self.readers.pop()()
        self.now += 1

    def scan(self, paths: list[TreePath] | None) -> None:
        self.pending.succeed(self.pending.begin(paths, self.now), (), self.now)
        self.barrier.advance()


def test_it_waits_for_unread_events_and_their_scan_but_not_for_later_ones() -> None:
    rig = Rig()
    rig.scan([])
    rig.read(EARLY)
    rig.read(LATE)
    assert not rig.ended
    rig.scan([EARLY])
    assert rig.ended == 1
    rig.scan([LATE])
    assert rig.ended == 1


def test_it_waits_for_a_held_result_that_becomes_pending_again() -> None:
    rig = Rig()
    rig.held = held = []
    rig.read(EARLY)
    rig.scan([EARLY])
    rig.pending.defer([EARLY], 10)
    rig.held = None
    held.pop()()
    assert not rig.ended
    rig.scan([EARLY])
    assert rig.ended == 1


def test_without_events_it_waits_for_a_scan_of_the_whole_tree() -> None:
    rig = Rig(blind=True)
    rig.read()
    assert not rig.ended
    rig.scan(None)
    assert rig.ended == 1
