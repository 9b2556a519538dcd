"""A message queue of real agents under faults. `tools/soak --queues` runs it for longer than the tests do.

Eight senders and eight receivers work through all agents. Meanwhile masters are killed, stopped and cut off. Sometimes
a receiver gives its message back, or forgets it. Afterwards `queue_history` judges what everybody was told.
"""

from __future__ import annotations

import contextlib
import shutil
import signal
import tempfile
import threading
import time
from collections.abc import Callable
from functools import partial
from itertools import islice
from pathlib import Path
from random import Random
from typing import TypeVar

import msgspec

from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.queues import (
    FreeMessageQuery,
    MessageInfo,
    QueuesInfo,
    QueuesQuery,
    ReceiveMessageQuery,
    ReturnMessageQuery,
    SendMessageQuery,
)
from l2sync.schema.quorum import QuorumInfo, QuorumStatusQuery
from tests.rig.agents import Agent, Cluster, wait

from .faults import found_quorum
from .queue_history import Holding, QueueHistory, Sending

_QUEUE = 7
_LEASE_S = 5.0
_CLIENTS = 8
_MOST_WAITING = 500
"""Senders pause while so many messages are not deleted. A queue that is full refuses messages."""
_PATIENCE_S = 120
_T = TypeVar("_T")


class _Unknown(Exception):
    """Nobody knows whether it was done."""


class QueueUsers:
    """Threads that send and receive through random agents, and record what they were told."""

    def __init__(self, agents: list[Agent], seed: int, messages: int) -> None:
        self.history = QueueHistory()
        self._agents, self._wanted = agents, messages
        self._lock = threading.Lock()
        self._safe = self._deleted = 0
        """How many messages are sent, and how many deleted, as far as this is known."""
        self._finished: dict[int, Holding] = {}
        """What each receiver deletes with its next request."""
        self._ends = threading.Event()
        self._broken: list[BaseException] = []
        self._senders = self._start(self._send, f"{seed} sender")
        self._receivers = self._start(self._receive, f"{seed} receiver")

    def _start(self, work: Callable[[Client, Random], None], seed: str) -> list[threading.Thread]:
        rngs = [Random(f"{seed} {number}") for number in range(_CLIENTS)]
        threads = [threading.Thread(target=self._run, args=(work, rng)) for rng in rngs]
        for thread in threads:
            thread.start()
        return threads

    def have_sent(self, seconds: float) -> bool:
        """Wait up to so many seconds until as many messages as wanted are safe. Returns whether they are."""
        end = time.monotonic() + seconds
        for thread in self._senders:
            thread.join(max(0, end - time.monotonic()))
        return not any(thread.is_alive() for thread in self._senders)

    def end(self) -> None:
        """Have all finish. Raises what has ended one of them."""
        self._ends.set()
        for thread in [*self._senders, *self._receivers]:
            thread.join()
        if self._broken:
            raise self._broken[0]

    def _run(self, work: Callable[[Client, Random], None], rng: Random) -> None:
        """Do one thing after the other with one agent, and go to another one when it fails."""
        while not self._is_over(work):
            try:
                with Client(rng.choice(self._agents).socket) as client:
                    while not self._is_over(work):
                        work(client, rng)
            except NoAgent, _Unknown:
                self._ends.wait(rng.uniform(0, 0.5))
            except BaseException as error:
                self._broken.append(error)
                raise

    def _is_over(self, work: Callable[[Client, Random], None]) -> bool:
        return self._ends.is_set() or bool(self._broken) or (work == self._send and self._safe >= self._wanted)

    def _send(self, client: Client, rng: Random) -> None:
        if self._safe - self._deleted > _MOST_WAITING:
            self._ends.wait(0.05)
            return
        message = Sending(b"%016x" % rng.getrandbits(64), time.monotonic())
        self.history.sent.append(message)
        _ask(partial(client.request, SendMessageQuery(_QUEUE, message.payload)))
        message.end = time.monotonic()
        with self._lock:
            self._safe += 1

    def _receive(self, client: Client, rng: Random) -> None:
        me, start = threading.get_ident(), time.monotonic()
        query = ReceiveMessageQuery(_QUEUE, f"receiver {me}", _LEASE_S, wait_s=1)
        if (finished := self._finished.pop(me, None)) is not None:
            finished.free_asked = start
            query = msgspec.structs.replace(query, free=finished.token)
        try:
            got = _ask(partial(client.ask, query, MessageInfo))
        except _Unknown:
            self.history.unanswered.append(start)
            raise
        except RequestFailed:
            if finished is None:
                raise
            finished.refused = time.monotonic()
            return
        end = time.monotonic()
        if finished:
            self._freed(finished)
        if not got.token:
            self.history.empty.append((start, end))
            return
        one = Holding(got.payload, got.token, got.deliveries, start, end, start + _LEASE_S)
        self.history.held.append(one)
        chance = rng.random()
        if chance < 0.01:
            one.return_asked = time.monotonic()
            if self._done(one, partial(client.request, ReturnMessageQuery(one.token))):
                one.returned = time.monotonic()
        elif chance < 0.5:
            self._finished[me] = one
        elif chance < 0.998:  # the others forget it, as somebody who is killed does
            one.free_asked = time.monotonic()
            if self._done(one, partial(client.request, FreeMessageQuery(one.token))):
                self._freed(one)

    def _freed(self, one: Holding) -> None:
        one.freed = True
        with self._lock:
            self._deleted += 1

    def _done(self, one: Holding, request: Callable[[], object]) -> bool:
        """Whether the request was granted. It is refused if the receiver does not have the message any more."""
        try:
            _ask(request)
        except RequestFailed:
            one.refused = time.monotonic()
            return False
        return True


