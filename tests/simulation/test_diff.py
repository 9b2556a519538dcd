"""`l2sync diff` and the paths in the status: the agent's own code, on whole nodes in simulated time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from l2sync.agent.control.diff_requests import DiffRequests
from l2sync.agent.control.lasting_differences import LastingDifferences
from l2sync.agent.control.path_names import PathNames, Refusal
from l2sync.agent.runtime.peer_calls import PeerCalls
from l2sync.frames import ALL_FEATURES
from l2sync.frames.ping_extensions import CALLS
from l2sync.modtree import Kind, TreePath, ancestors
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.modtree.ignore_rules import IgnoreRules
from l2sync.modtree.patterns import read_patterns
from l2sync.modtree.rule_set import Rules as PatternRules
from l2sync.node.api import Answer, LockRequest, Request, TreePaused, TreeResumed
from l2sync.node.api.effects import CallReceived
from l2sync.node.api.events import RulesInForce
from l2sync.node.queries.diff_side import DiffCall, Listing, Page, Sketch
from l2sync.schema.diff import DiffReport
from l2sync.schema.named import Named
from l2sync.schema.requests import DiffQuery
from l2sync.schema.status import AwayInfo, Status
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

from .test_world import settled

FULL = "No space left on device"


class Agent:
    """The parts of a host's agent that compare. ``serves``: False for 0.3.0, which knows calls, but not this one."""

    def __init__(self, world: World, host: Host, serves: bool) -> None:
        self.world, self.host, self.requests, self.owed = world, host, 1000, None
        self.waiters: dict[int, trio.Event] = {}
        self.calls = PeerCalls(self.ask, self.submit, tuple)
        driver = SimpleNamespace(node=host.node, peer_calls=self.calls if serves else PeerCalls(self.ask, print, tuple))
        scheduler = SimpleNamespace(pending=SimpleNamespace(deferrals=dict))
        watches = {"www": SimpleNamespace(owed=lambda: self.owed, scheduler=scheduler)}
        self.diff = DiffRequests(driver, watches, PathNames({"www": Path("/www")}), lambda: world.now)
        self.lasting = LastingDifferences(self.diff.compare, lambda: world.now)

    def submit(self, make: Callable[[int], Request]) -> int:
        self.requests += 1
        self.world.submit(self.host, make(self.requests))
        return self.requests

    async def ask(self, make: Callable[[int], Request]) -> tuple[int, Answer]:
        answered = self.waiters[self.requests + 1] = trio.Event()
        number = self.submit(make)
        await answered.wait()
        return number, self.host.answers[number]

    def status(self) -> Status:
        return self.lasting.completed(self.host.node.status(self.world.now))


class Bench:
    """A world whose running hosts have an `Agent`. ``calls``: how many were served."""

    def __init__(self, world: World, nursery: trio.Nursery, old: str = "") -> None:
        self.world, self.calls, self._nursery, self._woken = world, 0, nursery, False
        self.agents = {host.name: Agent(world, host, host.name != old) for host in world.running()}
        world.observer = self._observe
        for agent in self.agents.values():
            nursery.start_soon(agent.calls.run)
            nursery.start_soon(agent.lasting.run)

    def _observe(self, host: Host, what: object) -> None:
        agent = self.agents[host.name]
        if isinstance(what, CallReceived):
            self.calls, self._woken = self.calls + 1, True
            agent.calls.receive(what)
        elif isinstance(what, Answer) and what.request in agent.waiters:
            self._woken = True
            agent.waiters.pop(what.request).set()

    async def run(self, duration: int, until: Callable[[], object] = bool) -> None:
        """Let the world and the agents' tasks take turns."""
        end = self.world.now + duration
        while True:
            self._woken = False
            await wait_all_tasks_blocked()
            if until() or self.world.now >= end:
                return
            self.world.run(end - self.world.now, lambda: self._woken)

    async def diff(self, word: bytes | None = None, host: str | None = None, on: str = "web0") -> DiffReport:
        """Raises Refusal."""
        results = list[DiffReport | Refusal]()
        away = [AwayInfo(one.name) for one in self.world.hosts if one.node is None]

        async def ask() -> None:
            where = None if word is None else Named(word, word=word)
            try:
                results.append(await self.agents[on].diff.answer(DiffQuery(where, host), away))
            except Refusal as refusal:
                results.append(refusal)

        self._nursery.start_soon(ask)
        await self.run(60 * SECOND, lambda: results)
        if isinstance(results[0], Refusal):
            raise results[0]
        return results[0]

    async def watch(self, seconds: int, asks: bool = False) -> Status:
        """Take the status of web0 each second, as its events do. ``asks``: a client asks for it, too."""
        agent = self.agents["web0"]
        for _ in range(seconds):
            agent.status()
            if asks:
                self._nursery.start_soon(agent.lasting.refresh)
            await self.run(SECOND)
        return agent.status()


