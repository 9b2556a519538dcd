"""Which host may run a workload, and which goes first."""

from __future__ import annotations

from dataclasses import replace

import pytest
from msgspec.structs import replace as change

from l2sync.schema.workloads import Run, Workload
from l2sync.workloads.placement import PlacementInput, rank, start_blocker

SHOP = Workload(name="shop", command=("serve",), tree="www")
HERE = PlacementInput(
    "web1",
    declared=SHOP,
    engines=frozenset({"process"}),
    online=frozenset({"web1", "web2", "web3"}),
    tree_state="in sync",
    equal=frozenset({"web2", "web3"}),
)
LAST = Run(host="web2", token=1, tree="www", replicas=("web2", "web3"))


def test_a_host_that_has_the_tree_may_run_it() -> None:
    assert start_blocker(HERE) == ""


@pytest.mark.parametrize(
    ("inputs", "reason"),
    [
        (replace(HERE, engines=frozenset()), "does not run workloads of the engine process"),
        (replace(HERE, tree_state=None), "has no tree www"),
        (replace(HERE, tree_state="syncing"), "not in sync: syncing"),
        (replace(HERE, run=LAST), "may lack the workload's latest data, which is on web2, web3"),
    ],
)
def test_a_host_that_may_not_run_it_says_why(inputs: PlacementInput, reason: str) -> None:
    assert reason in start_blocker(inputs)


def test_an_administrator_can_force_one_start() -> None:
    forced = change(SHOP, host="web1", forced=True, generation=1)
    inputs = replace(HERE, declared=forced, run=LAST, tree_state="syncing")
    assert start_blocker(inputs) == ""
    assert start_blocker(replace(inputs, host="web4")) != ""
    assert start_blocker(replace(inputs, run=change(LAST, generation=1))) != "", "it has been started since"


def test_a_partial_host_neither_runs_it_nor_counts_as_a_replica() -> None:
    forced = change(SHOP, host="web1", forced=True, generation=1)
    assert "only a part of the tree www" in start_blocker(replace(HERE, declared=forced, partial=frozenset({"web1"})))
    others = replace(HERE, partial=frozenset({"web2", "web3"}))
    assert rank(replace(others, declared=change(SHOP, host="web2"))) == 0
    assert "no other host is known to have it" in start_blocker(replace(others, run=LAST))


def order(**changes: object) -> list[str]:
    """The hosts in the order in which they would start it."""
    found = replace(HERE, **changes)
    return sorted(found.online, key=lambda host: rank(replace(found, host=host)))


def test_the_named_host_goes_first_and_a_failed_one_last() -> None:
    failed = change(LAST, replicas=("web1", "web2", "web3"))
    assert order(run=failed)[-1] == "web2"
    assert order(run=change(failed, ended_at=1.0))[0] == "web2", "it was ended in order, and stays if it can"
    assert order(declared=change(SHOP, host="web3"), run=failed)[0] == "web3"


def test_a_host_that_has_given_the_command_up_goes_last_until_somebody_changes_it() -> None:
    given_up = change(LAST, replicas=("web1", "web2", "web3"), ended_at=1.0, problem="it has ended with status 127")
    named = change(SHOP, host="web2")
    assert order(declared=named, run=given_up)[-1] == "web2"
    assert order(declared=change(named, generation=1), run=given_up)[0] == "web2"


def test_the_host_that_runs_least_goes_first() -> None:
    assert order(load={"web1": 2, "web2": 1}) == ["web3", "web2", "web1"]
