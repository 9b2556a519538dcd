"""Errors of the node's own at any point of its work on a tree: that tree heals by itself, all else goes on."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Any, ClassVar

import pytest

from l2sync.frames import Verdict
from l2sync.modtree import ModTree
from l2sync.node import Node, api
from l2sync.node.convergence import anti_entropy, local_changes
from l2sync.node.receive import batch_commits, commit_stages, incoming_batches, next_commit
from l2sync.node.send import batch_composer, outgoing_batch, outgoing_batches
from l2sync.node.tree import shared_tree
from l2sync.node.tree.merge_plan import MergePlan
from tests.rig import world as worlds
from tests.rig.simulated_disk import SimDisk
from tests.rig.world import SECOND, Host, World

from .mass_deletions import decide, filled
from .test_world import settled


class Driven(Node):
    """As the agent's driver does, hands in what a verb raises. It has a second tree, whose disk answers at once."""

    at_work: ClassVar[str] = ""

    def __init__(self, **arguments: Any) -> None:
        self.db = SimDisk("db", arguments["rng"].getrandbits(64))
        super().__init__(**{**arguments, "trees": [*arguments["trees"], self.db.setup()]})
        self.raised = 0

    def _drive(self, verb: Callable[..., None], now: int, *arguments: object) -> None:
        Driven.at_work, self.now = self.cluster.cluster_state.name, now
        try:
            verb(*arguments)
        except Bug as error:
            self.raised += 1
            assert self.break_off(error, now), "it was one tree's fault"
        finally:
            Driven.at_work = ""

    def receive(self, frame: bytes, now: int, source: bytes | None = None) -> None:
        self._drive(super().receive, now, frame, now, source)

    def disk_reported(self, event: api.DiskEvent, now: int) -> None:
        self._drive(super().disk_reported, now, event, now)
        if isinstance(event, api.TakenUp):
            # The agent looks at all of it then.
            self.disk_reported((self.db if event.tree == "db" else self.host.disk).scan(None), now)

    def handle_timer(self, now: int) -> None:
        self._drive(super().handle_timer, now, now)

    host: Host

    def take_effects(self) -> list[api.Effect]:
        others = list[api.Effect]()
        while effects := super().take_effects():
            for effect in effects:
                if getattr(effect, "tree", None) != "db":
                    others.append(effect)
                elif (event := self.db.handle(effect)) is not None:
                    self.disk_reported(event, self.now)
        return others


class Bug(Exception):
    """Raised where there is none."""


POINTS: list[tuple[Any, str]] = [
    (shared_tree.SharedTree, "observe"),
    (shared_tree.SharedTree, "adopt"),
    (local_changes.LocalChanges, "go_on"),
    (batch_composer.BatchComposer, "compose"),
    (outgoing_batches.OutgoingBatches, "_start"),
    (outgoing_batch.OutgoingBatch, "done"),
    (outgoing_batches.OutgoingBatches, "_advance"),
    (outgoing_batch.OutgoingBatch, "reads"),
    (incoming_batches.IncomingBatches, "_begin"),
    (incoming_batches.IncomingBatches, "_store"),
    (batch_commits.BatchCommits, "_next_commit"),
    (batch_commits.BatchCommits, "_end"),
    (next_commit, "make_plan"),
    (commit_stages.CommitStages, "next"),
    (anti_entropy.AntiEntropy, "tick"),
    (MergePlan, "as_targets"),
    (ModTree, "put"),
]


