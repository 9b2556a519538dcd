"""The state that a quorum keeps: settings, locks and queues. The log drives it. See `l2sync.consensus.StateMachine`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from heapq import merge
from typing import Annotated
from zlib import crc32

import msgspec

from l2sync.base.decoders import msgpack_decoder
from l2sync.base.time_units import SECOND

from .commands import (
    AcquireLock,
    DeleteSetting,
    GetSetting,
    ListLocks,
    ListSettings,
    LockState,
    LockStates,
    Refused,
    ReleaseLock,
    RenewLock,
    Result,
    SetSetting,
    Setting,
    Settings,
    Upgrade,
    change_of,
    pack,
    question_of,
)
from .lock_queue import LockQueue
from .message_queues import MessageQueues, QueuesState
from .queue_commands import (
    AskAgain,
    Delivery,
    Done,
    IsMessageThere,
    ListQueues,
    QueueChange,
    QueueStates,
    Received,
    RenewMessage,
    ReturnMessage,
    Version2Change,
)

MAX_SETTINGS = 65536


class _State(msgspec.Struct, array_like=True):
    revision: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    settings: Annotated[dict[str, tuple[bytes, int]], msgspec.Meta(max_length=MAX_SETTINGS)] = {}
    requests: Annotated[dict[int, AcquireLock], msgspec.Meta(max_length=LockQueue.MAX_LOCKS)] = {}


class _LaterState(_State, array_like=True):
    """That of versions 1 and 2."""

    queues: QueuesState = msgspec.field(default_factory=QueuesState)


_NOT_YET = Refused("the quorum has no message queues yet: all its members have to be here, and of this version", True)
NOT_UPGRADED = Refused(
    "this needs all members of the quorum to be upgraded, and online once: see l2sync quorum status", True
)
_state = msgpack_decoder(_State)
_later_state = msgpack_decoder(_LaterState)
_received = msgpack_decoder(Received)
_RECEIVED = pack(Received(0, 0)).partition(b"received")[0] + b"received"
"""How a packed `Received` begins."""


class _Leases(Mapping[int, int]):
    """The leases of locks and of messages, in the order of their numbers."""

    def __init__(self, locks: dict[int, int], messages: dict[int, int]) -> None:
        self._parts = locks, messages

    def __getitem__(self, token: int) -> int:
        locks, messages = self._parts
        return locks[token] if token in locks else messages[token]

    def __contains__(self, token: object) -> bool:
        locks, messages = self._parts
        return token in messages or token in locks

    def __len__(self) -> int:
        return sum(map(len, self._parts))

    def __iter__(self) -> Iterator[int]:
        return merge(*self._parts)

    def __reversed__(self) -> Iterator[int]:
        return merge(*map(reversed, self._parts), reverse=True)


_LATER = b"\xc1"
"""A state begins with one of these for each version. An earlier release can't decode it, so does not go on with it."""


