"""An outage of what the workers need makes no dead letters, also if the master fails meanwhile."""

from __future__ import annotations

import msgspec
import pytest

from l2sync.replicated import Refused, ReplicatedState, Result, pack, result_of
from l2sync.replicated.commands import Upgrade
from l2sync.replicated.queue_commands import (
    Affected,
    ClearQueue,
    Delivery,
    FreeMessage,
    QueueChange,
    QueueState,
    ReceiveMessage,
    RedriveQueue,
    RetryMessage,
    ReturnMessage,
    SendMessage,
)
from l2sync.schema.queues import RETRY_DELAY_S
from tests.simulation.quorum.quorums import ask, quorum_of
from tests.simulation.quorum.world import SECOND

PAYLOADS = [b"%d" % number for number in range(8)]


def work_through_outage(delay: int, crash: bool) -> tuple[list[bytes], Result]:
    """Returns the messages that were done, and the result of a redrive afterwards."""
    world, hosts = quorum_of(3)

    def change(one: QueueChange) -> Result:
        for _ in range(5):
            result = result_of(ask(world, hosts[1], "change", pack(one), 20 * SECOND).result)
            if not isinstance(result, Refused):
                break
        return result

    for payload in PAYLOADS:
        change(SendMessage(1, payload))
    began, done = world.now, list[bytes]()
    while len(done) < len(PAYLOADS) and world.now < began + 50 * SECOND:
        got = change(ReceiveMessage(1, "worker", 60 * SECOND, most=5))
        assert isinstance(got, Delivery)
        if not got.token:
            if crash:
                hosts[0].crash()
                crash = False
            world.run(world.now + SECOND)
        elif world.now < began + 15 * SECOND:
            change(RetryMessage(got.token, delay) if delay else ReturnMessage(got.token))
        else:
            change(FreeMessage(got.token))
            done.append(got.payload)
    return sorted(done), change(RedriveQueue())


@pytest.mark.parametrize("crash", [False, True])
def test_an_outage_of_15_s_makes_no_dead_letters(crash: bool) -> None:
    assert work_through_outage(RETRY_DELAY_S * SECOND, crash) == (PAYLOADS, Affected(0))


def test_without_a_delay_it_does() -> None:
    assert work_through_outage(0, crash=False) == ([], Affected(8))


def test_delays_double_up_to_a_limit_and_outlast_a_snapshot() -> None:
    state, delays = ReplicatedState(), []
    for change in (Upgrade(2), SendMessage(1, b"x", sent_at=9)):
        state.apply(pack(change))
    for _ in range(10):
        state.apply(pack(ReceiveMessage(1, "worker", SECOND)))
        state.apply(pack(RetryMessage(state.revision, 5 * SECOND)))
        snapshot, state = state.snapshot(), ReplicatedState()
        state.install(snapshot)
        assert state.queues.stat(1) == QueueState(1, waiting=1, oldest=9, delayed=1)
        ((token, delay),) = state.leases().items()
        delays.append(delay // SECOND)
        state.apply(state.ending(token))
    assert delays == [5, 10, 20, 40, 80, 160, 320, 640, 900, 900]
    state.apply(pack(ClearQueue(1)))
    earlier = ReplicatedState()
    earlier.VERSION = 1
    with pytest.raises(msgspec.DecodeError):
        earlier.install(state.snapshot())
