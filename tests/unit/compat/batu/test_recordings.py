"""Clients of batu get the answers that they know, but for differences that are made on purpose.

The texts of refusals are for people. Only their statuses have to be the same.
"""

from __future__ import annotations

import json

import httpx2
import pytest

from l2sync.compat.batu.routes import batu_routes
from l2sync.schema.batu_settings import DESCRIPTION
from l2sync.schema.quorum import QuorumInfo, SetSettingQuery, SettingInfo

from .agent import FakeAgent
from .clients import Site
from .recordings import Case, Exchange, includes, load

DIFFERENCES: dict[str, set[tuple[str, int, int]]] = {
    "has other routes and fields in each version": {
        ("/master/group/json", 404, 200),
        ("/master/config/update", 404, 200),
        ("/master/config/update", 404, 401),
        ("/common/vm/add", 400, 200),
    },
    "tells the group at its master only, in some versions": {("/master/group/list", 401, 200)},
    "says `ok` and no address if it knows no master": {("/slave/group/my/master", 200, 401)},
    "needs `config` when a host joins, although it isn't written": {("/master/group/join", 401, 200)},
    "refuses an object where it expects a JSON text, and a bare command": {
        ("/master/group/join", 400, 200),
        ("/master/config/update", 400, 200),
        ("/common/vm/add", 400, 200),
        ("/common/vm/control", 400, 403),
        ("/common/vm/control", 400, 404),
    },
    "refuses `id=1`, although it is written": {("/common/vm/delete", 400, 200)},
    "registers what `X-Forwarded-For` says, address or not": {("/master/group/join", 200, 400)},
    "runs any command, as the server's user": {("/common/vm/control", 200, 403), ("/common/vm/control", 200, 400)},
    "says `ok` for a VM that does not exist": {
        ("/common/vm/control", 200, 404),
        ("/common/vm/stats", 200, 404),
        ("/common/vm/update", 200, 404),
    },
    "says `ok` to a VM that it can't store": {("/common/vm/add", 200, 400)},
    "deletes all VMs if the condition is empty": {("/common/vm/delete", 200, 400)},
    "restores a VM by copying another one": {("/common/vm/restore", 200, 403), ("/common/vm/restore", 200, 400)},
    "lets pages of all sites use it": {
        (path, status, refused)
        for path in ("/common/config", "/common/vm/add", "/common/vm/list", "/nothing")
        for status in (200, 204)
        for refused in (404, 405)
    },
}
"""What the server does: the routes where ours does otherwise, with the statuses of the server and of ours."""
OTHER_CONTENT = {
    "slave-roles": "tells the group at its master only, in some versions",
    "master-join-itself": "lists its master as a member if that has joined",
    "vm-add-extra": "says `ok` to a VM that it can't store",
    "config-bytes": "serves a file as `/common/config`, whatever is in it",
}
"""Cases in which the statuses are the same, and the content is not."""
PAGES = "answers errors with pages, and its own faults with status 500"
CONTENT = "content"


async def site_for(case: Case) -> Site:
    """A host of ours that is what the server was: master, slave, or neither."""
    agent = FakeAgent()
    for data in (one.answer for one in case.exchanges if one.path == "/common/config" and one.answer):
        if data.endswith("}\n"):
            await agent.ask(SetSettingQuery(f"{DESCRIPTION}web1", data.encode()), SettingInfo)
    if case.host["host_type"] == "slave":
        url = f"http://{case.host['master']}:10000" if "master" in case.host else None
        agent.quorum = QuorumInfo("member", master=url)
    elif case.host["host_type"] != "master" and not agent.state.revision:
        agent.quorum = QuorumInfo("none")
    return Site(batu_routes(agent))


def difference(recorded: Exchange, ours: httpx2.Response) -> str:
    """How the server differs from ours in this answer; empty if it does not."""
    statuses = recorded.status, ours.status_code
    if recorded.answer is None and (recorded.status == 500 or min(statuses) >= 400):
        return PAGES
    if recorded.status != ours.status_code:
        place = recorded.path.partition("?")[0].lower(), *statuses
        return next((does for does, places in DIFFERENCES.items() if place in places), f"unknown: {place}")
    if recorded.status >= 400 or not recorded.answer or ours.text == recorded.answer:
        return ""
    try:
        return "" if includes(ours.json(), json.loads(recorded.answer)) else CONTENT
    except json.JSONDecodeError:
        return CONTENT


async def differences(name: str) -> set[str]:
    """How the server differs from ours in a case. What only follows from another difference is left out."""
    case, found = load()[name], set()
    site = await site_for(case)
    for one in case.exchanges:
        ours = await site.ask(one.method, one.path, one.client, headers=one.headers, content=one.body)
        assert ours.status_code < 500, "ours has no faults of its own"
        if (differs := difference(one, ours)) != CONTENT:
            found.add(differs)
        elif not found - {""}:
            found.add(OTHER_CONTENT.get(name[11:], f"unknown: {ours.text}, not {one.answer}"))
    return found - {""}


@pytest.mark.parametrize("name", load())
async def test_it_answers_as_the_server_but_for_known_differences(name: str) -> None:
    assert not [one for one in await differences(name) if one.startswith("unknown")]


@pytest.mark.system
@pytest.mark.slow
async def test_each_listed_difference_still_occurs() -> None:
    seen = set.union(*[await differences(name) for name in load()])
    assert seen == {PAGES, *DIFFERENCES, *OTHER_CONTENT.values()}
