"""Whatever is sent to an overlord, it answers in JSON, and has no fault of its own."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from l2sync.bridge.coordinator.base import View
from l2sync.bridge.links.base import Caller
from l2sync.compat.dimint.commands import FAULT, handle_client_message, handle_node_message
from l2sync.compat.dimint.foreign_nodes import ForeignNodes
from l2sync.compat.dimint.node_table import NodeTable
from l2sync.compat.dimint.overlord import Overlord
from tests.unit.workloads.quorum_settings import QuorumSettings

FIELDS = ("ip", "cmd_receive_port", "transfer_port", "transfer_addr", "push_to_slave_port", "receive_slave_port")
COMMANDS = ("connect", "die", "get", "set", "state", "get_overlords", "overlord_state", "incr", "move_key")
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.text(st.characters(exclude_categories=()))  # also halves of characters, which JSON can have
    | st.sampled_from(["127.0.0.1", "::1", "::ffff:127.0.0.1", "fe80::1%a", "tcp://127.0.0.1:5", 5, 65535, 65536])
)
VALUES = st.recursive(SCALARS, lambda part: st.lists(part) | st.dictionaries(st.text(), part), max_leaves=5)
GOOD = {"cmd": "connect", "ip": "127.0.0.1", "cmd_receive_port": 1, "transfer_port": 2, "push_to_slave_port": 3}
NAMES = st.sampled_from([*FIELDS, "node_id", "src_node", "key", "value", "name", "segment"])
REQUESTS = st.builds(
    lambda fields, command, other: json.dumps(
        {**(GOOD if command == "connect" else {}), "cmd": command, **fields, **other}
    ),
    st.dictionaries(NAMES, VALUES, max_size=3),
    st.sampled_from(COMMANDS),
    st.just({}) | st.dictionaries(st.text(), VALUES, max_size=1),
).map(str.encode)
PARTS = st.lists(REQUESTS | VALUES.map(json.dumps).map(str.encode) | st.binary(), min_size=1, max_size=3).map(tuple)


@pytest.mark.system
@pytest.mark.slow
@settings(max_examples=300, deadline=None, suppress_health_check=list(HealthCheck))
@given(parts=PARTS, ours=st.booleans())
async def test_no_message_finds_a_fault(parts: tuple[bytes, ...], ours: bool) -> None:
    agent = QuorumSettings()
    overlord, nodes = Overlord(agent, View), ForeignNodes(NodeTable(agent))
    commands: dict[str, Any] = {"connect": nodes.connect}  # `die` would send something
    for caller in (Caller("127.0.0.1", ours), Caller("::1", ours)):
        answers = [
            await overlord.handle_json(parts[0], caller),
            (await handle_client_message(parts, caller, commands))[-1],
            (await handle_node_message(parts, caller, commands) or (b"{}",))[-1],
        ]
        assert all(isinstance(json.loads(one), dict) and FAULT.encode() not in one for one in answers)