class ReplicatedState:
    """Each change has a number, the revision. It is the version of the setting, or the token of the lock.

    Version 1 has message queues. Version 2 has retry delays, and clears or redrives a queue in one change.
    """

    VERSION = 2

    MAX_NAME = 1024
    """The bytes of a setting's name."""
    MAX_VALUE = 64 << 10
    MAX_BYTES = 4 << 20
    """The bytes of names and values of all settings."""
    MIN_TIME = SECOND
    MAX_TIME = 86400 * SECOND

    def __init__(self) -> None:
        self.revision = 0
        self._news: list[Setting | LockState] = []
        self._settings: dict[str, tuple[bytes, int]] = {}
        self._size = 0
        self._locks = LockQueue()
        self.queues = MessageQueues()
        self.version = 0
        self._wanted_version = 0
        """The next version, once a change was refused because it is of a later version than the one in force."""

    def take_news(self) -> list[Setting | LockState]:
        """The changes since the last call, in order. Call it after each entry, or they pile up.

        Settings are as they were after the change (version 0: deleted). Locks are held from then on, or gone.
        """
        news, self._news = self._news, []
        return news

    def forget_news(self) -> None:
        """Drop the news, also those of queues, on a host without users."""
        self._news.clear()
        self.queues.arrived.clear()

    # --- changes ---------------------------------------------------------------------------------

    def apply(self, change: bytes) -> bytes:
        """Make a change; returns the packed result."""
        self.revision += 1
        try:
            asked = change_of(change)
        except msgspec.DecodeError:
            return pack(Refused("this change is not known here"))
        if isinstance(asked, AcquireLock):
            return pack(self._acquire(asked))
        if isinstance(asked, ReleaseLock):
            return pack(self._release(asked.token))
        if isinstance(asked, Upgrade):
            self.version = max(self.version, min(asked.version, self.VERSION))
            return pack(Done())
        if isinstance(asked, QueueChange):
            if self.version < (2 if isinstance(asked, Version2Change) else 1):
                self._wanted_version = self.version + 1
                return pack(NOT_UPGRADED if self.version else _NOT_YET)
            result = self.queues.apply(self.revision, asked)
            return pack(Received(self.revision, result.token) if isinstance(result, Delivery) else result)
        return pack(self._set(asked))

    def upgrade(self) -> bytes | None:
        """The change that puts the next version in force, if a change was refused for lack of it."""
        return pack(Upgrade(self.version + 1)) if self.version < self._wanted_version else None

    def answer(self, result: bytes) -> bytes:
        """The answer to a client whose change had this result."""
        if not result.startswith(_RECEIVED):
            return result
        try:
            kept = _received(result)
        except msgspec.DecodeError:  # a snapshot had it
            return result
        if kept.token and kept.token not in self.queues.times:
            return pack(AskAgain())  # and not that there was no message
        return pack(msgspec.structs.replace(self.queues.delivery(kept.token), change=kept.change))

    def _set(self, asked: SetSetting | DeleteSetting) -> Result:
        name_size = len(asked.name.encode())
        if not 0 < name_size <= self.MAX_NAME:
            return Refused(f"a setting's name has 1 to {self.MAX_NAME} bytes")
        there = self._setting(asked.name)
        freed = name_size + len(there.value) if there.version else 0
        if asked.version is not None and asked.version != there.version:
            return Setting(asked.name, b"", there.version, done=False)
        if isinstance(asked, DeleteSetting):
            self._settings.pop(asked.name, None)
            self._size -= freed
        else:
            if not there.version and len(self._settings) >= MAX_SETTINGS:
                return Refused(f"there are {MAX_SETTINGS} settings already")
            if len(asked.value) > self.MAX_VALUE:
                return Refused(f"a setting's value has {self.MAX_VALUE} bytes at the most")
            size = self._size - freed + name_size + len(asked.value)
            if size > self.MAX_BYTES:
                return Refused(f"all settings together have {self.MAX_BYTES} bytes at the most")
            self._settings[asked.name], self._size = (asked.value, self.revision), size
        now = self._setting(asked.name)
        self._news.append(now)
        return Setting(asked.name, b"", now.version)

    def _setting(self, name: str) -> Setting:
        return Setting(name, *self._settings.get(name, (b"", 0)))

    def _acquire(self, asked: AcquireLock) -> Result:
        time = min(max(asked.time, self.MIN_TIME), self.MAX_TIME)
        request = msgspec.structs.replace(asked, time=time)
        if reason := self._locks.refusal(request):
            return Refused(reason)
        before = self._locks.earliest_overlap(request, self.revision)
        if before is not None and not request.wait:
            return LockState(0, False, self._locks.requests[before].holder)
        self._locks.enter(self.revision, request)
        now = self._lock_state(self.revision)
        if now.held:
            self._news.append(now)
        # without the paths, because results are kept in the client sessions
        return LockState(now.token, now.held, now.waits_for)

    def _release(self, token: int) -> Result:
        request = self._locks.end(token)
        if request is None:
            return LockState(0)
        gone = LockState(token, False, "", request.holder, request.resources)
        now = [self._lock_state(other) for other in sorted(self._locks.overlapping(request)) if other > token]
        self._news += [gone, *(lock for lock in now if lock.held)]
        return LockState(token)

    def _lock_state(self, token: int) -> LockState:
        request = self._locks.requests.get(token)
        if request is None:
            return LockState(0)
        before = self._locks.waits_for(token)
        waits_for = "" if before is None else self._locks.requests[before].holder
        return LockState(token, before is None, waits_for, request.holder, request.resources)

    # --- questions -------------------------------------------------------------------------------

    def read(self, question: bytes) -> bytes:
        """Answer a question; returns the packed result."""
        try:
            asked = question_of(question)
        except msgspec.DecodeError:
            return pack(Refused("this question is not known here"))
        if isinstance(asked, GetSetting):
            return pack(self._setting(asked.name))
        if isinstance(asked, RenewLock):
            return pack(self._lock_state(asked.token))
        if isinstance(asked, ListLocks):
            return pack(self._list_locks(asked))
        if isinstance(asked, RenewMessage):
            return pack(Done("" if asked.token in self.queues.times else "this message is not held any more"))
        if isinstance(asked, IsMessageThere):
            there = self.queues.waiting(self.queues.place(asked.queue, asked.dead))
            return pack(Done("" if there else "no message waits"))
        if isinstance(asked, ListQueues):
            return pack(self._list_queues(asked))
        assert isinstance(asked, ListSettings)
        names = sorted(name for name in self._settings if name.startswith(asked.prefix))
        return pack(Settings(tuple(map(self._setting, names)), self.revision))

    def _list_locks(self, asked: ListLocks) -> LockStates:
        if asked.prefix is None:
            return LockStates(tuple(map(self._lock_state, self._locks.requests)))
        locks = tuple(map(self._lock_state, self._locks.with_name(asked.prefix.encode())))
        told = "".join(f"{lock.token} {lock.held};" for lock in locks)
        digest = 1 << 32 | crc32(told.encode())  # 0: there is none
        return LockStates(() if digest == asked.known else locks, digest)

    def _list_queues(self, asked: ListQueues) -> QueueStates:
        if asked.queue is None:
            return QueueStates(tuple(map(self.queues.stat, self.queues.queues())))
        place = self.queues.place(asked.queue)
        return QueueStates(() if place is None else (self.queues.stat(place.queue),))

    def is_awaited(self) -> bool:
        """Whether messages have arrived."""
        return bool(self.queues.arrived)

    # --- leases ----------------------------------------------------------------------------------

    def leases(self) -> Mapping[int, int]:
        """The tokens of all lock requests and deliveries, and how long each lasts without a renewal (ns)."""
        return _Leases(self._locks.times, self.queues.times)

    def renewed_by(self, question: bytes) -> int | None:
        """The token of the lock, or of the delivery, that this question renews."""
        try:
            asked = question_of(question)
        except msgspec.DecodeError:
            return None
        if isinstance(asked, RenewLock):
            return asked.token if asked.token in self._locks.requests else None
        return asked.token if isinstance(asked, RenewMessage) and asked.token in self.queues.times else None

    def ending(self, lease: int) -> bytes:
        """The change that ends a lock, or a delivery."""
        return pack(ReturnMessage(lease) if lease in self.queues.times else ReleaseLock(lease))

    # --- the whole -------------------------------------------------------------------------------

    def snapshot(self) -> bytes:
        """The whole state, for `install`."""
        if not self.version:
            return pack(_State(self.revision, self._settings, self._locks.requests))
        state = _LaterState(self.revision, self._settings, self._locks.requests, self.queues.state())
        return _LATER * self.version + pack(state)

    def install(self, state: bytes) -> None:
        """Replace the whole state. The differences are news."""
        version = next(one for one in range(self.VERSION, -1, -1) if state.startswith(_LATER * one))
        later = _later_state(state[version:]) if version else None
        told = later or (_state(state) if state else _State())
        locks = LockQueue()
        for token, request in told.requests.items():
            if reason := locks.refusal(request):
                raise msgspec.DecodeError(reason)
            locks.enter(token, request)
        self.queues = MessageQueues(
            later.queues if later else None
        )  # it may raise, so it comes before anything is replaced
        self.version = version
        settings, requests = self._settings, self._locks.requests
        held = {token for token in requests if self._locks.waits_for(token) is None}
        self.revision, self._settings, self._locks = told.revision, told.settings, locks
        self._size = sum(len(name.encode()) + len(value) for name, (value, _) in told.settings.items())
        changed = [name for name in {**settings, **told.settings} if settings.get(name) != told.settings.get(name)]
        self._news += map(self._setting, changed)
        gone = [(token, request) for token, request in requests.items() if token not in told.requests]
        self._news += [LockState(token, False, "", request.holder, request.resources) for token, request in gone]
        now = [self._lock_state(token) for token in told.requests if token not in held]
        self._news += [lock for lock in now if lock.held]
