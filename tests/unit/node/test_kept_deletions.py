"""What a node gives back of what others have deleted, and for whom: no more than was promised, whatever they say."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any, cast

from l2sync.base.time_units import SECOND
from l2sync.frames import Decision, Verdict
from l2sync.modtree import Entry, Kind, ModTree, TreePath, VersionVector
from l2sync.node.api import GaveBack, GiveBack, NodeSettings, TreeSetup
from l2sync.node.deletions.kept_deletions import KEPT_S, KeptDeletions
from l2sync.node.tree.shared_tree import SharedTree

DAY = 1_800_000_000
WRITER = 7


def deleted(path: bytes, at: int, number: int) -> Entry:
    version = VersionVector(((WRITER, number),))
    return Entry(path=TreePath(path), kind=Kind.TOMBSTONE, size=at, version=version, dot=(WRITER, number))


class Given:
    """A node that knows of one deletion of a moment ago, and of one of an hour ago."""

    def __init__(self) -> None:
        known = ModTree([deleted(b"late", DAY - 5, 1), deleted(b"old", DAY - 3600, 2)])
        self.shared = SharedTree(TreeSetup("t", "/t", 1, 1, known), NodeSettings(), Random(0).randbytes)
        self.effects: list[object] = []
        self.accused: list[int] = []
        self.answers: list[int] = []
        cluster = SimpleNamespace(
            peers={peer: SimpleNamespace(name=f"web{peer}", last_seen=0) for peer in (2, 3)},
            report_violation=lambda session, _: self.accused.append(session),
            send=lambda kind, body, now, peer: self.answers.append(peer),
        )
        context = SimpleNamespace(
            trees={"t": self.shared},
            by_tag={self.shared.tag: self.shared},
            cluster=cluster,
            emit=self.effects.append,
            day=lambda now: DAY + now // SECOND,
            timed_at=0,
            online=tuple,
            now=0,
        )
        self.kept_deletions = KeptDeletions(cast(Any, context))

    def ask(self, peer: int, since: int = 0) -> None:
        message = Decision(self.shared.tag, Verdict.GIVE, since=since, seconds=2**32 - 1, replica=WRITER)
        self.kept_deletions.asked(peer, peer, message, 0)

    @property
    def jobs(self) -> list[GiveBack]:
        return [one for one in self.effects if isinstance(one, GiveBack)]


def test_nothing_older_is_given_back_than_is_kept() -> None:
    node = Given()
    node.ask(2)
    assert [job.paths for job in node.jobs] == [(b"late",)]


def test_what_was_deleted_before_a_hold_is_given_back_after_it_however_long_that_took() -> None:
    node = Given()
    node.kept_deletions.keep(node.shared, True)
    later = (KEPT_S + 3600) * SECOND
    node.kept_deletions.ctx.timed_at = later
    node.kept_deletions.keep(node.shared, False)
    message = Decision(node.shared.tag, Verdict.GIVE, seconds=2**32 - 1, replica=WRITER)
    node.kept_deletions.asked(2, 2, message, later)
    assert [job.paths for job in node.jobs] == [(b"late",)]


def test_who_asks_without_end_is_served_once_at_a_time_with_pauses_and_named() -> None:
    node = Given()
    for number in range(40):
        node.ask(2, since=number)
        node.ask(3)
    assert len(node.jobs) == 1 and node.accused == [2] * 39
    node.kept_deletions.disk_reported(node.shared, GaveBack("t", node.jobs[0].token, ()), 2 * SECOND)
    assert node.answers == [2] and len(node.jobs) == 1
    due = node.kept_deletions.next_deadline()
    assert due == 10 * SECOND
    node.kept_deletions.handle_timer(due - 1)
    assert len(node.jobs) == 1
    node.kept_deletions.handle_timer(due)
    assert len(node.jobs) == 2
    node.kept_deletions.disk_reported(node.shared, GaveBack("t", node.jobs[1].token, ()), due)
    assert node.answers == [2, 3] and node.kept_deletions.next_deadline() is None
