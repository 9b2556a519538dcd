"""The operations on locks.

A lock on the segment lasts as long as the response to the request for it. A lock of the quorum is a lease, which its
client renews. Anybody may see its token, so renewing takes a key that only its client has.
"""

from __future__ import annotations

import hmac
import secrets
from typing import Annotated

import msgspec
import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import AgentConnection, TrioClient
from l2sync.gate.api.errors import Refused, refusal
from l2sync.gate.api.event_feed import KEEP_ALIVE, KEEP_ALIVE_S
from l2sync.gate.api.event_stream import EventStream, TellFunction
from l2sync.gate.api.operation import Nothing, operation
from l2sync.gate.api.recent_events import encode_event
from l2sync.gate.api.status_source import StatusSource
from l2sync.gate.http.roles import Role
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, RenewLeaseQuery
from l2sync.schema.requests import LockQuery
from l2sync.schema.status import LockInfo

from .places import Place
from .trees import Done

_Names = Annotated[tuple[str, ...], msgspec.Meta(max_length=1024)]
_Places = Annotated[tuple[Place, ...], msgspec.Meta(max_length=1024)]
_SECRET = secrets.token_bytes(32)
"""Makes the keys of locks. It lasts as long as the process, so new settings make no key worthless."""


class ToLock(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The paths from which all other nodes are to be locked out, and how long to wait for that (default: for ever)."""

    paths: Annotated[tuple[Place, ...], msgspec.Meta(min_length=1, max_length=1024)]
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=1e9)] | None = None


class ToLease(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What to lock, and for how many seconds from the moment at which this request is sent.

    ``names`` are free. ``leads`` are those of ``l2sync lead``. ``purpose`` is shown to others.
    """

    ttl_s: Annotated[float, msgspec.Meta(ge=1, le=86400)]
    names: _Names = ()
    leads: _Names = ()
    paths: _Places = ()
    purpose: Annotated[str, msgspec.Meta(max_length=200)] = ""


class WithKey(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A lock, by its key."""

    key: str


class ToRenew(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A lock, by its key. If it is still queued, the answer comes when it is held, or after ``wait_s``."""

    key: str
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0


class Lease(msgspec.Struct, frozen=True):
    """A lock of the quorum. If it isn't ``held``, it is queued behind ``waits_for``.

    ``token``: the fencing token; 0: the lock has ended. ``key``: to renew and release it. No other client gets the key.
    """

    token: int
    held: bool
    waits_for: str
    key: str


class Locks:
    """The operations. ``agent`` is asked, and ``source`` for the status. Each lock on paths keeps a ``held`` link."""

    def __init__(self, agent: TrioClient, source: StatusSource, held: TrioClient) -> None:
        self._agent, self._source, self._held = agent, source, held

    @operation("GET", "/locks", Role.READ)
    async def locks(self, given: Nothing) -> tuple[LockInfo, ...]:
        """List the locks on paths that this node knows."""
        return (await self._source.take()).status.locks

    @operation("POST", "/locks", Role.OPERATE)
    async def lock(self, given: ToLock) -> EventStream:
        """Lock all other nodes out of some paths, as long as the client reads the answer.

        Events: held; refused, with a code and a text; lost, if the agent has ended.
        """
        query = LockQuery(tuple(place.named() for place in given.paths), given.wait_s)

        async def work(tell: TellFunction) -> None:
            event = encode_event("lost", b"{}")
            held = False
            try:
                async with self._held.connected() as connection:
                    await connection.request(query)
                    held = True
                    await tell(encode_event("held", b"{}"))
                    await _hold(connection, tell)
            except AgentError as error:
                if not held:
                    event = encode_event("refused", refusal(error).as_json())
            await tell(event)

        return EventStream(work)

    @operation("POST", "/quorum/locks", Role.OPERATE)
    async def lease(self, given: ToLease) -> Lease:
        """Request a lock of the quorum, or queue for it. Only one host or client at a time gets it."""
        paths = tuple(place.named() for place in given.paths)
        query = LeaseQuery(given.ttl_s, given.names, given.leads, paths, given.purpose)
        return _shown(await self._agent.ask(query, LeaseInfo))

    @operation("POST", "/quorum/locks/renew", Role.OPERATE)
    async def renew(self, given: ToRenew) -> Lease:
        """Renew a lock of the quorum for the time for which it was requested."""
        query = RenewLeaseQuery(_token(given.key), given.wait_s)
        return _shown(await self._agent.ask(query, LeaseInfo))

    @operation("POST", "/quorum/locks/release", Role.OPERATE)
    async def release(self, given: WithKey) -> Done:
        """Release a lock of the quorum, or withdraw the request for it."""
        return Done((await self._agent.request(ReleaseLeaseQuery(_token(given.key)))).text)


def _shown(lease: LeaseInfo) -> Lease:
    return Lease(lease.token, lease.held, lease.waits_for, _key(lease.token))


def _key(token: int) -> str:
    return f"{token}-{hmac.digest(_SECRET, b'%d' % token, 'sha256').hex()}"


def _token(key: str) -> int:
    """The token of the lock with this key. Raises Refused."""
    number = key.partition("-")[0]
    if not (number.isascii() and number.isdecimal() and len(number) < 20):
        raise Refused(404, "no_lock", "this is no key of a lock")
    if not hmac.compare_digest(key.encode(), _key(int(number)).encode()):
        raise Refused(404, "no_lock", "this gate has given no such key since it was started")
    return int(number)


async def _hold(connection: AgentConnection, tell: TellFunction) -> None:
    """Return when the agent has ended the connection, and the lock with it."""
    while True:
        with trio.move_on_after(KEEP_ALIVE_S):
            await connection.ended()
            return
        await tell(KEEP_ALIVE)
