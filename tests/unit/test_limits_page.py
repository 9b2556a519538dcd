"""The figures in docs/limits.md are those of the code."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from hypercorn.config import Config

from l2sync.agent.config import file as config
from l2sync.agent.config import toml_text
from l2sync.agent.config.hooks import MOST_HOOKS
from l2sync.agent.control import change_log, event_journal, queue_requests, request_threads, server, service
from l2sync.client import fair_limiter as shared_turns
from l2sync.client import trio_client as agent_link
from l2sync.client.blocking import PROBE_S
from l2sync.cluster import MAX_BANS_BY_ONE
from l2sync.cluster.base.settings import ClusterSettings
from l2sync.cluster.lock.lock_table import LockTable
from l2sync.gate.api import endpoint, routes
from l2sync.gate.http import body_limit, client_stream, connections, failed_attempts
from l2sync.modtree import bounds, paths, patterns
from l2sync.node.queries import requests
from l2sync.overlay.packets import MOST_SEGMENTS
from l2sync.replicated.lock_queue import LockQueue
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_names import QueueNames
from l2sync.replicated.state_machine import MAX_SETTINGS, ReplicatedState
from l2sync.schema import events
from l2sync.schema.requests import MAX_LINE, MAX_PAUSE_DAYS
from l2sync.store.ignore import ignore_file, nested_files
from l2sync.system import text_file

PAGE = Path(__file__).parents[2] / "docs" / "limits.md"
UNITS = {"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}
CLUSTER = ClusterSettings()
FIGURES: dict[str, list[float]] = {
    "File size": [bounds.MOST_SIZE],
    "Path": [paths.MAX_DEPTH, paths.MAX_NAME],
    "Symbolic link target": [bounds.MOST_TARGET],
    "All attributes of a path": [bounds.MOST_XATTRS],
    "Ignore pattern": [patterns.LONGEST_LINE],
    "Ignore file": [patterns.MOST_LINES, patterns.MOST_BYTES, ignore_file.LONGEST],
    "Ignore files above a path": [patterns.MOST_BYTES],
    "Ignore files of a tree": [nested_files.MAX_TEXT],
    "Peers of a node": [CLUSTER.most_peers, CLUSTER.most_names_per_address],
    "Segments": [MOST_SEGMENTS],
    "Trees per host": [config.MAX_TREES],
    "Interfaces per host": [config.MOST_INTERFACES],
    "Cluster and node names; tree names": [config.MAX_NAME, config.MAX_TREE_NAME],
    "Path of the control socket": [config.MAX_SOCKET],
    "Hooks per host": [MOST_HOOKS],
    "Configuration": [text_file.MAX_BYTES, text_file.PIPE_TIMEOUT_S],
    "Nesting and numbers in the configuration": [toml_text.MAX_DEPTH, toml_text.MAX_DIGITS],
    "Change log; event journal": [change_log.MOST_BYTES >> 20, 2 * change_log.MOST_BYTES, event_journal.MOST_BYTES],
    "Paths passed to a hook": [event_journal.MOST_NAMED],
    "Request to the agent": [MAX_LINE],
    "Clients of the agent": [server.MOST_CLIENTS, server.KEPT_FOR_ROOT],
    "Unanswered requests; unread replies": [server.MOST_UNANSWERED, server.MOST_UNSENT],
    "Silence of the agent": [2 * PROBE_S],
    "`l2sync lock` per node": [requests.MAX_LOCKS, requests.MAX_LOCK_PATHS],
    "Paths in all locks of a node": [LockTable.MOST_PATHS // 2, LockTable.MOST_BYTES // 2],
    "`log`": [service.MAX_FILE_READERS, request_threads.MAX_WAIT_S],
    "Changes that `log` shows": [change_log.MAX_IN_REPLY, change_log.MOST_TOLD_BYTES],
    "`pause --for`": [MAX_PAUSE_DAYS],
    "Setting": [ReplicatedState.MAX_NAME, ReplicatedState.MAX_VALUE],
    "All settings": [MAX_SETTINGS, ReplicatedState.MAX_BYTES],
    "Quorum locks": [LockQueue.MAX_LOCKS, LockQueue.MAX_BYTES],
    "Names or paths per quorum lock": [LockQueue.MAX_RESOURCES],
    "Lease of a lock or message": [ReplicatedState.MAX_TIME // 3600e9],
    "Bans by setting": [MAX_BANS_BY_ONE],
    "Workload": [ReplicatedState.MAX_VALUE],
    "Message": [MessageQueues.MAX_PAYLOAD],
    "Queue": [MessageQueues.MAX_MESSAGES],
    "All queues": [MessageQueues.MAX_BYTES],
    "Queue names": [QueueNames.MAX_NAMES, QueueNames.MAX_NAME],
    "Queues in the status": [queue_requests.MAX_IN_STATUS],
    "API request": [endpoint.MAX_BODY, Config.h11_max_incomplete_size],
    "All request bodies": [body_limit.MOST_HELD],
    "Connections to a gate": [connections.MOST],
    "Idle connection": [client_stream.IDLE_S],
    "Wrong tokens": [failed_attempts.MOST, failed_attempts.WINDOW_S],
    "Open `POST /locks`": [routes.MAX_LOCKS],
    "Flushes; polls of settings; requests for quorum locks": [routes.MAX_WAITERS, shared_turns.MAX_WAIT_S],
    "Other requests to the agent": [agent_link.MAX_CONNECTIONS, endpoint.MAX_LARGE_REPLIES],
    "Events per reply": [events.MOST_EVENTS],
}
"""The first figures of each row, by its first column up to a comma."""


def documented() -> dict[str, list[int]]:
    rows = re.findall(r"^\| ([^|,]+?)(?:,[^|]*)? \| ([^|]+) \| .+ \|$", PAGE.read_text(), re.MULTILINE)
    figure = re.compile(r"(\d+(?:,\d{3})*)(?: ([KMGT]iB))?")
    return {
        what: [int(number.replace(",", "")) * UNITS.get(unit, 1) for number, unit in figure.findall(limit)]
        for what, limit in rows
    }


@pytest.mark.parametrize("what", FIGURES)
def test_the_page_has_the_figures_of_the_code(what: str) -> None:
    assert documented()[what][: len(FIGURES[what])] == FIGURES[what]