def world_with(*paths: bytes, hosts: int = 2, rules: Rules | None = None, **last: object) -> World:
    """Hosts in sync that have these files. ``last``: settings of the last one's disk."""
    world = World(hosts, 1, rules)
    for path in paths:
        world.hosts[0].disk.write(path, b"old", 5)
    for name, value in last.items():
        setattr(world.hosts[-1].disk, name, value)
    world.start()
    world.run(SECOND)
    assert world.run(60 * SECOND, world.in_sync)
    return world


def pause(world: World, host: Host) -> None:
    world.report(host, TreePaused("www", "its root is read-only"))
    world.run(2 * SECOND)


def listed(report: DiffReport) -> dict[str, str]:
    return {one.path: " ".join((*one.how, *one.missing_on)) for one in report.differences}


def causes(report: DiffReport) -> set[tuple[str, str]]:
    return {(cause.node, cause.code) for one in report.differences for cause in one.causes}


def states(report: DiffReport) -> dict[str, str]:
    return {one.node: one.state for one in report.hosts}


async def test_equal_trees_take_one_call_for_each_host(nursery: trio.Nursery) -> None:
    bench = Bench(world_with(b"d/f", hosts=3), nursery)
    report = await bench.diff()
    assert (report.result, report.differences, states(report)) == ("same", (), {"web1": "same", "web2": "same"})
    assert bench.calls == 2


async def test_each_way_to_differ_has_its_name_on_both_hosts(nursery: trio.Nursery) -> None:
    names = b"content", b"mode", b"owner", b"both", b"time", b"type/f", b"xattr", b"gone/a", b"gone/b", b"same"
    world = world_with(*names)
    a, b = world.hosts
    pause(world, b)
    world.write(a, b"content", b"new")
    world.write(a, b"both", b"new")
    world.write(a, b"time", b"old")
    world.write(a, b"type", b"a file")
    world.write(a, b"new/deep/\xff\n", b"new")
    world.delete(a, b"gone")
    a.disk.files[b"xattr"] = replace(a.disk.files[b"xattr"], xattrs=((b"user.a", b"1"),))
    world.touch(a, b"xattr", a.disk.chmod(b"mode", 0o600), a.disk.chmod(b"both", 0o600), a.disk.chown(b"owner", 33))
    world.run(5 * SECOND)
    bench = Bench(world, nursery)
    for host in ("web0", "web1"):
        report = await bench.diff(on=host)
        assert listed(report) == {
            "both": "content rights",
            "content": "content",
            "gone": "missing web0",
            "mode": "rights",
            "new": "missing web1",
            "owner": "rights",
            "time": "time",
            "type": "type",
            "xattr": "attributes",
        }
        assert report.result == "differs" and causes(report) == {("web1", "paused")}
    (odd,) = (await bench.diff(b"www:new/deep/\xff\n")).differences
    assert (odd.path, odd.path_base64) == ("new/deep/\\xff\n", b"new/deep/\xff\n")
    assert listed(await bench.diff(b"/www/gone/a")) == {"gone/a": "missing web0"}


async def test_a_paused_host_is_never_said_to_be_the_same(nursery: trio.Nursery) -> None:
    world = world_with(b"f")
    pause(world, world.hosts[1])
    world.hosts[1].disk.write(b"f", b"unseen", world.now)
    report = await Bench(world, nursery).diff()
    assert (report.result, states(report)) == ("incomplete", {"web1": "unsure"})
    assert report.hosts[0].text == "web1: paused: its root is read-only"


async def test_what_no_user_can_see_is_listed_only_if_nothing_else_differs(nursery: trio.Nursery) -> None:
    world = world_with(b"d/f")
    a, b = world.hosts
    pause(world, b)
    world.write(a, b"tmp", b"x")
    world.run(SECOND)
    world.delete(a, b"tmp")
    a.disk.files[b"d"] = replace(a.disk.files[b"d"], mtime_ns=9)
    world.touch(a, b"d")
    world.run(3 * SECOND)
    bench = Bench(world, nursery)
    assert listed(await bench.diff()) == {"d": "time", "tmp": "version"}
    world.write(a, b"d/f", b"new")
    world.run(SECOND)
    assert listed(await bench.diff()) == {"d/f": "content"}