def _world(monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setattr(worlds, "Node", Driven)
    world = World(3, seed=5)
    world.start()
    for host in world.hosts:
        assert isinstance(host.node, Driven)
        host.node.host = host
        host.node.disk_reported(host.node.db.scan(None), world.now)
    return world


def _same(world: World) -> bool:
    first, *others = world.hosts
    nodes = [host.node for host in world.hosts]
    return all(host.disk.tree() == first.disk.tree() for host in others) and all(
        node is not None and node.status(world.now).in_sync and node.trees["www"].digest == nodes[0].trees["www"].digest
        for node in nodes
        if nodes[0] is not None
    )


@pytest.mark.deep
@pytest.mark.parametrize("point", POINTS, ids=lambda point: f"{point[0].__name__}.{point[1]}")
def test_a_tree_heals_wherever_the_work_on_it_fails(point: tuple[Any, str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Given changes on all hosts, when one node fails at one point, then all arrives, and nobody was ever offline."""
    at_all = 0
    for call in (1, 2, 5):
        with monkeypatch.context() as patch:
            world = _world(patch)
            assert world.run(20 * SECOND, lambda world=world: _same(world))
            calls, sound = [0], getattr(*point)

            def fail(*arguments: Any, calls: Any = calls, sound: Any = sound, call: int = call, **named: Any) -> Any:
                calls[0] += Driven.at_work == "web1"
                if calls[0] == call and Driven.at_work == "web1":
                    calls[0] += 1
                    if sound.__name__ != "next":
                        sound(*arguments, **named)  # half of what is to be done is done
                    raise Bug
                return sound(*arguments, **named)

            patch.setattr(*point, fail)
            for number, host in enumerate(world.hosts):
                for name in range(3):
                    world.write(host, b"%d/%d" % (number, name), bytes([number, name]) * 3000)
            world.run(SECOND)
            node = world.hosts[1].node
            assert isinstance(node, Driven)
            if node.raised:
                at_all += 1
                told = [note for host in world.hosts for note in host.notes]
                (failed,) = (str(note.fields["tree"]) for note in told if note.event == "tree_failed")
                assert [name for name, shared in node.trees.items() if shared.paused is not None] == [failed]
                assert not node.status(world.now).in_sync
            assert world.run(60 * SECOND, lambda world=world: _same(world)), [
                host.node.status(world.now).reasons for host in world.hosts if host.node is not None
            ]
            assert len(world.hosts[0].disk.files) == 1 + 3 * 4
            assert not [note for host in world.hosts for note in host.notes if note.event == "peer_offline"]
    assert at_all, "it never came to this point"


@pytest.mark.deep
@pytest.mark.slow
def test_a_tree_that_fails_time_and_again_is_tried_less_and_less_often_and_at_once_when_a_user_says_so(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = _world(monkeypatch)
    assert world.run(20 * SECOND, lambda: _same(world))
    host, observe, tries = world.hosts[1], shared_tree.SharedTree.observe, list[int]()

    def fail(shared: shared_tree.SharedTree, *arguments: Any) -> Any:
        if Driven.at_work == "web1" and arguments[0]:
            tries.append(world.now // SECOND)
            raise Bug("int too big")
        return observe(shared, *arguments)

    monkeypatch.setattr(shared_tree.SharedTree, "observe", fail)
    world.write(host, b"f", b"content")
    world.run(1800 * SECOND)
    gaps = [after - before for before, after in pairwise(tries)]
    assert gaps[0] in (5, 6) and 299 <= gaps[-1] <= 301 and len(tries) < 20
    assert host.node is not None
    paused = host.node.status(world.now).trees[0].paused_reason
    assert paused is not None and "int too big" in paused and "l2sync approve www" in paused
    monkeypatch.setattr(shared_tree.SharedTree, "observe", observe)
    host.node.submit(api.DecideRequest(1, "www", Verdict.APPROVE), world.now)
    world.carry_out(host)
    assert host.answers[1].ok
    assert world.run(5 * SECOND, lambda: _same(world)) and b"f" in world.hosts[0].disk.files


def test_a_user_who_wants_files_back_gets_an_answer_although_the_tree_fails_meanwhile() -> None:
    """Given a deletion on all hosts, when an error stops the tree during a restore, then the user hears of it."""
    world = filled()
    asked, *_ = world.hosts
    world.delete(asked, b"a")
    world.run(3 * SECOND)
    settled(world)
    stopped = list[Host]()

    def stop(host: Host, what: object) -> None:
        if isinstance(what, api.GiveBack) and not stopped:
            stopped.append(host)
            world.at(world.now, lambda: fail(world, host))

    world.observer = stop
    answer = decide(world, asked, Verdict.RESTORE, patience=300)
    assert stopped and not answer.ok and "internal error" in answer.detail
    settled(world)
    assert decide(world, asked, Verdict.RESTORE, patience=60).ok


def test_a_user_who_wants_files_back_is_served_by_another_host_if_the_first_one_fails() -> None:
    """Given files that others have kept, when the first host that is asked stops the tree, then the next one is."""
    world = filled()
    asked, *others = world.hosts
    before = len(asked.disk.files)
    world.delete(asked, b"a")
    world.run(3 * SECOND)
    settled(world)
    stopped = list[Host]()

    def stop(host: Host, what: object) -> None:
        if isinstance(what, api.GiveBack) and host in others and not stopped:
            stopped.append(host)
            world.at(world.now, lambda: fail(world, host))

    world.observer = stop
    answer = decide(world, asked, Verdict.RESTORE, patience=300)
    assert stopped and answer.ok
    settled(world)
    assert len(asked.disk.files) == before


def test_a_user_who_wants_files_back_hears_that_the_tree_has_stopped() -> None:
    """Given a tree that an error has stopped, when a user restores it, then the answer names the error."""
    world = filled()
    host = world.hosts[0]
    fail(world, host)
    answer = decide(world, host, Verdict.RESTORE)
    assert not answer.ok and "an internal error" in answer.detail and "l2sync approve www" in answer.detail


def fail(world: World, host: Host) -> None:
    """An error stops the host's work on the tree. It is taken up again as soon as that is due, and scanned."""
    assert host.node is not None
    assert host.node.break_off(Bug("a bug"), world.now, "www")
    world.carry_out(host)

    def scan() -> None:
        assert host.node is not None
        if host.node.is_out("www"):
            world.at(world.now + SECOND, scan)
        else:
            world.report(host, host.disk.scan(None))

    world.at(world.now + SECOND, scan)
