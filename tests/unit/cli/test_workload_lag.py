"""`workload list` shows what a fail-over would lose."""

from __future__ import annotations

import io

import pytest
from rich.console import Console

from l2sync.cli.status.workloads import render_workloads
from l2sync.schema.workloads import Run, Workload
from l2sync.workloads.placement import PlacementInput
from l2sync.workloads.view import describe


@pytest.mark.parametrize(("lag_s", "shown"), [({"web2": 1, "web3": 4}, "<4 s"), ({}, "no replica")])
def test_the_list_shows_the_lag_of_the_slowest_replica(lag_s: dict[str, int], shown: str) -> None:
    run = Run(host="web1", token=1, tree="www", replicas=("web1", *lag_s), lag_s=lag_s)
    shop = Workload(name="shop", command=("serve",), tree="www")
    printed = io.StringIO()
    info = describe(PlacementInput("web2", shop, run, holder="web1"), 0)
    Console(file=printed, width=120).print(render_workloads([info]))
    assert shown in printed.getvalue()
