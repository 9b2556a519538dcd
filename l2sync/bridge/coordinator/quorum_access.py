"""How a gate reaches the quorum: by its own agent, or else by another host's gate."""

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

from .base import NotReached
from .quorum_locks import candidate_of, place_of

COORDINATE = "coordinate"
"""The kind of these requests between gates."""
LONGEST_TIME_S = 60
_LONGEST_NAME = 2048
_MOST_WAIT_S = 2.0
_MOST_KNOWN = 4096
_PATIENCE_S = 10.0
_TRY_AGENT_S = 30.0
_T = TypeVar("_T")

CoordinationQuery: TypeAlias = (
    GetSettingQuery | SetSettingQuery | LeaseQuery | RenewLeaseQuery | ReleaseLeaseQuery | LocksQuery
)
"""What coordination needs of the quorum, and what a host asks for others."""
_query: Callable[[bytes], CoordinationQuery] = json_decoder(CoordinationQuery)


class Overlords(Protocol):
    """Passes a request to any host of the cluster that answers."""

    async def request(self, to: str | None, kind: str, body: bytes, within_s: float) -> bytes:
        """Returns the answer. Raises NotReached."""


class QuorumAccess:
    """Asks the quorum. If a way fails, the next request takes the other one.

    So a host needs no member of the quorum on its segment, and a bridge that goes takes no request with it for long.
    """

    def __init__(self, agent: TrioClient, overlords: Overlords | None = None) -> None:
        self._agent = agent
        self._overlords = overlords
        self._by_agent = True
        """Whether the next request goes to this host's agent."""
        self._try_agent_at = 0.0
        self._known = LocksInfo(())

    async def ask(self, query: CoordinationQuery, kind: type[_T], within_s: float = _PATIENCE_S) -> _T:
        """As `TrioClient.ask`."""
        by_agent = self._by_agent
        try:
            return self._agent.decode(await self._request(query, within_s), kind)
        except AgentError as error:
            if not isinstance(error, RequestFailed) or error.code == "no_majority":
                self._leave(by_agent)
            raise

    async def locks(self) -> tuple[LeaseInfo, ...]:
        """All locks on segments. Raises RequestFailed, NoAgent."""
        await self._try_agent()
        told = await self.ask(LocksQuery(PREFIX, self._known.digest), LocksInfo)
        if not told.digest or told.digest != self._known.digest:
            self._known = told
        return self._known.locks

    def _leave(self, by_agent: bool) -> None:
        """This way has failed."""
        self._by_agent = not by_agent or self._overlords is None
        if by_agent:
            self._try_agent_at = trio.current_time() + _TRY_AGENT_S

    async def _try_agent(self) -> None:
        """Look whether this host's agent reaches the quorum again. Locks are renewed the other way meanwhile."""
        if self._by_agent or trio.current_time() < self._try_agent_at:
            return
        self._try_agent_at = trio.current_time() + _TRY_AGENT_S
        with suppress(AgentError):
            await self._agent.request(GetSettingQuery(NUMBERS), _PATIENCE_S)
            self._by_agent = True

    async def _request(self, query: CoordinationQuery, within_s: float) -> Reply:
        if self._by_agent or self._overlords is None:
            return await self._agent.request(query, within_s)
        try:
            reply = decode_reply(await self._overlords.request(None, COORDINATE, encode_line(query), within_s))
        except NotReached as error:
            raise RequestFailed("no_majority", str(error)) from None
        except msgspec.DecodeError as error:
            raise RequestFailed("failed", f"another host's gate answers in an unknown form ({error})") from None
        if not reply.ok:
            raise RequestFailed(reply.code, reply.text)
        return reply


class ForOthers:
    """Asks the quorum for hosts that can't reach it: about segments, and the asking host's own locks."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._owners = BoundedDict[int, str](_MOST_KNOWN)
        """Whose locks the tokens are of, as far as is known here."""

    async def answer(self, host: str, body: bytes) -> bytes:
        """Answer a request of another host. Raises NotReached without a majority, so that it asks a third one."""
        try:
            query = _query(body)
            if reason := _objection(host, query):
                return encode_line(failure("bad_request", reason))
            if isinstance(query, RenewLeaseQuery | ReleaseLeaseQuery) and not await self._is_of(host, query):
                return encode_line(success(LeaseInfo(0) if isinstance(query, RenewLeaseQuery) else None))
            reply = await self._agent.request(query, LONGEST_TIME_S)
        except msgspec.DecodeError as error:
            return encode_line(failure("bad_request", str(error)))
        except RequestFailed as error:
            if error.code == "no_majority":
                raise NotReached(str(error)) from None
            return encode_line(failure(error.code, str(error)))
        except NoAgent as error:
            raise NotReached(str(error)) from None
        if isinstance(query, LeaseQuery):
            self._owners[self._agent.decode(reply, LeaseInfo).token] = host
        return encode_line(reply)

    async def _is_of(self, host: str, query: RenewLeaseQuery | ReleaseLeaseQuery) -> bool:
        """Whether this is a lock of the host on a segment. For others, it is as if there were none."""
        token = query.token
        if token not in self._owners or isinstance(query, ReleaseLeaseQuery):
            told = await self._agent.ask(LocksQuery(PREFIX), LocksInfo, LONGEST_TIME_S)
            self._owners[token] = next((_owner(one) for one in told.locks if one.token == token), "")
        return self._owners[token] == host


def _objection(host: str, query: CoordinationQuery) -> str:
    """Why this host may not ask this; empty if it may."""
    match query:
        case GetSettingQuery(name) | SetSettingQuery(name):
            return "" if name == NUMBERS else f"{name} is no setting of segments"
        case LeaseQuery(ttl_s, names, leads, paths):
            fits = ttl_s <= LONGEST_TIME_S and sum(map(len, names)) <= _LONGEST_NAME and not leads and not paths
            lock = LeaseInfo(0, resources=tuple(f"name {name}" for name in names))
            return "" if fits and _owner(lock) == host else "this is no lock of the asking host on a segment"
        case LocksQuery(prefix):
            return "" if prefix.startswith(PREFIX) else "these are no locks on segments"
        case RenewLeaseQuery(_, wait_s):
            return "" if wait_s <= _MOST_WAIT_S else f"nobody waits longer than {_MOST_WAIT_S:g} s"
    return ""


def _owner(lock: LeaseInfo) -> str:
    """The host that a lock on a segment names; empty if it is another lock."""
    if not of_segments(lock.resources):
        return ""
    place, candidate = place_of(lock), candidate_of(lock)
    return place.name if place else candidate.host if candidate else ""
