"""Senders and receivers of one queue. They record what they were told."""

from __future__ import annotations

from l2sync.consensus import Answer, Fault
from l2sync.replicated import result_of
from l2sync.replicated.queue_commands import (
    AskAgain,
    Delivery,
    Done,
    FreeMessage,
    LeaveQueue,
    ReceiveMessage,
    SendMessage,
)
from tests.rig.quorum.queue_history import Holding, QueueHistory, Sending
from tests.simulation.quorum.users import User
from tests.simulation.quorum.world import MS, SECOND, Host, World

QUEUE = 100
TIME = 2 * SECOND


class Sender(User):
    """Sends a message now and then."""

    def __init__(self, world: World, host: Host, history: QueueHistory) -> None:
        super().__init__(world, host)
        self._history = history

    def do(self) -> None:
        message = Sending(b"%d" % self.world.number(), self.world.now)
        self._history.sent.append(message)

        def answered(answer: Answer) -> None:
            if answer.fault is Fault.NONE and result_of(answer.result) == Done():
                message.end = self.world.now
            self.rest()

        self.ask("change", SendMessage(QUEUE, message.payload), answered)


class Receiver(User):
    """Receives a message, works for a while, and frees it, if its time is not over by then. Sometimes it gives up."""

    def __init__(self, world: World, host: Host, history: QueueHistory) -> None:
        super().__init__(world, host)
        self._history = history
        self._has: tuple[Holding, int] | None = None
        """The delivery, and the end of its time by the host's clock."""

    def do(self) -> None:
        if self._has is None:
            self._receive()
            return
        (one, until), self._has = self._has, None
        if self.host.now >= until:
            self.rest()
        elif self.rng.random() < 0.1:
            self._leave(one)
        else:
            self._free(one)

    def _receive(self) -> None:
        asked, until = self.world.now, self.host.now + TIME
        self._history.unanswered.append(asked)

        def answered(answer: Answer) -> None:
            got = result_of(answer.result) if answer.result else None
            if answer.fault is not Fault.NONE or not isinstance(got, Delivery):
                if not answer.unsure and not isinstance(got, AskAgain):
                    self._history.unanswered.remove(asked)
                self.rest()
                return
            self._history.unanswered.remove(asked)
            if not got.token:
                self._history.empty.append((asked, self.world.now))
                self.rest()
                return
            # If clocks jump, a delivery may end before its receiver expects it.
            ends = 0 if self.world.jumps else self.host.true(until)
            one = Holding(got.payload, got.token, got.deliveries, asked, self.world.now, ends)
            self._history.held.append(one)
            self._has = one, until
            self.world.after(self.rng.randrange(10 * MS, 3 * SECOND), self.go_on, self._asked)

        self.ask("change", ReceiveMessage(QUEUE, self.host.address, TIME), answered)

    def _leave(self, one: Holding) -> None:
        one.return_asked = self.world.now

        def answered(answer: Answer) -> None:
            if answer.fault is Fault.NONE:
                one.returned = self.world.now
            self.rest()

        self.ask("change", LeaveQueue(QUEUE, self.host.address), answered)

    def _free(self, one: Holding) -> None:
        one.free_asked = self.world.now

        def answered(answer: Answer) -> None:
            if answer.fault is Fault.NONE:
                one.freed = result_of(answer.result) == Done()
                if not one.freed:
                    one.refused = self.world.now
            self.rest()

        self.ask("change", FreeMessage(one.token), answered)