async def test_a_failing_path_has_its_reason_also_on_a_third_host(nursery: trio.Nursery) -> None:
    world = world_with(b"f", hosts=3)
    a, b, _ = world.hosts
    b.disk.cannot_apply[TreePath(b"f")] = FULL
    world.write(a, b"f", b"new")
    world.run(3 * SECOND)
    bench = Bench(world, nursery)
    report = await bench.diff(on="web2")
    assert states(report) == {"web0": "same", "web1": "differs"}
    assert [cause.text for cause in report.differences[0].causes] == [f"cannot be updated: {FULL}"]
    assert (await bench.diff(host="web0", on="web2")).result == "same"
    assert [one.hosts for one in (await bench.diff(on="web1")).differences] == [("web0", "web2")]


async def test_a_deleted_directory_has_the_reason_of_a_failure_below_it(nursery: trio.Nursery) -> None:
    world = world_with(b"d/e/f")
    a, b = world.hosts
    b.disk.cannot_apply[TreePath(b"d/e/f")] = "Operation not permitted"
    world.delete(a, b"d")
    world.run(3 * SECOND)
    (difference,) = (await Bench(world, nursery).diff()).differences
    assert difference.path == "d"
    assert [cause.text for cause in difference.causes] == ["d/e/f cannot be deleted: Operation not permitted"]


async def test_local_changes_of_a_receive_only_host_are_found_although_the_digests_are_equal(
    nursery: trio.Nursery,
) -> None:
    world = world_with(b"edited", b"deleted", b"same", direction="receive")
    b = world.hosts[1]
    world.write(b, b"edited", b"local")
    world.delete(b, b"deleted")
    for number in range(100):
        world.write(b, b"added/%d" % number, b"local")
    world.run(3 * SECOND)
    bench = Bench(world, nursery)
    for host in ("web0", "web1"):
        report = await bench.diff(on=host)
        assert listed(report) == {"added": "missing web0", "deleted": "missing web1", "edited": "changed"}
        assert causes(report) == {("web1", "receive_only")} and not report.hosts[0].more
    assert (await bench.diff(b"www:same")).result == "same"


async def test_a_held_deletion_is_one_line(nursery: trio.Nursery) -> None:
    world = world_with(*(b"d/%d" % number for number in range(100)), grace=SECOND)
    world.delete(world.hosts[1], b"d")
    world.run(5 * SECOND)
    bench = Bench(world, nursery)
    report = await bench.diff()
    assert listed(report) == {"d": "missing web1"} and causes(report) == {("web1", "held")}
    assert "l2sync approve www" in report.differences[0].causes[0].text
    assert [one.path for one in (await bench.watch(11)).trees[0].differences] == ["d"]


def send_only(world: World, a: Host, b: Host) -> None:
    world.kill(b)
    b.disk.direction = "send"
    world.start(b)
    settled(world)
    world.write(a, b"f", b"new")


def unreadable(world: World, a: Host, b: Host) -> None:
    b.disk.cannot_read[TreePath(b"f")] = "Input/output error"
    world.write(b, b"f", b"new")


def in_use(world: World, a: Host, b: Host) -> None:
    b.disk.open_for_writing.add(TreePath(b"f"))
    world.write(a, b"f", b"new")


def locked(world: World, a: Host, b: Host) -> None:
    world.submit(b, LockRequest(5, "www", (TreePath(b"f"),)))
    world.run(SECOND)
    world.write(a, b"f", b"new")


def slow(world: World, a: Host, b: Host) -> None:
    b.slow = 4 * SECOND
    world.write(a, b"f", Random(1).randbytes(300_000))


@pytest.mark.parametrize(
    ("mishap", "how", "cause"),
    [
        (send_only, "content", ("web1", "send_only")),
        (unreadable, "unknown", ("web1", "unreadable")),
        (in_use, "content", ("web1", "in_use")),
        (locked, "content", ("web0", "locked")),
        (slow, "content", ("", "transfer")),
    ],
)
async def test_each_cause_is_named(
    nursery: trio.Nursery, mishap: Callable[[World, Host, Host], None], how: str, cause: tuple[str, str]
) -> None:
    world = world_with(b"f")
    mishap(world, *world.hosts)
    world.run(2 * SECOND)
    report = await Bench(world, nursery).diff()
    assert (listed(report), causes(report)) == ({"f": how}, {cause})


