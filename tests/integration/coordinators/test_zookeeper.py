"""What only ZooKeeper has: a leader, access rights, and DiMint programs that read it."""

from __future__ import annotations

import json
import signal
from collections.abc import Callable, Iterator
from contextlib import suppress
from hashlib import sha1
from pathlib import Path
from typing import Any

import pytest
import trio
import zmq
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

from l2sync.cli.demo.lab import Host
from tests.rig.agents import PATIENCE_S, wait
from tests.rig.zookeeper import PORT
from tests.unit.compat.dimint.site import overlords
from tests.unit.compat.dimint.test_overlord import Node, gone

from .sites import SHORT_SESSION_S, Candidate, Hosts, ZookeeperSite

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ZookeeperSite]:
    with ZookeeperSite(tmp_path_factory.mktemp("zookeeper")) as one:
        yield one


@pytest.fixture
def hosts(site: ZookeeperSite, place: Path) -> Iterator[Hosts]:
    made = Hosts(site, place)
    yield made
    made.end()
    made.judge()


def _asked(host: Host, ask: Callable[[KazooClient], Any]) -> Any:
    """What a program on this host learns from ZooKeeper."""
    with host.entered():
        client = KazooClient(f"{host.address}:{PORT}", timeout=20)
        client.start(PATIENCE_S)
        try:
            return ask(client)
        finally:
            client.stop()
            client.close()


def _tree(site: ZookeeperSite, place: str) -> dict[str, dict[str, Any]]:
    """The entries below a path, as DiMint programs read them."""

    def read(client: KazooClient) -> dict[str, dict[str, Any]]:
        names = client.get_children(place) if client.exists(place) else []
        entries = {}
        for name in names:
            with suppress(NoNodeError):  # its session has just ended
                entries[name] = json.loads(client.get(f"{place}/{name}")[0])
        return entries

    found: dict[str, dict[str, Any]] = _asked(site.lab.hosts[0], read)
    return found


def _paths(client: KazooClient, top: str) -> list[str]:
    """A path, and all below it."""
    return [top, *(path for name in sorted(client.get_children(top)) for path in _paths(client, f"{top}/{name}"))]


def _await_listed(host: Host, root: str) -> None:
    """Wait until a host is on the list below this root. The first one may have the lock before that."""
    assert _asked(host, lambda client: wait(lambda: bool(client.get_children(f"{root}/l2sync/hosts"))))


def _id(host: Candidate) -> str:
    return sha1(host.name.encode()).hexdigest()


def test_the_bridge_stays_when_the_leader_is_killed(hosts: Hosts, site: ZookeeperSite) -> None:
    first = hosts.start("a")
    hosts.bridge(first)
    second = hosts.start("b")
    assert wait(lambda: len(first.own().hosts) == len(second.own().hosts) == 2)
    token = first.own().token
    leader = site.servers.leader()
    assert leader is not None
    site.servers.kill(leader)
    try:
        assert site.servers.ready()
        # Sessions begin anew with the new leader. So nobody else gets the lock, even if it has to pause
        assert hosts.bridge(first, second) is first
        assert first.own().token == token
    finally:
        site.come_back()


def test_a_host_whose_session_has_expired_registers_again(hosts: Hosts, site: ZookeeperSite) -> None:
    one = hosts.start("a", session_s=2 * SHORT_SESSION_S)  # its second session has to last
    hosts.bridge(one)
    token = one.own().token
    assert wait(lambda: _id(one) in _tree(site, "/dimint/node/list"))
    one.process.send_signal(signal.SIGSTOP)
    assert wait(lambda: _id(one) not in _tree(site, "/dimint/node/list")), "its session has ended"
    one.process.send_signal(signal.SIGCONT)
    assert wait(lambda: one.leads() and one.own().token > token), hosts.report()
    other = hosts.start("b")
    assert wait(lambda: len(other.own().hosts) == 2 and other.own().bridge == one.name), hosts.report()


def test_a_host_returns_to_a_zookeeper_that_was_set_up_anew(place: Path) -> None:
    with ZookeeperSite(place, servers=1) as site:
        hosts = Hosts(site, place)
        try:
            # The new server must not reach the zxid that the host has seen by this test's own requests.
            _asked(site.lab.hosts[0], lambda client: client.ensure_path("/deep" * 100))
            one = hosts.start("a")
            hosts.bridge(one)
            token = one.own().token
            site.servers.kill(0)
            site.servers.wipe(0)
            site.come_back()
            assert wait(lambda: one.leads() and one.own().token not in (0, token), 2 * PATIENCE_S), hosts.report()
            assert wait(lambda: _id(one) in _tree(site, "/dimint/node/list"))
        finally:
            hosts.end()


def test_a_host_makes_again_what_was_deleted(hosts: Hosts, site: ZookeeperSite) -> None:
    def delete(client: KazooClient) -> bool:
        """Delete all nodes, or none if the host has made one since they were listed."""
        change = client.transaction()
        for path in reversed(_paths(client, "/deleted/l2sync")):
            change.delete(path)
        return all(done is True for done in change.commit())

    host, how = site.how(0)
    _asked(host, lambda client: client.create("/deleted/l2sync/segments", b'["former"]', makepath=True))
    one = hosts.start("a", how={**how, "root": "/deleted"})
    hosts.bridge(one)
    _await_listed(host, "/deleted")
    token = one.own().token
    assert wait(lambda: _asked(host, delete))
    assert wait(lambda: one.leads() and one.own().token > token and not one.view().problem), hosts.report()
    assert one.own().number == 1


