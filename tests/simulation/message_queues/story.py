"""A run of a quorum whose users hand out work, with all the faults of `quorum.story`."""

from __future__ import annotations

from l2sync.consensus import Answer
from l2sync.replicated import ReplicatedState, Result, pack, result_of
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import Delivery, FreeMessage, ReceiveMessage
from tests.rig.quorum.queue_history import Holding, QueueHistory
from tests.simulation.quorum.judge import Broken
from tests.simulation.quorum.story import Story
from tests.simulation.quorum.world import SECOND, Host

from .work import QUEUE, TIME, Receiver, Sender


class QueueStory(Story):
    """At the end, one receiver empties the queue."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.history = QueueHistory()

    def _begin_users(self, host: Host) -> None:
        Sender(self.world, host, self.history)
        Receiver(self.world, host, self.history)

    def _see_that_it_works(self) -> None:
        super()._see_that_it_works()
        world = self.world
        world.run(world.now + 2 * TIME)  # what others had is given back
        # A new master gives each delivery its whole time again.
        world.run(world.now + 2 * TIME, lambda: not any(_queues(host).times for host in self.hosts))
        host = next(host for host in self.users if host.quorum.status(0).role == "master")
        while True:
            asked = world.now
            got = self._change(host, ReceiveMessage(QUEUE, "the last one", 60 * SECOND))
            if not isinstance(got, Delivery):
                raise Broken(f"nothing can be received: {got}")
            if not got.token:
                break
            one = Holding(got.payload, got.token, got.deliveries, asked, world.now, asked, free_asked=world.now)
            self.history.held.append(one)
            self._change(host, FreeMessage(got.token))
        if _queues(host).queues():
            raise Broken("the queue is not empty")
        for fault in self.history.faults():
            raise Broken(fault)

    def _change(self, host: Host, change: ReceiveMessage | FreeMessage) -> Result | None:
        answers: list[Answer] = []
        host.request(host.quorum.change, pack(change), 5 * SECOND, answers.append)
        self.world.run(self.world.now + 6 * SECOND, lambda: bool(answers))
        return result_of(answers[0].result) if answers and answers[0].result else None


def _queues(host: Host) -> MessageQueues:
    assert isinstance(host.machine, ReplicatedState)
    return host.machine.queues