async def test_what_a_partial_host_excludes_is_no_difference(nursery: trio.Nursery) -> None:
    world = world_with(b"site/index", b"site/media/film", hosts=3, exclude=ExcludeRules(["media/"]))
    a, _, partial_host = world.hosts
    bench = Bench(world, nursery)
    assert [(await bench.diff(on=host)).result for host in ("web0", "web2")] == ["same", "same"]
    assert states(await bench.diff(b"www:site/media")) == {"web1": "same", "web2": "absent"}
    assert (await bench.diff(b"www:site/media", "web2")).result == "incomplete"
    with pytest.raises(Refusal, match="this host excludes media/"):
        await bench.diff(b"www:site/media", on="web2")
    pause(world, partial_host)
    a.disk.cannot_read[TreePath(b"site/media/film")] = "Input/output error"
    world.write(a, b"site/media/new", b"new")
    world.write(a, b"site/index", b"new")
    world.run(2 * SECOND)
    assert listed(await bench.diff(host="web2")) == listed(await bench.diff(None, "web0", "web2"))
    assert listed(await bench.diff(host="web2")) == {"site/index": "content"}


async def test_what_a_host_ignores_is_no_difference(nursery: trio.Nursery) -> None:
    world = world_with(b"index", b".env", b"cache/old")
    a, b = world.hosts
    text = b"/.env\ncache/\ntmp/\n"
    b.disk.exclude = ExcludeRules(text.decode().split())  # its scans pass over them
    world.report(b, RulesInForce("www", IgnoreRules({b"": text}, lambda _: PatternRules(read_patterns(text)[0]))))
    assert world.run(30 * SECOND, world.in_sync)
    bench = Bench(world, nursery)
    assert [(await bench.diff(on=host)).result for host in ("web0", "web1")] == ["same", "same"]
    pause(world, b)
    for path in (b"index", b".env", b"cache/new", b"d/cache/new", b"tmp"):
        world.write(a, path, b"new")
    world.run(2 * SECOND)
    for host in ("web0", "web1"):
        assert listed(await bench.diff(on=host)) == {"d": "missing web1", "index": "content", "tmp": "missing web1"}


async def test_a_host_that_cannot_be_asked_is_never_said_to_be_the_same(nursery: trio.Nursery) -> None:
    world = world_with(b"f", hosts=5)
    world.hosts[2].node.ctx.features = ALL_FEATURES & ~CALLS
    world.kill(world.hosts[3])
    world.write(world.hosts[2], b"f", b"new")
    world.run(10 * SECOND)
    report = await Bench(world, nursery, old="web1").diff()
    assert report.result == "incomplete"
    advice = "upgrade it; by its last report, its tree is the same"
    assert {one.node: (one.state, one.text) for one in report.hosts} == {
        "web1": ("not compared", f"its release doesn't know this request: {advice}"),
        "web2": ("not compared", f"it runs 0.2.0 or earlier: {advice}"),
        "web3": ("not compared", "it is offline"),
        "web4": ("same", ""),
    }


async def test_a_host_that_is_alone_has_compared_nothing(nursery: trio.Nursery) -> None:
    assert (await Bench(world_with(b"f", hosts=1), nursery).diff()).result == "incomplete"


@pytest.mark.parametrize(
    ("word", "host", "code", "text"),
    [
        (b"www:typo", None, "not_found", "no host syncs www:typo"),
        (b"www:../x", None, "outside", "'..'"),
        (b"/etc/passwd", None, "outside", "in none of the trees"),
        (b"ww", None, "unknown_tree", "the trees are: www"),
        (None, "web7", "unknown_host", "the other hosts are: web1"),
        (None, "web0", "unknown_host", "web0 is this host"),
    ],
)
async def test_bad_input_is_named(nursery: trio.Nursery, word: bytes, host: str, code: str, text: str) -> None:
    with pytest.raises(Refusal, match=text) as caught:
        await Bench(world_with(b"f"), nursery).diff(word, host)
    assert caught.value.code == code


DIRECTORY = Sketch(b"other", Kind.DIR)


@pytest.mark.parametrize(
    "listings",
    [[], [Listing()], [Listing(DIRECTORY)] * 2, [Listing(DIRECTORY, names=((b"..", b"", b""),))], "no list"],
)
async def test_a_malformed_reply_is_trouble(nursery: trio.Nursery, listings: list[Listing]) -> None:
    bench = Bench(world_with(b"f"), nursery)

    async def reply(call: DiffCall) -> Page:
        return Page(listings)

    bench.agents["web1"].calls.serve(DiffCall, reply)
    (result,) = (await bench.diff()).hosts
    assert result.state == "not compared" and "its reply is malformed" in result.text


