"""The coordinator's access to the quorum: through the local agent, or through a proxy on another host's gate."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Protocol, TypeAlias, TypeVar

import msgspec
import trio

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.decoders import json_decoder
from l2sync.client.errors import AgentError, NoAgent, RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.quorum import (
    GetSettingQuery,
    LeaseInfo,
    LeaseQuery,
    LocksInfo,
    LocksQuery,
    ReleaseLeaseQuery,
    RenewLeaseQuery,
    SetSettingQuery,
)
from l2sync.schema.requests import Reply, decode_reply, encode_line, failure, success
from l2sync.schema.segment_locks import NUMBERS, PREFIX, of_segments

from .base import Unreachable
from .quorum_locks import candidate_of, record_of

COORDINATE = "coordinate"
"""The kind of these requests between gates."""
MAX_TTL_S = 60
_MAX_NAME_LENGTH = 2048
_MAX_WAIT_S = 2.0
_MAX_CACHED_OWNERS = 4096
_TIMEOUT_S = 10.0
_PROBE_INTERVAL_S = 30.0
_T = TypeVar("_T")

CoordinationQuery: TypeAlias = (
    GetSettingQuery | SetSettingQuery | LeaseQuery | RenewLeaseQuery | ReleaseLeaseQuery | LocksQuery
)
"""The queries that the coordinator needs, and that a proxy accepts."""
_decode_query: Callable[[bytes], CoordinationQuery] = json_decoder(CoordinationQuery)


class PeerRequester(Protocol):
    """Sends a request to any host of the cluster that replies. `Links` implements it."""

    async def request(self, to: str | None, kind: str, body: bytes, within_s: float) -> bytes:
        """Return the reply. Raises Unreachable."""


class QuorumAccess:
    """A quorum client that fails over between the local agent and other hosts' proxies.

    So a host needs no member of the quorum on its segment, and a bridge that goes takes no request with it for long.
    """

    def __init__(self, agent: TrioClient, overlords: PeerRequester | None = None) -> None:
        self._agent = agent
        self._overlords = overlords
        self._by_agent = True
        """Whether the next request goes to this host's agent."""
        self._probe_at = 0.0
        self._cached = LocksInfo(())

    async def ask(self, query: CoordinationQuery, kind: type[_T], within_s: float = _TIMEOUT_S) -> _T:
        """As `TrioClient.ask`."""
        by_agent = self._by_agent
        try:
            return self._agent.decode(await self._request(query, within_s), kind)
        except AgentError as error:
            if not isinstance(error, RequestFailed) or error.code == "no_majority":
                self._fail_over(by_agent)
            raise

    async def locks(self) -> tuple[LeaseInfo, ...]:
        """All locks on segments. Raises RequestFailed, NoAgent."""
        await self._probe_agent()
        reply = await self.ask(LocksQuery(PREFIX, self._cached.digest), LocksInfo)
        if not reply.digest or reply.digest != self._cached.digest:
            self._cached = reply
        return self._cached.locks

    def _fail_over(self, by_agent: bool) -> None:
        """Switch to the other route, because this one has failed."""
        self._by_agent = not by_agent or self._overlords is None
        if by_agent:
            self._probe_at = trio.current_time() + _PROBE_INTERVAL_S

    async def _probe_agent(self) -> None:
        """Check whether the local agent reaches the quorum again. Locks are renewed through a proxy meanwhile."""
        if self._by_agent or trio.current_time() < self._probe_at:
            return
        self._probe_at = trio.current_time() + _PROBE_INTERVAL_S
        with suppress(AgentError):
            await self._agent.request(GetSettingQuery(NUMBERS), _TIMEOUT_S)
            self._by_agent = True

    async def _request(self, query: CoordinationQuery, within_s: float) -> Reply:
        if self._by_agent or self._overlords is None:
            return await self._agent.request(query, within_s)
        try:
            reply = decode_reply(await self._overlords.request(None, COORDINATE, encode_line(query), within_s))
        except Unreachable as error:
            raise RequestFailed("no_majority", str(error)) from None
        except msgspec.DecodeError as error:
            raise RequestFailed("failed", f"another host's gate answers in an unknown form ({error})") from None
        if not reply.ok:
            raise RequestFailed(reply.code, reply.text)
        return reply


class QuorumProxy:
    """A proxy to the quorum for hosts that can't reach it. Limited to the segments, and the asking host's own locks."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._owners = BoundedDict[int, str](_MAX_CACHED_OWNERS)
        """A cache of the host that each lock token belongs to."""

    async def handle_request(self, host: str, body: bytes) -> bytes:
        """Handle a request of another host. Raises Unreachable without a majority, so that it tries a third one."""
        try:
            query = _decode_query(body)
            if reason := _rejection_reason(host, query):
                return encode_line(failure("bad_request", reason))
            if isinstance(query, RenewLeaseQuery | ReleaseLeaseQuery) and not await self._owns_lock(host, query):
                return encode_line(success(LeaseInfo(0) if isinstance(query, RenewLeaseQuery) else None))
            reply = await self._agent.request(query, MAX_TTL_S)
        except msgspec.DecodeError as error:
            return encode_line(failure("bad_request", str(error)))
        except RequestFailed as error:
            if error.code == "no_majority":
                raise Unreachable(str(error)) from None
            return encode_line(failure(error.code, str(error)))
        except NoAgent as error:
            raise Unreachable(str(error)) from None
        if isinstance(query, LeaseQuery):
            self._owners[self._agent.decode(reply, LeaseInfo).token] = host
        return encode_line(reply)

    async def _owns_lock(self, host: str, query: RenewLeaseQuery | ReleaseLeaseQuery) -> bool:
        """Whether this is a lock of the host on a segment. For others, it is as if there were none."""
        token = query.token
        if token not in self._owners or isinstance(query, ReleaseLeaseQuery):
            reply = await self._agent.ask(LocksQuery(PREFIX), LocksInfo, MAX_TTL_S)
            self._owners[token] = next((_owner(one) for one in reply.locks if one.token == token), "")
        return self._owners[token] == host


def _rejection_reason(host: str, query: CoordinationQuery) -> str:
    """Why the host may not send this query; empty if it may."""
    match query:
        case GetSettingQuery(name) | SetSettingQuery(name):
            return "" if name == NUMBERS else f"{name} is no setting of segments"
        case LeaseQuery(ttl_s, names, leads, paths):
            fits = ttl_s <= MAX_TTL_S and sum(map(len, names)) <= _MAX_NAME_LENGTH and not leads and not paths
            lock = LeaseInfo(0, resources=tuple(f"name {name}" for name in names))
            return "" if fits and _owner(lock) == host else "this is no lock of the asking host on a segment"
        case LocksQuery(prefix):
            return "" if prefix.startswith(PREFIX) else "these are no locks on segments"
        case RenewLeaseQuery(_, wait_s):
            return "" if wait_s <= _MAX_WAIT_S else f"nobody waits longer than {_MAX_WAIT_S:g} s"
    return ""


def _owner(lock: LeaseInfo) -> str:
    """The host that a lock on a segment names; empty if it is another lock."""
    if not of_segments(lock.resources):
        return ""
    record, candidate = record_of(lock), candidate_of(lock)
    return record.name if record else candidate.host if candidate else ""
