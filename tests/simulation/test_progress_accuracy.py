"""The size and the time left that each host shows, compared with what really follows; and who is shown to lack what."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import NamedTuple

import pytest

from l2sync.frames import ALL_FEATURES
from l2sync.frames.ping_extensions import BACKLOGS
from l2sync.frames.updtree import Backlog, Debt, TreeSize
from l2sync.modtree import TreePath
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node import Node
from l2sync.node.api import TreePaused, TreeResumed
from l2sync.node.api.events import FileGroup, ScanForecast
from l2sync.schema.status import LackInfo, Status
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

FILE = 400_000
"""Twenty such files take about nine seconds."""


class Sample(NamedTuple):
    after_s: float
    really_left_s: float
    status: Status


def node(host: Host) -> Node:
    assert host.node is not None
    return host.node


def cluster(hosts: int, loss: float = 0, old: int | None = None) -> World:
    """Hosts that send 1 MB/s, and whose batches hold one large file. ``old``: one that knows no backlogs."""
    world = World(hosts, rules=Rules(loss=loss))
    world.start()
    for host in world.hosts:
        node(host).outgoing_batches.pacing.limit(1_000_000)
        context = node(host).ctx
        context.settings = replace(context.settings, batch_bytes=FILE * 3 // 2, push_bytes=FILE // 8)
        context.trees["www"].settings = context.settings
        context.features = ALL_FEATURES ^ BACKLOGS if host.number == old else ALL_FEATURES
    world.run(5 * SECOND)
    return world


def deploy(world: World, sizes: list[int], host: int = 0, seed: int = 0) -> None:
    draw, top = Random(seed + host), b"site%d" % host
    for number, size in enumerate(sizes):
        world.hosts[host].disk.write(b"%s/%02d/f%05d" % (top, number // 200, number), draw.randbytes(size), world.now)
    world.touch(world.hosts[host], TreePath(top))


def follow(world: World, skip_s: int = 2) -> list[Sample]:
    """Each host's status every half second, without the first ``skip_s`` seconds and the last two."""
    began, taken = world.now, list[tuple[int, Status]]()
    while not taken or not world.in_sync():
        assert world.now - began < 120 * SECOND
        world.run(SECOND // 2)
        taken += [(world.now, node(host).status(world.now)) for host in world.running()]
    samples = [Sample((at - began) / SECOND, (world.now - at) / SECOND - 0.25, status) for at, status in taken]
    middle = [one for one in samples if one.after_s >= skip_s and one.really_left_s >= 2]
    assert len(middle) > 8 and world.same()
    return middle


def assert_true(samples: list[Sample], total: int) -> None:
    for after_s, really_left_s, status in samples:
        progress, where = status.trees[0].progress, (status.node.name, after_s)
        assert progress is not None and progress.total == pytest.approx(total, rel=0.05), where
        # The time is shown in whole seconds, and the end is known to a quarter of one.
        assert progress.left_s == pytest.approx(really_left_s, abs=really_left_s / 5 + 0.75), where


@pytest.mark.system
@pytest.mark.parametrize(
    ("sizes", "loss"),
    [
        ([FILE] * 20, 0),
        ([FILE] * 20, 0.02),
        pytest.param([2000] * 4000, 0, marks=pytest.mark.deep),
        ([2000] * 1500 + [FILE] * 12, 0),
    ],
    ids=["large", "lossy", "small", "mixed"],
)
def test_all_hosts_know_the_whole_size_and_the_time_left(sizes: list[int], loss: float) -> None:
    world = cluster(3, loss)
    deploy(world, sizes)
    samples = follow(world)
    assert_true(samples, sum(sizes))
    assert len(sizes) > 50 or all(one.status.trees[0].pending_files[-1].state == "queued" for one in samples[:3])
    for _, _, status in samples:
        (tree,) = status.trees
        assert tree.up_to_date == ("web0",) and not any(peer.in_sync for peer in status.peers)
        assert [(one.node, one.source) for one in tree.lacks] == [("web1", "web0"), ("web2", "web0")]
        first = tree.pending_files[0]
        assert first.state == ("sending" if status.node.name == "web0" else "receiving") and first.size in sizes
        assert first.path.startswith("site0/") and len(tree.pending_files) <= 50
    for host in world.hosts:
        (tree,) = node(host).status(world.now).trees
        assert tree.up_to_date == ("web0", "web1", "web2") and not (tree.progress or tree.lacks or tree.pending_files)


@pytest.mark.parametrize(
    ("sizes", "is_new"),
    [
        pytest.param([FILE] * 22, False, marks=pytest.mark.system),
        pytest.param([FILE] * 22, True, marks=pytest.mark.deep),
        pytest.param([1200] * 9000, True, marks=pytest.mark.deep),
    ],
)
def test_a_host_that_returns_or_joins_knows_them_too(sizes: list[int], is_new: bool) -> None:
    world = cluster(2 if is_new else 3)
    world.kill(late := world.add() if is_new else world.hosts[2])
    deploy(world, sizes)
    world.run(40 * SECOND)
    world.start(late)
    samples = follow(world, skip_s=4)
    (lack,) = samples[0].status.trees[0].lacks
    assert_true([one for one in samples if one.status.node.name in (late.name, lack.source)], sum(sizes))
    assert {one.status.trees[0].up_to_date for one in samples} == {("web0", "web1")}


@pytest.mark.system
def test_content_that_receivers_have_is_not_counted() -> None:
    world = cluster(2)
    draw = Random(1)
    known = draw.randbytes(FILE // 2)
    world.write(world.hosts[0], b"known", known)
    world.run(5 * SECOND)
    for number in range(40):
        world.hosts[0].disk.write(b"site/%02da" % number, draw.randbytes(FILE // 2), world.now)
        world.hosts[0].disk.write(b"site/%02db" % number, known, world.now)
    world.touch(world.hosts[0], TreePath(b"site"))
    for _, _, status in follow(world):
        progress = status.trees[0].progress
        assert progress is not None and progress.total == pytest.approx(20 * FILE, rel=0.2)


@pytest.mark.system
def test_an_older_sender_gives_a_lower_bound_and_no_time() -> None:
    world = cluster(3, old=0)
    deploy(world, [FILE] * 20)
    for status in (one.status for one in follow(world) if one.status.node.name == "web1"):
        (tree,) = status.trees
        assert tree.progress is not None and tree.progress.lower_bound and tree.progress.left_s is None
        assert tree.progress.total <= 20 * FILE and set(tree.up_to_date or ()) <= {"web0"}
        assert not any(peer.in_sync for peer in status.peers) and "at least" in status.reasons[0]


@pytest.mark.deep
def test_a_partial_host_lacks_only_its_part() -> None:
    world = cluster(2)
    partial = world.add()
    partial.disk.exclude = ExcludeRules(["f0001*"])
    world.start(partial)
    world.run(5 * SECOND)
    deploy(world, [FILE] * 20)
    world.run(2 * SECOND)
    shown = [node(host).status(world.now).trees[0].progress for host in world.hosts]
    assert [one and one.total for one in shown] == pytest.approx([20 * FILE, 20 * FILE, 10 * FILE], rel=0.05)
    world.run(20 * SECOND)
    assert {node(host).status(world.now).trees[0].up_to_date for host in world.hosts} == {("web0", "web1", "web2")}


@pytest.mark.system
def test_a_paused_host_shows_no_transfer_and_counts_from_zero_afterwards() -> None:
    world = cluster(3)
    paused = world.hosts[2]
    deploy(world, [FILE] * 30)
    world.run(3 * SECOND)
    world.report(paused, TreePaused("www", "paused for maintenance", until=0))
    for _ in range(15):
        world.run(SECOND)
        (tree,) = node(paused).status(world.now).trees
        assert not (tree.progress or tree.pending_files) and "web2" not in (tree.up_to_date or ())
    received = node(paused).incoming_batches.received
    before = received["www"]
    world.report(paused, TreeResumed("www"))
    samples = [one for one in follow(world, skip_s=4) if one.status.node.name == "web2"]
    assert_true(samples, received["www"] - before)


@pytest.mark.system
def test_new_files_that_follow_copies_are_counted() -> None:
    world = cluster(2)
    known = Random(9).randbytes(FILE)
    world.write(world.hosts[0], b"known", known)
    world.run(5 * SECOND)
    for number in range(40):
        world.hosts[0].disk.write(b"site0/0/%02d" % number, known, world.now)
    deploy(world, [FILE] * 30)
    assert_true(follow(world, skip_s=4), 30 * FILE)


def test_the_whole_difference_is_lacked_once_if_two_hosts_report_it() -> None:
    world = cluster(3)
    *senders, receiver = map(node, world.hosts)
    report = Backlog(0, True, (Debt(receiver.cluster.id, 5, 900, 900, True, False),), ())
    for sender in senders:
        sender.ctx.send_about(sender.trees["www"], report, world.now, receiver.cluster.id)
    world.run(SECOND)
    (tree,) = receiver.status(world.now).trees
    assert tree.progress is not None and sum(one.bytes for one in tree.lacks) == tree.progress.total == 900


def announce_scan(world: World) -> None:
    world.report(world.hosts[0], ScanForecast("www", [FileGroup(TreePath(b"secret.iso"), 1 << 30, 0, 1, 1 << 30)]))
    world.run(3 * SECOND)


@pytest.mark.parametrize("end", ["scan", "agent"])
def test_unhashed_files_count_until_the_scan_or_its_agent_ends(end: str) -> None:
    world = cluster(2)
    announce_scan(world)
    sender, receiver = (node(host).status(world.now) for host in world.hosts)
    assert sender.trees[0].lacks == receiver.trees[0].lacks == (LackInfo("web1", "web0", 1, 1 << 30),)
    assert receiver.reasons == ("www: web1 lacks 1 entry (1.0 GiB) from web0",)
    assert [one.path for one in sender.trees[0].pending_files] == ["secret.iso"] and not receiver.trees[0].pending_files
    if end == "scan":
        world.report(world.hosts[0], ScanForecast("www", ended=True))
    else:
        world.kill(world.hosts[0])
    assert world.run(SECOND // 10 if end == "scan" else 20 * SECOND, world.in_sync)


def test_an_unchanged_backlog_is_repeated_rarely_and_never_to_an_older_agent() -> None:
    world = cluster(3, old=2)
    before = [node(host).counters["frames_in_updtree"] for host in world.hosts]
    announce_scan(world)
    world.run(10 * SECOND)
    after = [node(host).counters["frames_in_updtree"] for host in world.hosts]
    assert [new - old for new, old in zip(after, before, strict=True)] == [3, 3, 0]


def test_a_report_whose_end_is_lost_expires() -> None:
    world = cluster(2)
    sender, receiver = map(node, world.hosts)
    report = Backlog(0, True, (Debt(receiver.cluster.id, 1, 9, 9, False, False),), ())
    sender.ctx.send_about(sender.trees["www"], report, world.now, receiver.cluster.id)
    world.run(3 * SECOND)
    assert not world.in_sync() and world.run(20 * SECOND, world.in_sync)


def test_absurd_reports_are_bounded_and_stop_nothing() -> None:
    world = cluster(2)
    announce_scan(world)
    peer, most = node(world.hosts[1]), 2**64 - 1
    debts = tuple(Debt(number % 9, most, most, most, True, False) for number in range(99))
    for message in Backlog(0, True, debts, tuple((b"f%d" % n, most) for n in range(99))), TreeSize(most, most):
        peer.ctx.send_about(peer.trees["www"], message, world.now, node(world.hosts[0]).cluster.id)
    world.write(world.hosts[0], b"file", b"content")
    world.run(3 * SECOND)
    (tree,) = node(world.hosts[0]).status(world.now).trees
    assert world.same() and len(tree.lacks) == 3 and len(tree.pending_files) == 21