@pytest.mark.parametrize("seed", range(3))
async def test_exactly_the_paths_whose_files_differ_are_listed(nursery: trio.Nursery, seed: int) -> None:
    """With directories on both sides of the size at which pieces have buckets, and with lost frames."""
    rng = Random(seed)
    paths = [b"d%d/f%d" % (size, number) for size in (3, 30, 34, 120) for number in range(size)]
    world = world_with(*paths, rules=Rules(loss=0.05))
    a, b = world.hosts
    pause(world, b)
    touched = [a.disk.delete(path) for path in rng.sample(paths, 12)]
    touched += [a.disk.write(path, b"new", 7) for path in rng.sample(paths, 12)]
    touched += [a.disk.write(b"d%d/n%d" % (rng.choice((3, 30, 7)), number), b"new", 7) for number in range(90)]
    world.touch(a, *touched)
    world.run(8 * SECOND)
    ours, theirs = a.disk.tree(), b.disk.tree()
    differing = {path for path in ours.keys() | theirs.keys() if ours.get(path) != theirs.get(path)}
    report = await Bench(world, nursery).diff()
    assert {one.path_base64 for one in report.differences} == {
        path for path in differing if differing.isdisjoint(ancestors(path))
    }


async def cost(nursery: trio.Nursery, files: int) -> tuple[int, int]:
    """The calls and the frames that find three differences among so many files, half of them in one directory."""
    half = files // 2
    world = world_with(*(b"flat/%d" % n for n in range(half)), *(b"%d/%d" % divmod(n, 20) for n in range(half)))
    a, b = world.hosts
    changed = b"flat/7", b"flat/70", b"3/3"
    b.disk.cannot_apply = dict.fromkeys(changed, FULL)
    world.touch(a, *(a.disk.write(path, b"new", 7) for path in changed))
    world.run(2 * SECOND)
    bench = Bench(world, nursery)
    before = sum(host.node.cluster.cluster_state.serial for host in world.hosts)
    assert len((await bench.diff()).differences) == 3
    return bench.calls, sum(host.node.cluster.cluster_state.serial for host in world.hosts) - before


@pytest.mark.slow
async def test_the_cost_follows_the_differences_not_the_tree(nursery: trio.Nursery) -> None:
    """Sixteen times the files add one level of buckets to each of the two large directories on the way."""
    (few_calls, few_frames), (calls, frames) = await cost(nursery, 200), await cost(nursery, 3200)
    assert calls <= few_calls + 2 and frames <= 2 * few_frames


# --- the status -----------------------------------------------------------------------------------


async def test_the_status_names_the_first_paths_after_ten_seconds(nursery: trio.Nursery) -> None:
    world = world_with(b"f")
    a, b = world.hosts
    pause(world, b)
    bench = Bench(world, nursery)
    for number in range(7):
        world.write(a, b"n%d" % number, b"new")
    await bench.run(SECOND)
    early = await bench.watch(10)
    assert early.reasons == ("www: web1 lacks 7 entries from web0",) and not bench.calls
    status = await bench.watch(3)
    named = "www: web1 differs in n0, n1, n2, n3, n4 and more; see `l2sync diff www`"
    assert status.reasons == (*early.reasons, named), "a transfer that has stalled delays nothing"
    assert status.trees[0].differences[0].causes[0].code == "paused"
    calls = bench.calls
    assert "differs from this host (" in (await bench.watch(25)).reasons[0]
    assert bench.calls == calls, "nobody has asked"
    assert (await bench.watch(1, asks=True)).reasons == (named,)
    world.report(b, TreeResumed("www"))
    settled(world)
    assert (await bench.watch(1)).reasons == ()


@pytest.mark.slow
async def test_a_lasting_difference_is_named_beside_steady_changes(nursery: trio.Nursery) -> None:
    world = world_with(b"f")
    a, b = world.hosts
    bench = Bench(world, nursery)
    b.disk.cannot_apply[TreePath(b"f")] = FULL
    world.write(a, b"f", Random(1).randbytes(300_000))
    for number in range(50):
        world.at(world.now + number * 310 * MS, partial(world.write, a, b"log", b"%d" % number))
    assert [one.path for one in (await bench.watch(14, asks=True)).trees[0].differences] == ["f"]


@pytest.mark.slow
async def test_an_idle_host_and_a_copying_one_compare_nothing(nursery: trio.Nursery) -> None:
    world = world_with(b"f", hosts=3)
    bench = Bench(world, nursery)
    assert (await bench.watch(12, asks=True)).in_sync
    for source in world.hosts[:2]:
        source.node.outgoing_batches.pacing.limit(50_000)
        world.write(source, source.name.encode(), Random(source.number).randbytes(900_000))
        assert not (await bench.watch(14, asks=True)).in_sync
        assert (await bench.watch(14, asks=True)).in_sync
    assert not bench.calls
