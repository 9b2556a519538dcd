"""The batu API about hosts: the group has the nodes of the cluster, and hosts that have registered."""

from __future__ import annotations

import json
from typing import Any

import pytest
from structlog.testing import capture_logs

from l2sync.compat.batu.group import Group
from l2sync.compat.batu.group_routes import group_routes
from l2sync.compat.batu.hosts import HostStore
from l2sync.gate.http.roles import Role
from l2sync.replicated import SetSetting, pack
from l2sync.schema.quorum import QuorumInfo
from l2sync.schema.status import NodeInfo, PeerInfo, Status
from l2sync.system.own_address import own_address

from .agent import FakeAgent
from .clients import HERE, Site


@pytest.fixture
async def agent() -> FakeAgent:
    """Given a node that knows the address of another one, ``web2``."""
    agent = FakeAgent()
    await HostStore(agent).set_address("web2", "10.83.0.12")
    return agent


@pytest.fixture
def site(agent: FakeAgent) -> Site:
    return Site(group_routes(Group(agent)))


async def get_json(site: Site, path: str) -> Any:
    answer = await site.ask("GET", path)
    assert answer.status_code == 200, answer.text
    return answer.json()


async def test_nodes_are_members_without_joining(site: Site, agent: FakeAgent) -> None:
    agent.status = Status(NodeInfo(1, "web1"), (PeerInfo(2, "web2", since=1508837400), PeerInfo(3, "web3")))
    group = await get_json(site, "/master/group/list")
    assert group["master"] == HERE
    assert [(one["id"], one["address"]) for one in group["members"]] == [(2**30 + 2, "10.83.0.12"), (2**30 + 3, "web3")]
    assert group["members"][0]["createdAt"] == "2017-10-24T09:30:00.000Z"
    assert json.loads(group["members"][0]["config"])["nickname"] == "web2"


async def test_any_node_tells_the_group_and_its_master(site: Site, agent: FakeAgent) -> None:
    agent.status = Status(NodeInfo(1, "web1"), (PeerInfo(2, "web2"),))
    agent.quorum = QuorumInfo("member", master="web2")
    group = await get_json(site, "/master/group/list")
    assert (group["master"], [one["address"] for one in group["members"]]) == ("10.83.0.12", [HERE])
    assert (await get_json(site, "/slave/group/my/master"))["master"] == "10.83.0.12"


async def test_a_registered_host_keeps_its_id_when_it_joins_again(site: Site) -> None:
    for client, nickname in (("10.83.0.21", "a"), ("10.83.0.22", "b"), ("10.83.0.21", "c")):
        config = json.dumps({"nickname": nickname})
        assert (await site.ask("POST", "/master/group/join", client, data={"config": config})).status_code == 200
    assert (await site.ask("POST", "/master/group/json", "10.83.0.21")).status_code == 200, "and says nothing new"
    rows = (await get_json(site, "/master/group/list"))["members"]
    names = [(one["id"], one["address"], json.loads(one["config"])["nickname"]) for one in rows]
    assert names == [(2, "10.83.0.21", "c"), (3, "10.83.0.22", "b")]


async def test_what_two_say_of_a_host_at_once_is_not_mixed_up(site: Site, agent: FakeAgent) -> None:
    """Given a host that joins by two requests at the same time, then it is there once, with what the later one said."""
    agent.before_write = [HostStore(agent).register("10.83.0.21", '"earlier"')]
    await site.ask("POST", "/master/group/join", "10.83.0.21", data={"config": '"later"'})
    (row,) = (await get_json(site, "/master/group/list"))["members"]
    assert (row["id"], row["config"]) == (2, '"later"')


async def test_a_node_that_joins_is_listed_once(site: Site, agent: FakeAgent) -> None:
    agent.status = Status(NodeInfo(1, "web1"), (PeerInfo(2, "web2"),))
    await site.ask("POST", "/master/group/join", "10.83.0.12", data={"config": '{"nickname":"second"}'})
    (row,) = (await get_json(site, "/master/group/list"))["members"]
    assert json.loads(row["config"]) == {"nickname": "second"}


async def test_this_host_is_described_by_a_setting(site: Site) -> None:
    assert await get_json(site, "/common/config") == {"nickname": "web1", "discript": "", "batu": True}
    config = {"config": '{"nickname":"the big one"}'}
    assert (await site.ask("POST", "/master/config/update", "127.0.0.1", data=config)).status_code == 200
    assert (await get_json(site, "/common/config"))["nickname"] == "the big one"


async def test_without_a_quorum_a_host_is_alone(site: Site, agent: FakeAgent) -> None:
    agent.quorum = QuorumInfo("none")
    assert await get_json(site, "/master/group/list") == {"master": HERE, "members": [], "member": []}
    assert (await get_json(site, "/common/config"))["nickname"] == "web1"
    assert (await site.ask("POST", "/master/group/join", "10.83.0.21")).status_code == 401


async def test_the_log_says_who_has_registered_whom(site: Site) -> None:
    with capture_logs() as logs:
        await site.ask("POST", "/master/group/join", "10.83.0.21", headers={"X-Forwarded-For": "10.83.0.22"})
    assert [(one["caller"], one["about"]) for one in logs] == [("somebody", '{"node": "10.83.0.22"}')]


async def test_only_administrators_register_hosts(site: Site) -> None:
    site.role = Role.OPERATE
    for path in ("/master/group/join", "/master/group/json", "/master/config/update"):
        assert (await site.ask("POST", path, "10.83.0.21")).status_code == 403
    site.role = Role.READ
    assert (await get_json(site, "/master/group/list"))["members"] == []
    site.role = Role.NONE
    assert (await site.ask("GET", "/master/group/list")).status_code == 403


async def test_settings_that_nobody_understands_do_no_harm(site: Site, agent: FakeAgent) -> None:
    """Given settings that a member at a URL has written, whose agent does not check them."""
    for name in ("l2sync/address/web2", "l2sync/description/web1", "l2sync/host/x"):
        agent.state.apply(pack(SetSetting(name, b"\xff{")))
    agent.status = Status(NodeInfo(1, "web1"), (PeerInfo(2, "web2"),))
    assert [one["id"] for one in (await get_json(site, "/master/group/list"))["members"]] == [2**30 + 2]
    assert (await get_json(site, "/common/config"))["nickname"] == "web1"
    await HostStore(agent).set_address("web2", "10.83.0.12")


async def test_a_host_may_say_only_so_much(site: Site) -> None:
    answer = await site.ask("POST", "/master/group/join", "10.83.0.21", data={"config": json.dumps("x" * 5000)})
    assert answer.status_code == 400 and "4096" in answer.json()["message"]


async def test_an_address_is_written_only_if_it_has_changed(agent: FakeAgent) -> None:
    """Each change costs all members of the quorum a write."""
    before = agent.state.revision
    await HostStore(agent).set_address("web2", "10.83.0.12")
    await HostStore(agent).set_address("web3", None)
    assert agent.state.revision == before


async def test_a_node_that_others_can_not_reach_any_more_has_no_address(agent: FakeAgent) -> None:
    await HostStore(agent).set_address("web2", None)
    assert await HostStore(agent).address("web2") == "web2"


def test_a_node_tells_an_address_at_which_others_reach_its_gate() -> None:
    assert own_address(["127.0.0.1", "::1"]) is None
    assert own_address(["127.0.0.1", "2001:db8::7"]) == "2001:db8::7"
    assert own_address(["0.0.0.0", "10.83.0.11"]) == "10.83.0.11"
