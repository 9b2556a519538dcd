"""Message queues: first in, first out, and each message is delivered at least once (decision 102)."""

from __future__ import annotations

from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Annotated, NamedTuple

import msgspec

from l2sync.base.time_units import SECOND

from .queue_commands import (
    Affected,
    ClearQueue,
    Delivery,
    Done,
    FreeMessage,
    FreeMessageById,
    LeaveQueue,
    NameQueue,
    QueueChange,
    QueueKey,
    QueueResult,
    QueueState,
    ReceiveMessage,
    RedriveQueue,
    RetryMessage,
    ReturnMessage,
    SendMessage,
)
from .queue_names import KnownNames, QueueNames

_NUMBERS = range(-(2**31), 2**31)
"""Of queues, senders and ids. No client can name others, so nobody could receive from such a queue."""
_TIMES = range(2**40)
_EACH = 256
"""Bytes that a message takes beyond its payload, also while somebody has it."""


class Place(NamedTuple):
    """A queue, by its number, or its dead-letter queue."""

    queue: int
    dead: bool = False


class _Message(msgspec.Struct, array_like=True):
    place: Place
    sent: SendMessage
    deliveries: int = 0


class _Lease(msgspec.Struct, frozen=True, array_like=True):
    """Who has which message, and for how long (ns). ``most``: see `ReceiveMessage`.

    A retry delay is a lease without a holder. So the master times it like any other, and the state needs no clock.
    """

    message: int
    holder: str | None
    time: int
    most: int


_MANY = msgspec.Meta(max_length=1 << 17)


class QueuesState(msgspec.Struct, array_like=True):
    """All messages, who has them, and the names, as a snapshot has them."""

    messages: Annotated[dict[int, _Message], _MANY] = {}
    leases: Annotated[dict[int, _Lease], _MANY] = {}
    names: KnownNames = msgspec.field(default_factory=KnownNames)


@dataclass(slots=True)
class _Contents:
    """What is in one place. ``waiting``: a heap of the messages that nobody has, and that are due."""

    waiting: list[int] = field(default_factory=list)
    held: int = 0
    delayed: dict[int, int] = field(default_factory=dict)
    """The token of each retry delay, by message."""

    def __len__(self) -> int:
        return len(self.waiting) + self.held + len(self.delayed)


