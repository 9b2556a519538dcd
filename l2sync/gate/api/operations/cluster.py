"""The operations on nodes, and on the agent itself."""

from __future__ import annotations

from typing import Annotated, cast

import msgspec

from l2sync.client.errors import RequestFailed
from l2sync.client.fair_limiter import caller_name
from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.errors import Refused
from l2sync.gate.api.operation import Nothing, operation
from l2sync.gate.api.status_source import StatusSource
from l2sync.gate.http.roles import Role, caller_role
from l2sync.schema.overlay import SegmentsInfo, SegmentsQuery
from l2sync.schema.requests import BanQuery, ForgetQuery, Query, ReloadQuery
from l2sync.schema.shown_segments import ShownSegments, shown_segments
from l2sync.schema.status import BanInfo, Status

from .trees import Done


class OfNode(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A node, by its name."""

    node: Annotated[str, msgspec.Meta(min_length=1)]


class ToUnban(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A banned node, by its name; or all of them."""

    node: str = ""
    all: bool = False


class CallerInfo(msgspec.Struct, frozen=True):
    """The caller's name in the gate's log, and its role: ``read``, ``operate`` or ``admin``."""

    name: str
    role: str


class Cluster:
    """The operations. ``agent`` is asked, and ``source`` for the status."""

    def __init__(self, agent: TrioClient, source: StatusSource) -> None:
        self._agent, self._source = agent, source

    @operation("GET", "/status", Role.READ)
    async def status(self, given: Nothing) -> Status:
        """Tell whether all online nodes are in sync, and if not, why: the same as l2sync status --json."""
        return cast(Status, (await self._source.take()).text)  # it is JSON already

    @operation("GET", "/caller", Role.READ)
    async def caller(self, given: Nothing) -> CallerInfo:
        """Show the caller's name and role."""
        return CallerInfo(caller_name.get(), caller_role.get().name.lower())

    @operation("GET", "/segments", Role.READ)
    async def segments(self, given: Nothing) -> ShownSegments:
        """Show the segments that the cluster spans, the bridge of each, and its link. If there is one only: none."""
        try:
            return shown_segments(await self._agent.ask(SegmentsQuery(), SegmentsInfo))
        except RequestFailed as error:
            if error.code != "failed":
                raise
            return ShownSegments(joined=False, problems=(str(error),), role="", coordinator="", segments=())

    @operation("GET", "/bans", Role.READ)
    async def bans(self, given: Nothing) -> tuple[BanInfo, ...]:
        """List the banned nodes."""
        return (await self._source.take()).status.bans

    @operation("POST", "/ban", Role.ADMIN)
    async def ban(self, given: OfNode) -> Done:
        """Exclude a node from the cluster."""
        return await self._done(BanQuery(given.node))

    @operation("POST", "/unban", Role.ADMIN)
    async def unban(self, given: ToUnban) -> Done:
        """Lift the ban of a node, or all bans."""
        if bool(given.node) == given.all:
            raise Refused(409, "ambiguous", "either name a node, or set all to true")
        return await self._done(BanQuery(given.node, False))

    @operation("POST", "/forget", Role.ADMIN)
    async def forget(self, given: OfNode) -> Done:
        """Remove a node that will not return."""
        return await self._done(ForgetQuery(given.node))

    @operation("POST", "/reload", Role.ADMIN)
    async def reload(self, given: Nothing) -> Done:
        """Reload the agent's configuration and its key file."""
        return await self._done(ReloadQuery())

    async def _done(self, query: Query) -> Done:
        return Done((await self._agent.request(query)).text)
