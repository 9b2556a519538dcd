"""What all coordinators promise (`coordinator.base`), each with the real programs behind it."""

from __future__ import annotations

import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.rig.agents import wait

from .sites import SHORT_SESSION_S, Hosts, QuorumSite, Site, ZookeeperSite

pytestmark = [pytest.mark.root, pytest.mark.slow]

_SITES: dict[str, type[QuorumSite] | type[ZookeeperSite]] = {"quorum": QuorumSite, "zookeeper": ZookeeperSite}


@pytest.fixture(scope="module", params=list(_SITES))
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    made = Path(tempfile.mkdtemp(prefix="l2s-test-", dir="/dev/shm"))
    try:
        with _SITES[request.param](made) as one:
            yield one
    finally:
        shutil.rmtree(made, ignore_errors=True)


@pytest.fixture
def hosts(site: Site, place: Path) -> Iterator[Hosts]:
    made = Hosts(site, place)
    yield made
    made.end()
    made.judge()


def test_the_first_host_of_a_segment_is_its_bridge(hosts: Hosts) -> None:
    first = hosts.start("a")
    assert hosts.bridge(first) is first
    far = hosts.start("c", "afar")
    assert hosts.bridge(far) is far
    # A host may have the lock before it is on the list, whose order is checked below
    assert wait(lambda: any(one.name == first.segment and one.hosts for one in far.view().segments)), hosts.report()
    second = hosts.start("b")

    def all_known() -> bool:
        views = [one.view().segments for one in (first, second, far)]
        named = [{segment.name: [place.name for place in segment.hosts] for segment in view} for view in views]
        wanted = {first.segment: [first.name, second.name], far.segment: [far.name]}
        bridges = [{segment.bridge for segment in view} >= {first.name, far.name} for view in views]
        return all(bridges) and all(wanted.items() <= one.items() for one in named)

    assert wait(all_known), hosts.report()
    assert hosts.bridge(first, second) is first
    assert second.own().token == first.own().token > 0
    assert second.own().hosts[0].addresses == ("10.0.0.1:5557",)
    assert first.own().number != far.own().number


def test_two_hosts_that_start_at_once_make_one_bridge(hosts: Hosts) -> None:
    both = [hosts.start("a"), hosts.start("b")]
    bridge = hosts.bridge(*both)
    assert wait(lambda: all(one.own().bridge == bridge.name for one in both)), hosts.report()


def test_a_bridge_that_ends_in_order_is_replaced_and_off_the_list(hosts: Hosts) -> None:
    first = hosts.start("a")
    hosts.bridge(first)
    second = hosts.start("b")
    assert wait(lambda: len(first.own().hosts) == 2)
    first.end()
    hosts.bridge(second)
    assert wait(lambda: [one.name for one in second.own().hosts] == [second.name]), hosts.report()


@pytest.mark.extended
def test_a_host_that_comes_back_leaves_the_lock_to_the_other(hosts: Hosts) -> None:
    first = hosts.start("a", session_s=SHORT_SESSION_S)
    hosts.bridge(first)
    second = hosts.start("b")
    assert wait(lambda: len(first.own().hosts) == 2)
    first.end(signal.SIGKILL)
    hosts.bridge(second)
    again = hosts.start("a", session_s=SHORT_SESSION_S)
    assert wait(lambda: again.own().bridge == second.name), hosts.report()
    assert not wait(again.leads, 2 * SHORT_SESSION_S)
    assert wait(second.leads)


def test_a_segment_keeps_its_number(hosts: Hosts) -> None:
    first = hosts.start("a")
    hosts.bridge(first)
    number = first.own().number
    first.end()
    other = hosts.start("b", "afar")
    hosts.bridge(other)
    again = hosts.start("c")
    hosts.bridge(again)
    assert again.own().number == number != other.own().number


@pytest.mark.extended
def test_links_go_on_while_the_coordinator_is_away(hosts: Hosts, site: Site) -> None:
    first = hosts.start("a")
    hosts.bridge(first)
    second = hosts.start("b")
    assert wait(lambda: len(first.own().hosts) == len(second.own().hosts) == 2)
    known = [place.name for place in second.own().hosts]
    site.go_away()
    try:
        assert wait(lambda: not first.leads() and bool(first.view().problem)), hosts.report()
        assert [place.name for place in second.own().hosts] == known
        assert not second.leads()
    finally:
        site.come_back()
    hosts.bridge(first, second)
    assert wait(lambda: not first.view().problem and not second.view().problem)


@pytest.mark.extended
def test_a_host_that_was_suspended_is_the_bridge_no_more(hosts: Hosts) -> None:
    first = hosts.start("a", session_s=SHORT_SESSION_S)
    hosts.bridge(first)
    second = hosts.start("b")
    assert wait(lambda: len(first.own().hosts) == 2)
    first.process.send_signal(signal.SIGSTOP)
    hosts.bridge(second)
    time.sleep(SHORT_SESSION_S)
    first.process.send_signal(signal.SIGCONT)
    assert wait(lambda: first.own().bridge == second.name and not first.leads()), hosts.report()


@pytest.mark.extended
def test_one_host_after_the_other_takes_over(hosts: Hosts) -> None:
    """`tools/bench segments` measures how long that takes."""
    running = [hosts.start(name, session_s=SHORT_SESSION_S) for name in "abc"]
    while running:
        bridge = hosts.bridge(*running)
        running.remove(bridge)
        bridge.end(signal.SIGKILL)
