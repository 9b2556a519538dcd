"""Neighbor tables on a network in simulated time."""

from collections import deque
from random import Random

import pytest

from l2sync.base.time_units import MS, SECOND
from l2sync.frames.beacon import Beacon, BeaconFlag, Challenge, pack_beacon
from l2sync.link.udp.endpoint import pack_endpoint
from l2sync.link.udp.neighbors import EXPIRY, FRESH, MAX_ENDPOINTS_EACH, Neighbors

GROUP = pack_endpoint("239.192.0.1", 5560)
A, B, C, D, X = (pack_endpoint(f"10.0.{number}.2", 5560) for number in range(5))


class Network:
    def __init__(self, seed=0, loss=0.0):
        self.now, self.rng, self.loss = SECOND, Random(seed), loss
        self.hosts, self.aliases, self.behind_nat, self.log, self.flows = {}, {}, set(), [], set()

    def start(self, endpoint, *seeds, group=None, is_visitor=False):
        host = self.hosts[endpoint] = Neighbors(self.rng, is_visitor)
        host.set_seeds(seeds, self.now)
        host.set_group(group, self.now)
        return host

    def run(self, duration):
        for _ in range(duration // (10 * MS)):
            self.now += 10 * MS
            sent = deque()
            for source, host in self.hosts.items():
                if host.deadline <= self.now:
                    host.handle_timer(self.now)
                    assert host.deadline > self.now
                sent += [(source, *one) for one in host.out]
                host.out.clear()
                if not self.now % SECOND:
                    sent += [(source, None, destination) for destination in host.to_all]
            for one in sent:
                self.deliver(*one)

    def deliver(self, source, beacon, destination):
        self.flows.add((source, destination))
        self.log += [(source, beacon, destination)] * (beacon is not None)
        for endpoint, host in self.hosts.items():
            is_meant = self.aliases.get(destination, destination) == endpoint
            is_meant |= destination == host.group and endpoint != source
            is_blocked = endpoint in self.behind_nat and (endpoint, source) not in self.flows
            if not is_meant or is_blocked or self.rng.random() < self.loss:
                continue
            if beacon is not None:
                host.receive(beacon, source, self.now)
            elif (neighbor := host.by_endpoint.get(source)) and neighbor.endpoint == source:
                neighbor.heard_at = self.now

    def is_full_mesh(self):
        links = {(host.link_id, endpoint) for endpoint, host in self.hosts.items()}
        return all(
            links - {(one.link_id, one.endpoint) for one in host.members} == {(host.link_id, endpoint)}
            for endpoint, host in self.hosts.items()
        )


@pytest.fixture
def net():
    made = Network()
    for endpoint in A, B, C:
        made.start(endpoint, A)
    made.run(500 * MS)
    return made


def test_one_address_is_enough(net):
    assert net.is_full_mesh()
    assert all(host.is_complete and host.is_routed for host in net.hosts.values())
    assert set(net.hosts[B].to_all) == {A, C}


@pytest.mark.parametrize("seed", range(3))
def test_they_meet_and_stay_in_spite_of_losses(seed):
    net = Network(seed, loss=0.2)
    for endpoint in A, B, C, D:
        net.start(endpoint, A)
    net.run(15 * SECOND)
    for _ in range(20):
        assert net.is_full_mesh()
        net.run(5 * SECOND)


def test_an_idle_pair_exchanges_less_than_one_beacon_a_second(net):
    net.run(SECOND)
    net.log.clear()
    net.run(100 * SECOND)
    assert net.is_full_mesh() and sum(source != to for source, _, to in net.log) < 3 * 100


def test_remembered_addresses_outlive_the_first_host(net):
    del net.hosts[A]
    for endpoint in B, C:
        remembered = net.hosts[endpoint].candidates.remembered
        net.start(endpoint, A).candidates.remembered = remembered
    net.run(500 * MS)
    assert net.is_full_mesh()


def test_a_restarted_host_replaces_its_former_link(net):
    net.start(B, A)
    net.run(300 * MS)
    assert net.is_full_mesh() and len(net.hosts[A].by_id) == 2


def test_a_host_that_moves_is_followed(net):
    net.run(5 * SECOND)
    net.hosts[D] = net.hosts.pop(B)
    net.run(3 * SECOND)
    assert net.is_full_mesh() and B not in net.hosts[A].candidates.remembered


def test_hosts_behind_nat_call_a_new_member(net):
    net.behind_nat = {B, C}
    net.run(SECOND)
    net.start(D, A)
    net.run(500 * MS)
    assert net.is_full_mesh()


def test_a_host_may_reply_from_another_address(net):
    net.aliases[X] = A
    net.start(D, X)
    net.run(500 * MS)
    assert net.is_full_mesh()


def test_multicast_serves_those_that_reply_to_it():
    net = Network()
    for endpoint in A, B, C:
        net.start(endpoint, group=GROUP)
    net.run(200 * MS)
    assert all(host.to_all == (GROUP,) and not host.is_routed for host in net.hosts.values())
    net.start(D, A)
    net.run(60 * SECOND)
    assert net.hosts[B].to_all == (GROUP, D) and net.hosts[B].is_routed


def test_a_visitor_leaves_no_trace(net):
    visitor = net.start(D, A, is_visitor=True)
    net.run(500 * MS)
    assert set(visitor.to_all) == {A, B, C}
    assert D not in (*net.hosts[A].to_all, *net.hosts[A].candidates.remembered)
    del net.hosts[D]
    net.run(EXPIRY + SECOND)
    assert set(net.hosts[A].by_endpoint) == {B, C}


@pytest.mark.parametrize("age", [0, FRESH])
def test_recordings_neither_redirect_nor_amplify(net, age):
    recorded = [beacon for _, beacon, _ in net.log]
    net.run(age)
    for host in net.hosts.values():
        for beacon in recorded:
            host.out.clear()
            for _ in range(3):
                host.receive(beacon, X, net.now)
            assert sum(len(pack_beacon(reply)) for reply, _ in host.out) <= len(pack_beacon(beacon))
        assert X not in host.by_endpoint


def test_an_old_call_begins_no_handshake_through_a_stranger(net):
    call = next(beacon for source, beacon, _ in net.log if source == B)
    net.run(FRESH)
    a, b = net.start(A), net.hosts[B]
    a.receive(call, X, net.now)
    [(reply, _)], b.out = a.out, []
    b.receive(reply, X, net.now)
    assert not b.out


def pass_on(net, one, other, stranger):
    """A stranger carries a fresh call and all replies between two members, as a NAT would."""
    beacons = [Beacon(BeaconFlag.NONE, 5, Challenge(one.link_id, net.now, GROUP))]
    while beacons:
        other.out.clear()
        other.receive(beacons[0], stranger, net.now)
        beacons, one, other = [beacon for beacon, _ in other.out], other, one


def test_a_stranger_between_two_members_neither_fills_the_table_nor_keeps_the_traffic(net):
    a, b = net.hosts[A], net.hosts[B]
    for port in range(1, 20):
        net.run(10 * MS)
        pass_on(net, a, b, pack_endpoint("10.9.9.9", port))
    assert net.is_full_mesh() and len(a.by_endpoint) == 1 + MAX_ENDPOINTS_EACH
    net.loss = 1
    net.run(3 * SECOND)
    pass_on(net, a, b, X)
    assert a.by_id[b.link_id].endpoint == X
    net.loss = 0
    for _ in range(12):
        a.by_id[b.link_id].heard_at = b.by_id[a.link_id].heard_at = net.now
        net.run(SECOND)
    assert net.is_full_mesh()


def test_a_reflected_call_does_not_end_the_calls():
    net = Network()
    b = net.start(B, A)
    net.run(10 * MS)
    b.receive(net.log[0][1], X, net.now)
    net.start(A)
    net.run(500 * MS)
    assert net.is_full_mesh()


def test_its_own_stall_makes_no_neighbor_silent(net):
    (a := net.hosts[A]).handle_timer(net.now + 20 * SECOND)
    assert a.is_routed and not a.silent
