"""Whatever breaks, a message is delivered to one receiver at a time, in order, and until it is freed."""

from __future__ import annotations

import pytest

from l2sync.replicated import message_queues
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import FreeMessage, QueueChange, QueueResult, ReceiveMessage, ReturnMessage
from tests.simulation.quorum.judge import Broken

from .story import QueueStory

pytestmark = pytest.mark.slow


@pytest.mark.seeds(quick=5, deep=100)
def test_no_message_is_lost_or_has_two_receivers(seed: int) -> None:
    QueueStory(seed).tell()


def test_no_crash_follows_the_end_of_the_faults():
    QueueStory(281518382).tell()


_apply = MessageQueues.apply


def _take_away(self: MessageQueues, number: int, change: QueueChange) -> QueueResult:
    """Make a change, and sometimes give another receiver what somebody has."""
    if isinstance(change, ReceiveMessage) and number % 5 == 0 and self.times:
        _apply(self, number, ReturnMessage(next(iter(self.times))))
    return _apply(self, number, change)


def _lose(self: MessageQueues, number: int, change: QueueChange) -> QueueResult:
    """Make a change, but delete what is given back."""
    return _apply(self, number, FreeMessage(change.token) if isinstance(change, ReturnMessage) else change)


PLANTS = {
    "the master ends deliveries too early": (MessageQueues, "MAX_TIME", MessageQueues.MIN_TIME, "at once|too early"),
    "a message has two receivers": (MessageQueues, "apply", _take_away, "at once|too early"),
    "what comes back is lost": (MessageQueues, "apply", _lose, "lost, though nobody has deleted it"),
    "a later message is first": (message_queues, "heappop", list.pop, "overtakes"),
}


@pytest.mark.parametrize("what", PLANTS)
def test_a_planted_fault_is_found(monkeypatch: pytest.MonkeyPatch, what: str) -> None:
    where, name, wrong, told = PLANTS[what]
    monkeypatch.setattr(where, name, wrong)
    with pytest.raises(Broken, match=told):
        for seed in range(100):
            QueueStory(seed).tell()
