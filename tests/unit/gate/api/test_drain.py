"""Draining over the API."""

from __future__ import annotations

import pytest

from l2sync.client.errors import RequestFailed
from l2sync.gate.api.operation import Nothing
from l2sync.gate.api.operations.workloads import ToDeclare, ToDrain, ToUndrain, Workloads
from l2sync.workloads.supervisor import Supervisor
from tests.unit.workloads.quorum_settings import QuorumSettings


@pytest.mark.slow
async def test_a_host_stays_drained_though_a_workload_cannot_leave() -> None:
    link = QuorumSettings()
    workloads = Workloads(link, Supervisor(link, {}))
    await workloads.declare(ToDeclare("shop", command=("serve",), tree="www", stop_timeout_s=30))
    link.run_on("web2")
    with pytest.raises(RequestFailed, match="shop: web2 is drained, but no other host is ready"):
        await workloads.drain(ToDrain("web2", 0.01))
    (info,) = await workloads.workloads(Nothing())
    assert (info.state, info.drained, info.workload.stop_timeout_s) == ("running", True, 30)
    assert await workloads.drained(Nothing()) == ["web2"]
    await workloads.undrain(ToUndrain("web2"))
    assert await workloads.drained(Nothing()) == []
