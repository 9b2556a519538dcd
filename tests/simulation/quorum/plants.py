"""Bugs that are planted to show that the judge finds them: see docs/testing.md."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import patch

import msgspec

from l2sync.consensus import Persist
from l2sync.consensus.acceptor import Acceptor
from l2sync.consensus.client_sessions import ClientSessions, Outcome
from l2sync.consensus.election import Election
from l2sync.consensus.leases import Leases
from l2sync.consensus.log import Log
from l2sync.consensus.master import Master
from l2sync.consensus.messages import Member, Prepare, Promise, Value
from l2sync.consensus.state_parts import StateParts
from l2sync.replicated import HeldLock, ReplicatedState


@dataclass(frozen=True)
class Plant:
    """A bug: what it is, and the wrong value that replaces an attribute."""

    about: str
    where: object
    name: str
    wrong: Any


_prepare = Acceptor.prepare
_unsaved = Acceptor.unsaved
_install = ReplicatedState.install
_take_part = StateParts.take
_once = ClientSessions.make_once


def _votes_again(self: Acceptor, candidate: Member, asked: Prepare, has_master: bool) -> Promise:
    if asked.instance == self.instance and not asked.probe:
        self.master = candidate
    return _prepare(self, candidate, asked, has_master)


def _vote_in_memory(self: Acceptor) -> Persist | None:
    before = self._written
    told = _unsaved(self)
    if (
        told
        and before
        and told.ballot.staged == before.staged
        and told.ballot.group == before.group
        and not told.replaces_log
    ):
        return replace(told, durable=False)
    return told


def _value_in_memory(self: Acceptor) -> Persist | None:
    before = self._written
    told = _unsaved(self)
    if told and before and told.ballot.instance == before.instance and not told.replaces_log:
        return replace(told, durable=False)
    return told


def _merge(self: ReplicatedState, state: bytes) -> None:
    before = dict(self._settings)
    _install(self, state)
    self._settings = {**before, **self._settings}


def _again(self: ClientSessions, client: Any, packed: Any, machine: Any) -> Outcome:
    client.results.pop(packed.number, None)
    return _once(self, client, packed, machine)


def _without_state(self: Acceptor, candidate: Member, asked: Prepare, has_master: bool) -> Promise:
    return msgspec.structs.replace(_prepare(self, candidate, asked, has_master), state=None)


def _identity_in_memory(self: Acceptor) -> Persist | None:
    return _unsaved(self) if self.group else None


def _misplace(self: StateParts, of: Hashable, offset: int, size: int, part: bytes) -> bytes | None:
    return _take_part(self, of, self.received(of), size, part)


def _nothing(*_: object) -> Value | None:
    return None


def _whole_round(self: Master) -> int:
    return self.round


def _no_new_time(self: Leases, lease: int, now: int) -> int:
    return now + self._machine.leases()[lease] // 4


def _always(_: object) -> bool:
    return True


PLANTS: dict[str, Plant] = {
    "small-majority": Plant(
        "a majority is (n-1)/2 others", Log, "majority", property(lambda log: (len(log.members) - 1) // 2 + 1)
    ),
    "vote-twice": Plant("a member votes for two in one instance", Acceptor, "prepare", _votes_again),
    "vote-in-memory": Plant("a promise is told before it lasts", Acceptor, "unsaved", _vote_in_memory),
    "value-in-memory": Plant("what is accepted does not last", Acceptor, "unsaved", _value_in_memory),
    "identity-in-memory": Plant(
        "a new member is another one after a restart", Acceptor, "unsaved", _identity_in_memory
    ),
    "state-withheld": Plant("a witness does not send its state to who lacks it", Acceptor, "prepare", _without_state),
    "parts-misplaced": Plant("a part of a state that arrives twice is taken twice", StateParts, "take", _misplace),
    "staged-dropped": Plant("a new master drops what was accepted before", Election, "value_to_recover", _nothing),
    "forget-early": Plant("who is removed forgets before the others know", Log, "removal_known", property(_always)),
    "lease-too-short": Plant("the master's clock runs ahead of the holder's", Leases, "_end", _no_new_time),
    "count-from-answer": Plant(
        "a holder counts from the answer, not from the question",
        HeldLock,
        "ends_at",
        property(lambda one: one.asked_at + 2 * one.time),
    ),
    "stale-read": Plant("a master answers without being sure to be one", Master, "_confirmed", _whole_round),
    "snapshot-merged": Plant("a snapshot is merged into what is there", ReplicatedState, "install", _merge),
    "made-twice": Plant("a change that is sent twice is made twice", ClientSessions, "make_once", _again),
}
"""`test_plants.py` has a story for each, and names the judge that finds it."""


@contextmanager
def planted(name: str) -> Iterator[None]:
    """Plant a bug for a while. Raises KeyError."""
    plant = PLANTS[name]
    with patch.object(plant.where, plant.name, plant.wrong):
        yield