class MessageQueues:
    """Driven by the quorum's log: the same changes under the same numbers give the same state everywhere.

    Each change has a larger number than the one before. It is the message's place in its queue, or the token of a
    delivery. A message waits, is delayed, or one holder has it. A queue exists while it has messages.
    """

    MAX_PAYLOAD = 64 << 10
    MAX_MESSAGES = 10_000
    """The most messages of a queue, and of its dead-letter queue."""
    MAX_BYTES = 16 << 20
    """The bytes of all messages, roughly."""
    MAX_HOLDER = 64
    """The bytes of a holder's name."""
    MIN_TIME = SECOND
    MAX_TIME = 86400 * SECOND
    MAX_BACKOFF = 900 * SECOND
    """A retry delay doubles up to this."""

    def __init__(self, state: QueuesState | None = None) -> None:
        """Take the state of a snapshot. Raises msgspec.DecodeError if it can't be one."""
        self.times: dict[int, int] = {}
        """How long each delivery or retry delay lasts (ns), by token, oldest first. `ReturnMessage` ends it."""
        self._messages: dict[int, _Message] = {}
        self._leases: dict[int, _Lease] = {}
        self._places: dict[Place, _Contents] = {}
        self._held: dict[tuple[Place, str], dict[int, dict[int, None]]] = {}
        """The tokens of each holder by the senders' ids, oldest first. So no change has to search among thousands."""
        self._size = 0
        self.arrived: set[Place] = set()
        """Where messages have begun to wait since this was last cleared."""
        state = state or QueuesState()
        self._names = QueueNames(state.names)
        self._take(state)

    # --- changes ---------------------------------------------------------------------------------

    def apply(self, number: int, change: QueueChange) -> QueueResult:
        """Make a change. ``number`` is larger than all before."""
        match change:
            case SendMessage():
                return Done(self._send(number, change))
            case ReceiveMessage():
                return self._receive(number, change)
            case FreeMessage(token):
                return self._free(token)
            case FreeMessageById(queue, holder, id_):
                return self._free(next(iter(self._held_by(self.place(queue), holder).get(id_, ())), 0))
            case ReturnMessage(token, failed):
                if not failed and token in self._leases:
                    self._messages[self._leases[token].message].deliveries -= 1
                return self._return(token, failed)
            case RetryMessage(token, delay):
                return self._return(token, failed=True, backoff=(number, delay))
            case ClearQueue(queue, dead):
                return self._clear(self.place(queue, dead))
            case RedriveQueue(queue):
                return self._redrive(queue)
            case LeaveQueue(queue, holder):
                for place in (self.place(queue), self.place(queue, dead=True)):
                    for token in [token for some in self._held_by(place, holder).values() for token in some]:
                        self._return(token, failed=False)
                return Done()
            case NameQueue(name, named):
                if named is not None and named not in _NUMBERS:
                    return Done("the number of this queue is out of range")
                return Done(self._names.set(name, named))

    def _send(self, number: int, sent: SendMessage) -> str:
        """Returns the reason if the message is refused."""
        if not _is_nameable(sent):
            return "a number of this message is out of range"
        if len(sent.payload) > self.MAX_PAYLOAD:
            return f"a message has {self.MAX_PAYLOAD} bytes at the most"
        place = self.place(sent.queue)
        if place is not None and len(self._places.get(place, ())) >= self.MAX_MESSAGES:
            return f"the queue is full: it has {self.MAX_MESSAGES:,} messages; to delete them: l2sync queue clear"
        if self._size + _size(sent) > self.MAX_BYTES:
            return f"all queues are full, with {self.MAX_BYTES >> 20} MiB; to see which has most: l2sync queue list"
        if place is None:
            assert isinstance(sent.queue, str)
            if reason := self._names.choose(sent.queue, self._is_used):
                return reason
            place = Place(self._names.numbers[sent.queue])
        self._messages[number] = _Message(place, sent)
        self._size += _size(sent)
        self._wait(number)
        return ""

    def _receive(self, token: int, asked: ReceiveMessage) -> QueueResult:
        if len(asked.holder.encode()) > self.MAX_HOLDER:
            return Done(f"a holder's name has {self.MAX_HOLDER} bytes at the most")
        if asked.free and not (freed := self._free(asked.free)).ok:
            return freed
        place = self.place(asked.queue, asked.dead)
        there = None if place is None else self._places.get(place)
        if there is None or not there.waiting:
            return Delivery()
        number = heappop(there.waiting)
        message = self._messages[number]
        message.deliveries += 1
        time = min(max(asked.time, self.MIN_TIME), self.MAX_TIME)
        self._hold(token, _Lease(number, asked.holder, time, asked.most))
        return self.delivery(token)

    def _free(self, token: int) -> Done:
        lease = self._let_go(token)
        if lease is None:
            return Done("this message is not held: its time is over, or it was freed before")
        message = self._messages.pop(lease.message)
        self._size -= _size(message.sent)
        self._forget_if_empty(message.place)
        return Done()

    def _return(self, token: int, failed: bool, backoff: tuple[int, int] | None = None) -> Done:
        """End a delivery or a delay. ``backoff``: the token for a retry delay, and the time of the first one (ns)."""
        lease = self._let_go(token)
        if lease is None:
            return Done("this message is not held")
        message = self._messages[lease.message]
        dead = Place(message.place.queue, dead=True)
        if failed and 0 < lease.most <= message.deliveries and len(self._places.get(dead, ())) < self.MAX_MESSAGES:
            place, message.place = message.place, dead
            self._forget_if_empty(place)
        if backoff is None or message.place.dead:
            self._wait(lease.message)
        else:
            self._hold(backoff[0], _Lease(lease.message, None, self._delay(backoff[1], message.deliveries), 0))
        return Done()

    def _delay(self, first: int, deliveries: int) -> int:
        doubled = first << min(max(deliveries - 1, 0), 64)
        return min(max(0, first, min(doubled, self.MAX_BACKOFF)), self.MAX_TIME)

    def _clear(self, place: Place | None) -> Affected:
        if place is None or place not in self._places:
            return Affected()
        there = self._places[place]
        gone, there.waiting = [*there.waiting, *there.delayed], []
        for token in list(there.delayed.values()):
            self._let_go(token)
        for number in gone:
            self._size -= _size(self._messages.pop(number).sent)
        self._forget_if_empty(place)
        return Affected(len(gone))

    def _redrive(self, queue: QueueKey | None) -> Affected:
        places = list(self._places) if queue is None else [self.place(queue, dead=True)]
        moved = left = 0
        for place in places:
            if place is None or not place.dead or place not in self._places:
                continue
            letters, target = self._places[place].waiting, Place(place.queue)
            for _ in range(min(len(letters), self.MAX_MESSAGES - len(self._places.get(target, ())))):
                number = heappop(letters)
                message = self._messages[number]
                message.place, message.deliveries = target, 0
                self._wait(number)
                moved += 1
            left += len(letters)
            self._forget_if_empty(place)
        return Affected(moved, left)

    # --- who has what ----------------------------------------------------------------------------

    def _held_by(self, place: Place | None, holder: str) -> dict[int, dict[int, None]]:
        return {} if place is None else self._held.get((place, holder), {})

    def _wait(self, number: int) -> None:
        """Have a message wait in the order in which it was sent."""
        place = self._messages[number].place
        heappush(self._places.setdefault(place, _Contents()).waiting, number)
        self.arrived.add(place)

    def _hold(self, token: int, lease: _Lease) -> None:
        message = self._messages[lease.message]
        self._leases[token], self.times[token] = lease, lease.time
        there = self._places.setdefault(message.place, _Contents())
        if lease.holder is None:
            there.delayed[lease.message] = token
            return
        there.held += 1
        self._held.setdefault((message.place, lease.holder), {}).setdefault(message.sent.id, {})[token] = None

    def _let_go(self, token: int) -> _Lease | None:
        """End a delivery. Returns what it was; None: there is no such delivery."""
        lease = self._leases.pop(token, None)
        if lease is None:
            return None
        del self.times[token]
        message = self._messages[lease.message]
        if lease.holder is None:
            del self._places[message.place].delayed[lease.message]
            return lease
        self._places[message.place].held -= 1
        held = self._held[message.place, lease.holder]
        del held[message.sent.id][token]
        if not held[message.sent.id]:
            del held[message.sent.id]
        if not held:
            del self._held[message.place, lease.holder]
        return lease

    def _forget_if_empty(self, place: Place) -> None:
        if not self._places[place]:
            del self._places[place]

    # --- questions -------------------------------------------------------------------------------

    def place(self, queue: QueueKey, dead: bool = False) -> Place | None:
        """A queue's place; None: no queue has this name."""
        number = queue if isinstance(queue, int) else self._names.numbers.get(queue)
        return None if number is None else Place(number, dead)

    def waiting(self, place: Place | None) -> int:
        """How many messages there wait for a receiver, and are due."""
        there = None if place is None else self._places.get(place)
        return 0 if there is None else len(there.waiting)

    def delivery(self, token: int) -> Delivery:
        """The message that is held under this token. Empty if it is not held any more."""
        lease = self._leases.get(token)
        if lease is None:
            return Delivery()
        message = self._messages[lease.message]
        sent, deliveries = message.sent, message.deliveries
        return Delivery(token, sent.payload, sent.sender, sent.id, sent.sent_at, deliveries, message.place.queue, token)

    def stat(self, queue: int) -> QueueState:
        """What a queue has."""
        there = self._places.get(Place(queue), _Contents())
        first = min((*there.waiting[:1], *there.delayed), default=None)
        oldest = 0 if first is None else self._messages[first].sent.sent_at
        dead = len(self._places.get(Place(queue, dead=True), ()))
        name, delayed = self._names.names.get(queue, ""), len(there.delayed)
        return QueueState(queue, len(there.waiting) + delayed, there.held, dead, oldest, name, delayed)

    def queues(self) -> list[int]:
        """The numbers of all queues that have a name or messages, also dead letters."""
        return sorted({place.queue for place in self._places}.union(self._names.names))

    def _is_used(self, number: int) -> bool:
        return Place(number) in self._places or Place(number, dead=True) in self._places

    # --- the whole -------------------------------------------------------------------------------

    def state(self) -> QueuesState:
        """The whole state, to be packed at once: it changes with the next change."""
        return QueuesState(self._messages, self._leases, self._names.known())

    def _take(self, told: QueuesState) -> None:
        held = {lease.message for lease in told.leases.values()}
        if len(held) < len(told.leases) or not held <= told.messages.keys():
            raise msgspec.DecodeError("a message is held twice, or does not exist")
        if any(list(numbers) != sorted(numbers) for numbers in (told.messages, told.leases)):
            raise msgspec.DecodeError("the messages, or the deliveries, are not in order")
        self._messages = told.messages
        for number, message in told.messages.items():
            self._size += _size(message.sent)
            there = self._places.setdefault(message.place, _Contents())
            if number not in held:
                there.waiting.append(number)  # in order, so it is a heap
        for token, lease in told.leases.items():
            self._hold(token, lease)
        if self._size > self.MAX_BYTES or any(len(there) > self.MAX_MESSAGES for there in self._places.values()):
            raise msgspec.DecodeError("there are more messages than a quorum takes")
        self.arrived.update(place for place, there in self._places.items() if there.waiting)


def _is_nameable(sent: SendMessage) -> bool:
    """Whether clients can take all numbers of a message. Another host may have chosen them at will."""
    named = isinstance(sent.queue, str) or sent.queue in _NUMBERS
    return named and sent.sender in _NUMBERS and sent.id in _NUMBERS and sent.sent_at in _TIMES


def _size(sent: SendMessage) -> int:
    return _EACH + len(sent.payload)
