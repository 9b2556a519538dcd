"""The driver: effects in order, persistence before sending, time when all is done, trouble survived."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import cast

import pytest
import trio
import trio.lowlevel
from trio.testing import wait_all_tasks_blocked

from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.runtime import frame_reader, standby_pings
from l2sync.agent.runtime.crash_marker import CrashMarker
from l2sync.agent.runtime.disk_jobs import DiskJobs
from l2sync.agent.runtime.driver import CHANGES_PER_PING, Driver
from l2sync.agent.runtime.tree_executor import TreeExecutor
from l2sync.base.wakeups import Urgency
from l2sync.consensus import Envelope, Member, Send
from l2sync.consensus.messages import Submit
from l2sync.frames import Kind
from l2sync.link.base import SENDS_NOTHING
from l2sync.modtree import Kind as EntryKind
from l2sync.modtree import Observation, TreePath
from l2sync.node import api
from l2sync.store import Paused, TreeStore
from tests.rig.agent_parts import NO_HANDLERS, ignore, watch_of

from .fakes import FakeLink, FakeNode, until


class Bench:
    """A driver with a fake node on a fake link; ``order`` notes what was done."""

    def __init__(self) -> None:
        self.node, self.link = FakeNode(), FakeLink()
        self.remembered: list[Mapping[str, int]] = []
        self.clock: Callable[[], int] = time.monotonic_ns
        self.remember: Callable[[Mapping[str, int]], None] = self.remembered.append
        self.quorum: Callable[..., None] = ignore
        handlers = NO_HANDLERS._replace(
            save_registry=lambda registry: self.remember(registry),
            quorum_message=lambda envelope, size: self.quorum(envelope, size),
            quorum_peer_lost=lambda name: self.quorum(name),
        )
        self.driver = Driver(self.node, self.link, handlers, CoalescedTimers(), lambda: self.clock())

    def poke(self, *effects: api.Effect) -> None:
        self.node.effects += effects
        self.driver.report(api.TreeResumed("t"))


class SlowExecutor:
    """Persists when the test says so."""

    def __init__(self, errors: int = 0, error: Exception | None = None) -> None:
        self.allowed = trio.Event()
        self.error = error or OSError(28, "no space left")
        self.done: list[object] = []
        self.errors = errors

    async def persist(self, effect: api.Persist) -> None:
        await self.allowed.wait()
        if self.errors:
            self.errors -= 1
            raise self.error
        self.done.append(effect)

    def carry_out(self, effect: object) -> None:
        self.done.append(effect)

    def read_chunks(self, effect: api.ReadChunks, urgency: Urgency) -> None:
        self.done.append(effect)


@asynccontextmanager
async def bench() -> AsyncIterator[Bench]:
    made = Bench()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(made.driver.run)
        await wait_all_tasks_blocked()
        yield made
        nursery.cancel_scope.cancel()
    made.link.close()


async def test_frames_reach_the_node_and_effects_the_link():
    async with bench() as b:
        b.link.other.send(b"frame")
        await until(lambda: b"frame" in b.node.seen)
        b.poke(api.Send(b"out", None))
        await wait_all_tasks_blocked()
        assert b.link.sent == [b"out"] and b.node.seen[0] == "start"


async def test_nothing_is_sent_before_what_it_tells_of_is_durable():
    async with bench() as b:
        tree_executor = SlowExecutor()
        b.driver.tree_executors["t"] = cast(TreeExecutor, tree_executor)
        b.poke(api.Persist("t", (), 1), api.Send(b"after", None))
        await wait_all_tasks_blocked()
        assert b.link.sent == []
        tree_executor.allowed.set()
        await wait_all_tasks_blocked()
        assert b.link.sent == [b"after"] and len(tree_executor.done) == 1


async def test_content_is_read_once_and_while_the_index_is_being_written(autojump_clock: object):
    async with bench() as b:
        tree_executor = b.driver.tree_executors["t"] = SlowExecutor(errors=1)
        read, store = api.ReadChunks("t", (1, 1), ()), api.Discard("t", (1, 1))
        b.poke(api.Persist("t", (), 1), api.Send(b"after", None), read, store)
        await wait_all_tasks_blocked()
        assert tree_executor.done == [read] and b.link.sent == []
        tree_executor.allowed.set()
        await until(lambda: store in tree_executor.done)
        assert tree_executor.done.count(read) == 1 and b.link.sent == [b"after"]


async def test_an_index_that_cannot_be_written_holds_everything_until_it_can(autojump_clock: object):
    async with bench() as b:
        tree_executor = SlowExecutor(errors=2)
        tree_executor.allowed.set()
        b.driver.tree_executors["t"] = cast(TreeExecutor, tree_executor)
        b.poke(api.Persist("t", (), 1), api.Send(b"after", None))
        await trio.sleep(0.5)
        assert b.link.sent == [] and "no space" in (b.driver.effect_runner.stuck or "")
        await trio.sleep(2)
        assert b.link.sent == [b"after"] and b.driver.effect_runner.stuck is None


async def test_while_the_index_is_written_peers_hear_that_the_node_is_alive(autojump_clock: object):
    async with bench() as b:
        tree_executor = SlowExecutor()
        b.driver.tree_executors["t"] = cast(TreeExecutor, tree_executor)
        b.poke(api.Persist("t", (), 1), api.Send(b"after", None))
        await trio.sleep(2.2)
        assert b.link.sent == [b"alive"] * 4
        tree_executor.allowed.set()
        await trio.sleep(10)
        assert b.link.sent[4:] == [b"after"]


async def test_pings_go_on_while_the_node_judges_a_large_scan(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(standby_pings, "INTERVAL_S", 0.001)
    async with bench() as b:
        heard: list[int] = []

        def judge(event: api.DiskEvent, now: int) -> None:
            end = time.monotonic() + 60
            while len(b.link.sent) < 3 and time.monotonic() < end:
                time.sleep(0.001)
            heard.append(len(b.link.sent))

        monkeypatch.setattr(b.node, "disk_reported", judge)
        gone = Observation(path=TreePath(b"f"), kind=EntryKind.TOMBSTONE)
        b.driver.report(api.Observed("t", (gone,) * 3 * CHANGES_PER_PING))
        assert heard == [3] and b.link.sent == [b"alive"] * 3


async def test_disk_work_goes_to_the_executor_of_its_tree():
    async with bench() as b:
        tree_executor, other = SlowExecutor(), SlowExecutor()
        b.driver.tree_executors |= {"t": cast(TreeExecutor, tree_executor), "u": cast(TreeExecutor, other)}
        work = [api.Discard("t", (1, 2)), api.Rescan("t", None)]
        b.poke(*work)
        await wait_all_tasks_blocked()
        assert tree_executor.done == work and other.done == []


async def test_a_full_socket_holds_time_back_and_loses_nothing(autojump_clock: object):
    async with bench() as b:
        b.link.full, b.link.queue_full = 5, True
        b.node.deadline = 0
        b.poke(api.Send(b"one", None), api.Send(b"two", None))
        await trio.lowlevel.checkpoint()
        await trio.lowlevel.checkpoint()
        assert b.node.timers == 0
        await trio.sleep(1)
        assert b.link.sent == [b"one", b"two"] and b.node.timers == 1


async def test_frames_that_the_interface_never_takes_hold_up_no_others(autojump_clock: object):
    """As a veth does whose peer has a smaller MTU."""
    async with bench() as b:
        send, b.link.queue_full = b.link.send, True
        b.link.send = lambda payload, address=None: len(payload) < 5 and send(payload, address)
        b.poke(*[api.Send(b"large", None)] * 100, api.SendRun([b"one", b"large"], None), api.Send(b"ping", None))
        await trio.sleep(1)
        assert b.link.sent == [b"one", b"ping"]


@pytest.mark.parametrize("queue_full", [False, True], ids=["socket", "queue"])
async def test_a_link_that_never_drains_holds_up_no_timer_and_is_named(queue_full: bool, autojump_clock: object):
    async with bench() as b:
        # Given a socket that never becomes writable
        with socket.socket(fileno=socket.dup(b.link.fileno())) as own, contextlib.suppress(BlockingIOError):
            while own.send(b"x", socket.MSG_DONTWAIT):
                pass
        b.link.full, b.link.queue_full = 10**9, queue_full
        # Then the node gets the time after one wait, and later without any
        for timers, patience in enumerate((1.5, 0.01, 0.01), 1):
            b.node.deadline = 0
            b.poke(*[api.Send(b"lost", None)] * 100)
            await trio.sleep(patience)
            assert b.node.timers == timers
            await trio.sleep(2)
        assert b.driver.reader.link_down == f"fake0: {SENDS_NOTHING}"
        # When it takes frames again, then a full socket is waited for as before
        b.link.full, b.link.room, b.node.deadline = 0, 1, 0
        b.poke(api.Send(b"one", None), api.Send(b"two", None))
        await trio.sleep(1)
        assert b.link.sent == [b"one", b"two"] and b.driver.reader.link_down is None


@pytest.mark.parametrize("refused", range(1, 4))
async def test_what_a_full_socket_left_of_a_run_goes_out_next_and_in_order(refused: int, autojump_clock: object):
    async with bench() as b:
        b.link.room, b.link.queue_full = refused, True
        run = [bytes([number]) for number in range(4)]
        b.poke(api.SendRun(run, None), api.Send(b"after", None))
        await trio.sleep(1)
        assert b.link.sent == [*run, b"after"]


async def test_a_deadline_is_kept_though_the_node_names_later_ones_while_frames_come():
    async with bench() as b:
        now = 1_000_000_000
        b.clock = lambda: now
        b.node.deadline = now + 20_000_000
        for _ in range(2):
            b.poke()
            await wait_all_tasks_blocked()
            assert b.node.timers == 0
            now += 10_000_000
            b.node.deadline = now + 3_600_000_000_000
        b.poke()
        await until(lambda: b.node.timers)


async def test_a_deadline_that_was_taken_back_is_forgotten_in_a_lull():
    async with bench() as b:
        now = 1_000_000_000
        b.clock = lambda: now
        b.node.deadline = now + 20_000_000
        b.poke()
        await wait_all_tasks_blocked()
        b.node.deadline = now + 3_600_000_000_000
        now += 10_000_000
        b.poke()
        await wait_all_tasks_blocked()
        now += 500_000_000
        b.poke()
        await wait_all_tasks_blocked()
        assert b.node.timers == 0


PING = (b"L2\x01\x08ping", b"\x04" * 6)
AHEAD = (b"L2\x01\x84entries", b"\x04" * 6)
"""Frames that wake nobody."""
CHANGE = b"L2\x01" + bytes([Kind.DATA])
DECISION = b"L2\x01" + bytes([Kind.DECISION])


async def test_what_more_follows_upon_is_handed_over_before_it_and_a_ping_later():
    async with bench() as b:
        b.link.unhurried = [PING, AHEAD]
        await trio.sleep(0.01)
        assert b.node.seen == ["start"]
        b.link.other.send(CHANGE)
        await until(lambda: CHANGE in b.node.seen)
        assert b.node.seen == ["start", AHEAD[0], CHANGE]
        b.driver.catch_up()
        assert b.node.seen[-1] == PING[0]


async def test_no_ping_is_told_after_what_was_decided_since():
    async with bench() as b:
        b.link.unhurried = [PING]
        b.link.other.send(CHANGE)
        await until(lambda: CHANGE in b.node.seen)
        b.link.unhurried = [AHEAD, PING]
        b.link.other.send(DECISION)
        await until(lambda: DECISION in b.node.seen)
        assert b.node.seen == ["start", CHANGE, AHEAD[0], PING[0], PING[0], DECISION]


async def test_pings_are_passed_on_before_digests_whose_reply_depends_on_them():
    async with bench() as b:
        digests = b"L2\x01" + bytes([Kind.UPDTREE])
        b.link.unhurried = [PING]
        b.link.other.send(digests)
        await until(lambda: digests in b.node.seen)
        assert b.node.seen == ["start", PING[0], digests]


async def test_a_flood_of_pings_neither_keeps_the_agent_from_its_work_nor_fills_its_memory():
    async with bench() as b:
        b.link.flood = PING
        b.node.deadline = b.clock()
        b.poke(api.Send(b"work", None))
        await until(lambda: b.link.sent == [b"work"] and b.node.timers)
        handed_over = b.node.seen.count(PING[0])
        for number in range(10):
            b.link.other.send(CHANGE + bytes([number]))
            await until(lambda n=number: CHANGE + bytes([n]) in b.node.seen)
        read = b.link.unhurried_read
        assert handed_over > 0 and read - b.node.seen.count(PING[0]) < 2048


async def test_what_nobody_waits_for_is_read_while_it_floods_before_the_buffer_is_full(
    monkeypatch: pytest.MonkeyPatch,
):
    """Given that no other frame comes and no time is due: a full buffer would drop the honest ones among them."""
    monkeypatch.setattr(frame_reader, "CALM", 2)
    async with bench() as b:
        b.link.unhurried = [PING] * 300
        b.link.other.send(CHANGE)
        await until(lambda: CHANGE in b.node.seen)
        for number in range(10):
            b.link.unhurried += [PING] * 200 + [(AHEAD[0] + bytes([number]), AHEAD[1])]
            await until(lambda n=number: AHEAD[0] + bytes([n]) in b.node.seen)
        read = b.link.unhurried_read
        b.link.unhurried = [PING] * 2
        await until(lambda: b.link.unhurried_read == read + 2)
        await until(lambda: not b.driver.reader.flood.is_set())
        b.link.unhurried = [PING] * 2
        await wait_all_tasks_blocked(0.05)
        assert b.link.unhurried_read == read + 2, "after the flood, they wait again"


async def test_frames_of_strangers_are_looked_at_now_and_then_and_few_of_them():
    async with bench() as b:
        now = b.clock()
        b.clock = lambda: now
        for _ in range(20):
            b.link.strangers = [PING] * 1000
            b.driver.catch_up()
        assert 0 < b.node.seen.count(PING[0]) <= 64


async def test_the_link_hears_whom_the_node_wants_to_hear_before_anything_is_sent_to_them():
    async with bench() as b:
        b.poke(api.Hear(frozenset({1, 2})), api.Send(b"answer", None))
        await until(lambda: b.link.sent == [b"answer"])
        assert b.link.heard == {1, 2}


async def test_a_filter_that_the_kernel_has_no_room_for_stops_nothing():
    async with bench() as b:
        b.link.no_room = True
        b.poke(api.Hear(frozenset({1, 2})), api.Send(b"answer", None))
        await until(lambda: b.link.sent == [b"answer"])
        b.link.other.send(b"frame")
        await until(lambda: b"frame" in b.node.seen)
        assert not b.node.broken_off


async def test_time_never_goes_back():
    async with bench() as b:
        for number in range(20):
            b.link.unhurried = [PING, AHEAD, PING]
            b.link.other.send(b"frame")
            b.node.deadline = b.clock() + 100_000
            await until(lambda n=number: b.node.seen.count(b"frame") > n and b.node.timers > n)
        assert b.node.times == sorted(b.node.times)


async def test_what_nobody_waits_for_is_handed_over_before_time_is():
    async with bench() as b:
        b.link.unhurried = [PING]
        b.node.handle_timer = lambda now: b.node.seen.append("timer")
        b.node.deadline = b.clock() + 1_000_000
        b.poke()
        await until(lambda: "timer" in b.node.seen)
        assert b.node.seen.index(PING[0]) < b.node.seen.index("timer")


async def test_pings_do_not_hold_up_a_small_change():
    async with bench() as b:
        b.link.unhurried, b.node.hurried = [PING], True
        b.node.deadline = b.clock()
        b.poke()
        await until(lambda: b.node.timers > 0)
        assert PING[0] not in b.node.seen


async def test_what_is_waited_for_all_the_same_is_looked_for():
    async with bench() as b:
        b.node.ping_urgency = Urgency.SOON
        b.poke()
        await wait_all_tasks_blocked()
        assert b.node.timers == 0
        b.link.unhurried = [PING]
        await until(lambda: PING[0] in b.node.seen)
        assert b.node.timers == 0, "no other reason has woken the agent"


async def test_a_link_that_goes_down_and_comes_up_is_survived(autojump_clock: object):
    async with bench() as b:
        b.link.down = True
        b.link.other.send(b"x")
        await trio.sleep(0.1)
        assert b.driver.reader.link_down is not None
        b.poke(api.Send(b"lost", None))
        await trio.sleep(1)
        b.link.down = False
        await trio.sleep(1)
        assert b.driver.reader.link_down is None and b.link.reopened == 1
        b.poke(api.Send(b"there", None))
        await trio.sleep(0.1)
        assert b.link.sent == [b"there"]


@pytest.mark.usefixtures("silent")
async def test_a_frame_that_the_node_fails_on_does_not_end_the_agent():
    async with bench() as b:
        b.node.fail_on = b"bad"
        b.link.other.send(b"bad")
        b.link.other.send(b"good")
        await until(lambda: b"good" in b.node.seen)
        assert b.driver.reader.faults == 1 and len(b.node.broken_off) == 1


def raising(*arguments: object) -> None:
    raise KeyError("a bug")


async def test_a_fault_of_the_whole_node_ends_the_driver_in_the_open():
    made = Bench()
    made.node.contains = False
    made.node.disk_reported = raising
    with pytest.RaisesGroup(KeyError, flatten_subgroups=True):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(made.driver.run)
            await wait_all_tasks_blocked()
            made.driver.report(api.TreeResumed("t"))
    made.link.close()
    assert len(made.node.broken_off) == 1, "the node was asked whether it can go on"


@pytest.mark.parametrize("verb", ["disk_reported", "handle_timer", "submit", "tell_wall", "resumed", "next_deadline"])
async def test_a_fault_at_one_tree_leaves_the_driver_at_its_work(verb: str):
    async with bench() as b:
        sound = getattr(b.node, verb)

        def once(*arguments: object) -> object:
            setattr(b.node, verb, sound)
            raise KeyError("a bug")

        setattr(b.node, verb, once)
        b.node.deadline = b.clock()
        b.driver.report(api.TreeResumed("t"))
        b.driver.tell_wall()
        b.driver.resumed("it slept")
        number, answer = await b.driver.ask(lambda number: api.FlushRequest(number)) if verb == "submit" else (0, None)
        assert answer is None or (answer.request == number and not answer.ok and "a bug" in answer.detail)
        await until(lambda: b.node.broken_off)
        ((error, _),) = b.node.broken_off
        assert isinstance(error, KeyError)
        b.poke(api.Send(b"still there", None))
        await until(lambda: b.link.sent == [b"still there"])


async def test_what_can_never_be_written_to_an_index_holds_up_no_other_tree():
    async with bench() as b:
        tree_executor = SlowExecutor(errors=1, error=OverflowError("Python int too large to convert to SQLite INTEGER"))
        tree_executor.allowed.set()
        b.driver.tree_executors["t"] = cast(TreeExecutor, tree_executor)
        b.poke(api.Persist("t", (), 1), api.Send(b"another tree's", None))
        await until(lambda: b.link.sent == [b"another tree's"])
        assert [tree for _, tree in b.node.broken_off] == ["t"] and b.driver.effect_runner.stuck is None


async def test_what_is_known_of_others_is_written_as_soon_as_it_can_be(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
):
    async def inline(work: Callable[..., None], *arguments: object) -> None:
        """The test's clock would jump while a thread works."""
        await trio.lowlevel.checkpoint()
        work(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", inline)
    async with bench() as b:
        full = [OSError(28, "no space left")]

        def remember(registry: Mapping[str, int]) -> None:
            if full:
                raise full.pop()
            b.remembered.append(registry)

        b.remember = remember
        b.poke(api.RememberIds({"a": 1}))
        await until(lambda: b.driver.effect_runner.stuck is not None)
        await until(lambda: b.driver.effect_runner.stuck is None)
        await trio.sleep(10)
        assert b.remembered == [{"a": 1}] and b.driver.effect_runner.stuck is None


async def test_a_question_is_answered():
    async with bench() as b:
        b.node.answer = lambda request: [api.Answer(request.request, True, "yes")]
        number, answer = await b.driver.ask(lambda number: api.FlushRequest(number))
        assert answer == api.Answer(number, True, "yes")


async def test_a_question_that_nobody_waits_for_any_more_is_cancelled():
    async with bench() as b:
        with trio.move_on_after(0.01):
            await b.driver.ask(lambda number: api.LockRequest(number, "t", ()))
        assert isinstance(b.node.seen[-1], api.CancelRequest)


async def test_ids_are_remembered_and_goodbye_is_said():
    async with bench() as b:
        b.poke(api.RememberIds({"a": 1}))
        await until(lambda: b.remembered)
        await b.driver.leave()
        assert b.remembered == [{"a": 1}] and b.link.sent == [b"bye"]


@pytest.mark.slow
async def test_a_new_replica_is_written_to_the_index(tmp_path):
    from l2sync.agent.runtime.worker import Worker
    from l2sync.store import TreeOptions

    async with bench() as b:
        worker = Worker("t")
        (tmp_path / "root").mkdir()
        store = await worker.run(
            lambda: TreeStore.open("t", tmp_path / "root", tmp_path / "state", TreeOptions(), "me")
        )
        b.driver.tree_executors["t"] = watch_of(
            DiskJobs("t", store, worker, b.driver.report, CrashMarker(tmp_path / "t.atwork")), pytest.fail
        ).tree_executor
        b.poke(api.ReplaceReplicaId("t", 77, 5))
        b.poke(api.Send(b"after", None))
        await until(lambda: b.link.sent)
        assert await worker.run(lambda: store.replica) == 77

        refusals = [Paused("the index cannot be used"), None]
        renew = store.new_replica

        def reluctant(replica, counter):
            if refusals and (refusal := refusals.pop(0)) is not None:
                raise refusal
            return renew(replica, counter)

        store.new_replica = reluctant
        b.link.sent.clear()
        b.poke(api.ReplaceReplicaId("t", 78, 0))
        b.poke(api.Send(b"after that", None))
        await until(lambda: b.link.sent)
        assert not refusals and await worker.run(lambda: store.replica) == 78
        await worker.run(store.close)
        await worker.close()


async def test_what_a_frame_asks_for_is_done_at_once_and_the_rest_in_order():
    """Given a conductor at rest, when an event comes, then its frames are out before anybody gets a turn."""
    async with bench() as b:
        tree_executor = b.driver.tree_executors["t"] = SlowExecutor()
        b.poke(api.Send(b"one", None), api.Discard("t", (1, 1)))
        assert b.link.sent == [b"one"] and len(tree_executor.done) == 1
        b.poke(api.Send(b"two", None), api.Persist("t", (), 1), api.Send(b"three", None))
        b.poke(api.Send(b"four", None))
        tree_executor.allowed.set()
        await wait_all_tasks_blocked()
        assert b.link.sent == [b"one", b"two", b"three", b"four"]


@pytest.mark.system
async def test_an_error_in_the_quorum_does_not_stop_the_sync(monkeypatch: pytest.MonkeyPatch):
    async with bench() as b:

        def fail(*_: object) -> None:
            raise RuntimeError("a bug")

        b.node.contains = False
        b.quorum = fail
        monkeypatch.setattr(b.node, "send_quorum", fail)
        message = Envelope(0, Member("web1"), Submit(1, 2, b""))
        b.poke(api.QuorumMessage(message, 1), api.QuorumPeerLost("web1"), api.Send(b"after", None))
        b.driver.send_quorum([Send("web1", message)])
        await wait_all_tasks_blocked()
        assert b.link.sent == [b"after"] and not b.node.broken_off


async def test_housekeeping_does_not_run_during_a_small_change_but_with_the_ack_after_it():
    async with bench() as b, trio.open_nursery() as nursery:
        timers, ack = b.driver.coalesced_timers, b"L2\x01" + bytes([Kind.ACK])
        nursery.start_soon(timers.sleep, 0, 3600)
        await wait_all_tasks_blocked()
        b.link.other.send(CHANGE)
        await until(lambda: CHANGE in b.node.seen)
        b.poke(api.RememberIds({}))  # wakes the driver's task, as a write to the index does
        await until(lambda: bool(b.remembered))
        await wait_all_tasks_blocked()
        assert len(timers.due) == 1
        b.link.other.send(ack)
        await until(lambda: len(timers.due) == 0)
