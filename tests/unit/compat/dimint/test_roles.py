from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.compat.dimint.roles import (
    MAX_SLAVES,
    Nodes,
    TooManyNodes,
    admit,
    command_for,
    mark_delivered,
    remove,
    slaves_of,
)
from l2sync.schema.dimint_settings import MAX_NODES, ForeignNode


def node(number: int, dumps: int | None = 5600, ip: str = "10.0.0.8") -> ForeignNode:
    return ForeignNode(f"n{number}", ip, 10_000 + number, 20_000 + number, dumps)


def admitted(*nodes: ForeignNode) -> Nodes:
    known: Nodes = ()
    for one in nodes:
        known = admit(known, one)
    return known


def roles(nodes: Nodes) -> dict[str, str]:
    """The master of each node; empty: it is one itself."""
    return {one.id: one.master for one in nodes}


def test_the_first_one_is_a_master_and_each_master_gets_two_slaves() -> None:
    assert roles(admitted(*map(node, range(5)))) == {"n0": "", "n1": "n0", "n2": "n0", "n3": "", "n4": "n3"}


def test_a_node_becomes_no_slave_of_one_that_it_could_not_ask_for_a_dump() -> None:
    assert roles(admitted(node(0, None), node(1), node(2, None))) == {"n0": "", "n1": "", "n2": "n0"}


def test_a_slave_replaces_its_master_and_the_others_are_told() -> None:
    nodes = remove(admitted(*map(node, range(3))), ["n0"])
    assert roles(nodes) == {"n1": "", "n2": "n1"}
    assert [command_for(nodes, one) for one in nodes] == [
        {"cmd": "nominate_master", "node_id": "n0"},
        {"cmd": "change_master", "master_addr": "10.0.0.8:20001"},
    ]
    assert not any(one.owed for one in mark_delivered(nodes, nodes))


def test_a_command_that_was_overtaken_is_still_owed() -> None:
    """The node was told of a master that has gone meanwhile."""
    nodes = remove(admitted(*map(node, range(3))), ["n0"])
    later = remove(nodes, ["n1"])
    assert [one.owed for one in mark_delivered(later, nodes)] == ["nominate_master"]


def test_a_node_at_the_same_place_replaces_the_one_that_was_there() -> None:
    nodes = admitted(node(0), node(1))
    assert roles(admit(nodes, ForeignNode("new", "10.0.0.8", 10_000, 20_000, 5600))) == {"n1": "", "new": "n1"}


def test_there_are_limits_for_each_address_and_for_all() -> None:
    nodes = admitted(*map(node, range(MAX_NODES // 4)))
    with pytest.raises(TooManyNodes, match=r"10\.0\.0\.8 has 50 nodes"):
        admit(nodes, node(1000))
    for host in range(1, 4):
        for number in range(MAX_NODES // 4):
            nodes = admit(nodes, node(host * 100 + number, ip=f"10.0.1.{host}"))
    with pytest.raises(TooManyNodes, match="200 nodes"):
        admit(nodes, node(1000, ip="10.0.2.1"))


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 12), st.sampled_from([None, 5600])), max_size=40))
def test_whoever_comes_and_goes_each_slave_has_a_master(steps: list[tuple[bool, int, int | None]]) -> None:
    nodes: Nodes = ()
    for comes, number, dumps in steps:
        nodes = admit(nodes, node(number, dumps)) if comes else remove(nodes, [f"n{number}"])
        masters = {one.id for one in nodes if not one.master}
        assert {one.master for one in nodes} <= {*masters, ""}
        assert all(len(slaves_of(nodes, one)) <= MAX_SLAVES for one in masters)
        assert all(command_for(nodes, one)["cmd"] == one.owed for one in nodes if one.owed)
