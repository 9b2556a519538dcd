"""What members say of whom they hear: it costs the others little, whatever it is."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any, cast

import pytest

from l2sync.cluster.base.peer import Relaying
from l2sync.cluster.paths.relay_routes import MOST_BETWEEN, RelayRoutes, Tree, bits, hearers, spread, trees

MANY = 256


def isolated(nodes: int) -> dict[int, int]:
    """All hear the first, and nobody else."""
    everybody = (1 << nodes) - 1
    return {node: everybody & ~1 & ~(1 << node) for node in range(1, nodes)}


def ring(nodes: int) -> dict[int, int]:
    """Each misses one other."""
    return {node: 1 << (node + 7) % nodes for node in range(nodes)}


def at_random(nodes: int) -> dict[int, int]:
    return {node: Random(node).getrandbits(nodes) & ~(1 << node) for node in range(nodes)}


def planned(everybody: int, deaf: dict[int, int]) -> tuple[dict[int, Tree], int]:
    return trees(everybody, hearers(everybody, deaf))


def reached(tree: Tree) -> set[int]:
    return {node for after in tree.values() for node in bits(after)}


def test_who_is_heard_by_whom_is_the_other_side_of_who_does_not_hear_whom() -> None:
    everybody, deaf = 0b11011, {0: 0b00110, 3: 0b10001}
    assert hearers(everybody, deaf) == {0: 0b10011, 1: 0b11010, 3: 0b11011, 4: 0b10011}


@pytest.mark.parametrize(("deaf", "least"), [(isolated(MANY), MANY), (ring(MANY), MANY), (at_random(MANY), MANY * 0.9)])
def test_nearly_all_are_reached_whatever_is_said_and_each_is_looked_at_a_few_times_for_each_sender(
    deaf: dict[int, int], least: float
) -> None:
    found, looks = planned((1 << MANY) - 1, deaf)
    assert all(len(reached(found[source]) | {source}) >= least for source in range(MANY))
    assert looks <= MANY * (1 + (MOST_BETWEEN + 1) * MANY)


def test_few_hand_on_for_one_sender_whatever_is_said() -> None:
    # Given a member with two names for each of 20 hosts, that say they hear that host alone
    hosts = 20
    everybody = (1 << 3 * hosts) - 1
    deaf = {name: everybody & ~(1 << (name - hosts) // 2) & ~(1 << name) for name in range(hosts, 3 * hosts)}
    for sender in range(hosts):
        # Then those few hand on, and each host that hears the sender itself is told by it
        tree = planned(everybody, deaf)[0][sender]
        assert len(tree.keys() - {sender}) == MOST_BETWEEN
        assert all(tree[sender] >> host & 1 for host in range(hosts) if host != sender)


def test_a_chain_ends_where_too_many_would_hand_on() -> None:
    nodes = 10
    heard_by = {node: 1 << node + 1 | (1 << node - 1 if node else 0) for node in range(nodes)}
    assert spread(0, (1 << nodes) - 1, heard_by)[0] == {node: 1 << node + 1 for node in range(MOST_BETWEEN + 1)}


def cluster_state(names: int) -> Any:
    """One with so many names online, which have been for long."""
    peers = {
        number: SimpleNamespace(
            id=number, name=f"n{number}", session=number, direct_at=0, met_at=-(10**10), address=b"", relay=Relaying()
        )
        for number in range(1, names)
    }
    settings = SimpleNamespace(ping_interval=10**9)
    return SimpleNamespace(
        id=0,
        name="me",
        session=2**40,
        peers=peers,
        online=lambda: list(peers.values()),
        settings=settings,
        events=[],
        view=1,
    )


def test_of_very_many_names_the_first_alone_are_considered_and_few_are_told_of() -> None:
    # Given a member with 1024 names, each of which makes up whom it hears
    known = cluster_state(1024)
    relays = RelayRoutes(known)
    relays.look(0)
    for number, peer in known.peers.items():
        hears = Random(number).getrandbits(1024).to_bytes(128, "little")
        relays.pinged(peer, cast(Any, SimpleNamespace(hears=hears, view=1, heard=0)), 0)
    # When who hands on is found out
    relays.handle_timer(10**10)
    # Then only ids below the bound were looked at, and the text stays short
    assert max(peer.relay.hears.bit_length() for peer in known.peers.values()) == MANY
    assert {number for number, peer in known.peers.items() if peer.relay.by_us} < set(range(MANY))
    assert "; and others (" in relays.told() and relays.told().count(" hear ") == 5
    # And the next plan waits for more than a second, though another thing is said at once
    relays.pinged(known.peers[1], cast(Any, SimpleNamespace(hears=b"", view=1, heard=0)), 10**10)
    assert (relays.next_deadline() or 0) > 11 * 10**9


def test_a_peer_that_is_met_again_is_relayed_for_though_its_list_has_not_changed() -> None:
    state, second = cluster_state(3), 10**9
    relays, (again, other) = RelayRoutes(state), state.peers.values()
    only_us = cast(Any, SimpleNamespace(hears=bytes([1 << state.id]), view=1, heard=0))

    def look(now: int) -> None:
        again.direct_at = other.direct_at = now
        relays.look(now)
        relays.handle_timer(now)

    look(10 * second)
    again.met_at = 11 * second
    relays.met(again, again.met_at)
    for peer in (again, other):
        relays.pinged(peer, only_us, again.met_at)
    look(again.met_at)
    assert not other.relay.by_us
    look(13 * second)
    assert again.relay.by_us and other.relay.by_us
