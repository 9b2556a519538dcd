"""Whatever a client sends, the batu API has no fault of its own, and says in JSON what is wrong."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from l2sync.compat.batu.routes import batu_routes
from l2sync.schema.status import NodeInfo, Status, TreeInfo

from .agent import FakeAgent
from .clients import Site

ROUTES = [(method, route.path) for route in batu_routes(FakeAgent()) for method in (route.methods or set()) - {"HEAD"}]
GOOD = {
    "id": 1,
    "nickname": "vm",
    "cpu_core": 1,
    "main_memory": 1,
    "disk_memory": 1,
    "start_command": "true",
    "tree": "",
}
COMMANDS = st.sampled_from(
    ["start 1", "./reboot vm", "restore 1", "halt 1 2", "virsh start x", "systemctl start l2sync-workload@"]
)
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.text(st.characters(exclude_categories=()))  # also halves of characters, which JSON can have
    | COMMANDS
)
VALUES = SCALARS | st.lists(SCALARS, max_size=2) | st.dictionaries(st.text(), SCALARS, max_size=2)
MACHINES = st.dictionaries(st.sampled_from([*GOOD, "cpu_virtual_core", "to", "from"]), VALUES, max_size=2).map(
    GOOD.__or__
)
WORDS = (MACHINES | VALUES).map(json.dumps) | COMMANDS | st.text()
FIELDS = st.fixed_dictionaries({}, optional={"id": VALUES, "data": WORDS | MACHINES, "config": WORDS | MACHINES})
BODIES = st.one_of(
    st.tuples(st.just("data"), st.fixed_dictionaries({"data": WORDS, "config": WORDS})),
    st.tuples(st.just("json"), FIELDS),
    st.tuples(st.just("content"), st.binary()),
)
HEADERS = st.sampled_from(
    [
        {},
        {"X-Forwarded-For": "10.0.0.8, x"},
        {"X-Forwarded-For": "fe80::1%a/b"},
        {"Content-Type": "application/json"},
        {"Content-Type": "application/x-www-form-urlencoded; charset=utf-16"},
    ]
)


@pytest.fixture
def site() -> Site:
    agent = FakeAgent()
    agent.status = Status(NodeInfo(1, "web1"), trees=(TreeInfo("www"),))
    return Site(batu_routes(agent))


@pytest.mark.system
@pytest.mark.slow
@settings(max_examples=500, deadline=None, suppress_health_check=list(HealthCheck))
@given(route=st.sampled_from(ROUTES), body=BODIES, headers=HEADERS, query=st.dictionaries(st.just("vm_id"), st.text()))
async def test_no_request_finds_a_fault(
    site: Site, route: tuple[str, str], body: tuple[str, Any], headers: dict[str, str], query: dict[str, str]
) -> None:
    """The site keeps what earlier requests have left there."""
    kind, content = body
    if kind == "json":
        kind, content, headers = "content", json.dumps(content), {"Content-Type": "application/json"} | headers
    answer = await site.ask(*route, params=query, headers=headers, **{kind: content})
    assert answer.status_code < 500, answer.text
    assert answer.status_code == 200 or answer.json()["message"]
