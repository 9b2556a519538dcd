"""The judge itself: it takes what a queue may have told, and notices each kind of fault."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from tests.rig.quorum.queue_history import Holding, QueueHistory, Sending

pytestmark = pytest.mark.slow

LEASE = 40.0


class Queue:
    """A queue that keeps its promises. Faulty ones differ from it in one method."""

    def __init__(self) -> None:
        self.number = 0
        self.waiting: list[tuple[int, bytes]] = []
        self.held: dict[int, tuple[int, bytes, float]] = {}
        self.deliveries: dict[bytes, int] = {}

    def next(self) -> int:
        self.number += 1
        return self.number

    def send(self, payload: bytes) -> None:
        self.waiting.append((self.next(), payload))

    def receive(self, now: float) -> tuple[int, bytes, int]:
        for token, (_, _, until) in list(self.held.items()):
            if until < now:
                self.give_back(token)
        token = self.next()
        if not self.waiting:
            return 0, b"", 0
        message = self.take()
        self.held[token] = *message, now + LEASE
        self.deliveries[message[1]] = self.deliveries.get(message[1], 0) + 1
        return token, message[1], self.deliveries[message[1]]

    def take(self) -> tuple[int, bytes]:
        return self.waiting.pop(0)

    def free(self, token: int) -> bool:
        return self.held.pop(token, None) is not None

    def give_back(self, token: int) -> bool:
        held = self.held.pop(token, None)
        if held:
            self.waiting.append(held[:2])
            self.waiting.sort()
        return held is not None


class Loses(Queue):
    def send(self, payload: bytes) -> None:
        if self.number % 50 != 7:
            super().send(payload)


class LosesWhatComesBack(Queue):
    def give_back(self, token: int) -> bool:
        return self.free(token)


class HasTwoReceivers(Queue):
    def take(self) -> tuple[int, bytes]:
        return self.waiting[0] if self.number % 50 == 7 else super().take()


class Swaps(Queue):
    def take(self) -> tuple[int, bytes]:
        return self.waiting.pop(len(self.waiting) > 6)


class ForgetsThePlace(Queue):
    def give_back(self, token: int) -> bool:
        held = self.held.pop(token, None)
        if held:
            self.waiting.append((self.next(), held[1]))
        return held is not None


class DeletesNothing(Queue):
    def free(self, token: int) -> bool:
        return token % 50 == 7 or super().free(token)


class Overlooks(Queue):
    def receive(self, now: float) -> tuple[int, bytes, int]:
        return (0, b"", 0) if self.number % 50 == 7 and self.next() else super().receive(now)


class EndsTooEarly(Queue):
    def free(self, token: int) -> bool:
        return token % 50 != 7 and super().free(token)


class DeliversToNobody(Queue):
    def receive(self, now: float) -> tuple[int, bytes, int]:
        if self.waiting and self.number % 50 == 7:
            super().receive(now)
        return super().receive(now)


class GoesBack(Queue):
    def next(self) -> int:
        return super().next() + (200 if self.number % 100 == 7 else 0)


FAULTS = {
    Loses: "lost, and never delivered",
    LosesWhatComesBack: "lost, though nobody has deleted it",
    HasTwoReceivers: "two receivers have a message at once",
    Swaps: "overtakes",
    ForgetsThePlace: "overtakes",
    DeletesNothing: "delivered after it was deleted",
    Overlooks: "nothing was said to wait",
    EndsTooEarly: "taken away from its receiver too early",
    DeliversToNobody: "came to nobody",
    GoesBack: "has a smaller token",
}


def tell(queue: Queue, seed: int) -> QueueHistory:
    """Let eight clients use a queue at once. Some answers get lost, and some receivers give up."""
    rng, history, now = Random(seed), QueueHistory(), 0.0
    has: list[Holding] = []
    for number in range(400):
        # Each operation happens at `now`. It began before, and ends later, so it overlaps others.
        now += 1
        start, end = now - rng.uniform(0, 8), now + rng.uniform(0, 8)
        unanswered = rng.random() < 0.05
        what = rng.choice(["send", "send", "receive", "receive", "free", "free", "return"]) if number < 300 else "last"
        if what == "send":
            history.sent.append(Sending(b"%d" % number, start, inf if unanswered else end))
            if not unanswered or rng.random() < 0.5:
                queue.send(b"%d" % number)
        elif what in ("receive", "last"):
            now += LEASE if what == "last" else 0
            start, end = (now, now) if what == "last" else (start, end)
            token, payload, deliveries = queue.receive(now)
            if unanswered and what != "last":
                history.unanswered.append(start)
                if token and rng.random() < 0.5:  # it never came to its receiver
                    queue.give_back(token)
                    queue.deliveries[payload] -= 1
            elif token:
                has.append(Holding(payload, token, deliveries, start, end, start + LEASE))
                history.held.append(has[-1])
            else:
                history.empty.append((start, end))
            if token and what == "last":
                has[-1].free_asked, has[-1].freed = now, queue.free(token)
        elif ready := [one for one in has if one.end <= now]:
            has.remove(one := rng.choice(ready))
            let_go(queue, one, what, now, unanswered)
    return history


def let_go(queue: Queue, one: Holding, what: str, now: float, unanswered: bool) -> None:
    if what == "free":
        one.free_asked, done = now, queue.free(one.token)
        one.freed = done and not unanswered
    else:
        one.return_asked, done = now, queue.give_back(one.token)
        one.returned = now if done and not unanswered else inf
    if not done and not unanswered:
        one.refused = now


@pytest.mark.system
def test_what_a_right_queue_tells_is_accepted() -> None:
    for seed in range(300):
        assert list(tell(Queue(), seed).faults()) == [], seed


@pytest.mark.parametrize("queue", FAULTS, ids=lambda queue: queue.__name__)
def test_each_fault_is_noticed(queue: type[Queue]) -> None:
    told = [fault for seed in range(20) for fault in tell(queue(), seed).faults()]
    assert any(FAULTS[queue] in fault for fault in told), told[:5]


def test_a_message_from_nowhere_is_noticed() -> None:
    history = QueueHistory(held=[Holding(b"x", 1, 1, 0, 1, 9)])
    assert list(history.faults()) == ["these were never sent: [b'x']"]
