"""An agent's answers to the batu API, with the settings of a real quorum."""

from __future__ import annotations

from typing import Any

from l2sync.schema.quorum import QuorumInfo, QuorumStatusQuery
from l2sync.schema.requests import RestoreQuery, StatusQuery
from l2sync.schema.status import NodeInfo, Status
from tests.unit.workloads.quorum_settings import QuorumSettings


class FakeAgent(QuorumSettings):
    """The agent of the node ``web1``. A test sets what it reports."""

    def __init__(self) -> None:
        super().__init__()
        self.status = Status(NodeInfo(1, "web1"))
        self.quorum = QuorumInfo("master", master="web1")
        self.asked: list[Any] = []
        self.failure: Exception | None = None
        """What happens to all requests about settings."""

    async def ask(self, query: Any, kind: Any) -> Any:
        """As `TrioClient.ask`."""
        self.asked.append(query)
        if isinstance(query, RestoreQuery):
            return None
        if isinstance(query, StatusQuery):
            return self.status
        if isinstance(query, QuorumStatusQuery):
            return self.quorum
        if self.failure is not None:
            raise self.failure
        return await super().ask(query, kind)