def _ask(request: Callable[[], _T]) -> _T:
    """Raises _Unknown, and RequestFailed if the quorum has refused it."""
    try:
        return request()
    except NoAgent as error:
        raise _Unknown from error
    except RequestFailed as error:
        if error.code == "failed":
            raise
        raise _Unknown from error


def _master(agents: list[Agent]) -> Agent | None:
    """The agent that is the master, as most of them say."""
    told = []
    for agent in agents:
        with contextlib.suppress(NoAgent, RequestFailed), Client(agent.socket) as client:
            told.append(client.ask(QuorumStatusQuery(), QuorumInfo).master)
    name = max(told, key=told.count, default="")
    return next((agent for agent in agents if name == f"web{agent.number}"), None)


def trouble(cluster: Cluster, rng: Random) -> str:
    """Break something, mend it after a while, and say what it was. Mostly the master is the one that suffers."""
    master = _master(cluster.agents) if rng.random() < 0.8 else None
    agent = master or rng.choice(cluster.agents)
    how, seconds = rng.choice(["kill", "kill", "cut off", "cut off one way", "stop"]), rng.uniform(1, 2 * _LEASE_S)
    process = agent.process
    assert process is not None
    if how == "kill":
        agent.end(signal.SIGKILL)
        time.sleep(seconds)
        agent.start()
    elif how == "stop":
        process.send_signal(signal.SIGSTOP)
        try:
            time.sleep(seconds)
        finally:  # also if the test is interrupted: users would wait for a stopped agent for ever
            process.send_signal(signal.SIGCONT)
    else:
        cluster.lab.split(agent.host, one_way=how == "cut off one way")
        time.sleep(seconds)
        cluster.lab.split()
    return f"{how} for {seconds:.0f} s: web{agent.number}"


def _is_empty(agent: Agent) -> bool:
    with contextlib.suppress(NoAgent, RequestFailed), Client(agent.socket) as client:
        return not any(one.waiting or one.held for one in client.ask(QueuesQuery(_QUEUE), QueuesInfo).queues)
    return False


def hand_out(place: Path, seed: int, messages: int, period_s: float, tell: bool = False) -> QueueHistory:
    """Pass so many messages through a queue, with a fault in each period.

    Raises AssertionError if the queue breaks a promise.
    """
    rng = Random(seed)
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 3)
        users = QueueUsers(cluster.agents, seed, messages)
        try:
            while not users.have_sent(period_s):
                what = trouble(cluster, rng)
                if tell:
                    sent, held = len(users.history.sent), len(users.history.held)
                    print(f"{time.strftime('%H:%M:%S')} {what}; {sent} sends, {held} deliveries", flush=True)
            assert wait(partial(_is_empty, cluster.agents[0]), _PATIENCE_S), "the queue does not become empty"
        finally:
            users.end()
    faults = list(islice(users.history.faults(), 10))
    assert not faults, "\n".join(faults)
    return users.history


def soak_queues(seed: int, messages: int) -> int:
    """Pass so many messages through a queue, with a fault each half minute. Returns 1 if a promise was broken."""
    place, began = Path(tempfile.mkdtemp(prefix="l2s-queues-", dir="/dev/shm")), time.monotonic()
    try:
        history = hand_out(place, seed, messages, 30, tell=True)
    except AssertionError as broken:
        print(f"FAILED: {broken}")
        return 1
    finally:
        shutil.rmtree(place, ignore_errors=True)
    again = len(history.held) - len({one.payload for one in history.held})
    print(f"{len(history.sent)} messages in {time.monotonic() - began:.0f} s: none is lost, and {again} came again")
    return 0