@pytest.mark.parametrize("value", [None, b"nonsense"])
def test_entries_without_a_meaning_end_no_host(hosts: Hosts, site: ZookeeperSite, value: bytes | None) -> None:
    host, how = site.how(0)
    how = {**how, "root": f"/spoilt{len(value or b'')}"}
    hosts.bridge(hosts.start("a", how=how)).end()
    _asked(host, lambda client: [client.set(path, value) for path in _paths(client, f"{how['root']}/l2sync/segments")])
    hosts.bridge(hosts.start("b", how=how))


def test_a_foreign_node_that_connects_registers_and_dies_leaves_no_trace(hosts: Hosts, site: ZookeeperSite) -> None:
    host, how = site.how(0)
    one = hosts.bridge(hosts.start("a", how={**how, "root": "/visited"}))
    assert wait(lambda: _id(one) in _tree(site, "/visited/node/role"))
    _await_listed(host, "/visited")
    before = _asked(host, lambda client: _paths(client, "/visited"))

    async def visit(context: zmq.Context[Any]) -> None:
        async with overlords("web1", check_interval_s=0.1) as ours:
            node = Node(context, ours.hosts[0].nodes)
            path = f"/visited/node/list/{(await node.connect())['node_id']}"
            _asked(host, lambda client: client.create(path, b"{}", ephemeral=True))
            node.die()
            await gone(ours, 0)
            assert ours.value("l2sync/foreign/nodes") is None

    trio.run(visit, zmq.Context())
    assert wait(lambda: _asked(host, lambda client: _paths(client, "/visited")) == before)


def test_dimint_programs_see_our_hosts_where_they_look(hosts: Hosts, site: ZookeeperSite) -> None:
    first = hosts.start("a")
    hosts.bridge(first)
    second = hosts.start("b")
    assert wait(lambda: {_id(first), _id(second)} <= _tree(site, "/dimint/node/list").keys())
    shown = _tree(site, "/dimint/node/list")[_id(first)]
    assert shown["is_running"] and shown["key_count"] == 0 and shown["l2sync"]["name"] == first.name
    assert wait(lambda: _id(first) in _tree(site, "/dimint/node/role"))
    master = _tree(site, "/dimint/node/role")[_id(first)]
    assert (master["cmd"], master["ip"], master["stored_key"]) == ("connect", "10.0.0.1", [])
    assert _id(second) not in _tree(site, "/dimint/node/role")
    # And nothing is left of them
    first.end()
    second.end()
    assert wait(lambda: not {_id(first), _id(second)} & _tree(site, "/dimint/node/list").keys())


def test_our_hosts_keep_out_of_the_way_of_a_dimint_overlord(hosts: Hosts, site: ZookeeperSite) -> None:
    def look(client: KazooClient) -> None:
        client.create("/dimint/overlord/host_list/10.9.9.9:5556", b'{"name": "python3"}', ephemeral=True, makepath=True)
        one = hosts.start("a")
        hosts.bridge(one)
        assert wait(lambda: one.own().hosts != ())
        assert not wait(lambda: bool(client.exists(f"/dimint/node/list/{_id(one)}")), 5)

    _asked(site.lab.hosts[0], look)


def test_with_a_password_others_read_only(hosts: Hosts, site: ZookeeperSite, place: Path) -> None:
    host, how = site.how(0)
    told = {**how, "root": "/guarded", "login": ["l2sync", "secret", False]}
    one = hosts.start("a", how=told)
    hosts.bridge(one)
    stranger = hosts.start("b", how={**how, "root": "/guarded"})
    assert wait(lambda: "refuses this host's entries" in stranger.view().problem), hosts.report()
    assert hosts.bridge(one, stranger) is one
    assert _asked(host, lambda client: client.get_acls("/guarded/l2sync/hosts")[0][0].id.scheme) == "digest"


_LOGINS = """
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_l2sync="secret"; };
"""


def test_a_host_logs_in_by_sasl(place: Path) -> None:
    # pure-sasl comes from Debian, because PyPI has no wheel of it, and so the lock file can't have it
    libraries = place / "libraries"
    libraries.mkdir()
    for name in ("puresasl", "six.py"):
        (libraries / name).symlink_to(f"/usr/lib/python3/dist-packages/{name}")
    (place / "logins").write_text(_LOGINS)
    provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
    options = [f"-Djava.security.auth.login.config={place}/logins"]
    with ZookeeperSite(place, provider, options, servers=1) as site:
        hosts = Hosts(site, place)
        host, how = site.how(0)
        told = {**how, "login": ["l2sync", "secret", True], "libraries": str(libraries)}
        hosts.bridge(hosts.start("a", how=told))
        assert _asked(host, lambda client: client.get_acls("/dimint/l2sync/hosts")[0][0].id.scheme) == "sasl"
        stranger = hosts.start("b", how={**told, "login": ["l2sync", "guessed", True]})
        assert wait(lambda: "refuses zookeeper_user" in stranger.view().problem), hosts.report()
        hosts.end()
