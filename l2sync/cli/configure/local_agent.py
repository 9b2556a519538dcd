"""The agent of a configuration file, which need not run."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from l2sync.agent.config_reload import NOTHING_APPLIED
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent, control_socket
from l2sync.cli.base.exit_codes import Failure
from l2sync.client.blocking import PROBE_S, Client
from l2sync.client.errors import NoAgent, RequestFailed, Unresponsive
from l2sync.schema.requests import Query, ReloadQuery
from l2sync.schema.status import Status
from l2sync.schema.trees import PeerTrees, TreesQuery

POLL_S = 0.1
START_S = 60.0
_T = TypeVar("_T")


class LocalAgent:
    """Asks the agent that runs with the configuration ``file``. All methods raise Failure if it hangs."""

    def __init__(self, file: Path, socket: Path | None) -> None:
        self.file = file
        self.socket = control_socket(socket, file)
        self.waits_for = ""
        """Why the agent last had no status, although it runs."""
        self.is_starting = False
        """Whether that will pass by itself."""

    def is_running(self) -> bool:
        """Whether a process listens on the control socket."""
        try:
            Client(self.socket, PROBE_S).close()
        except NoAgent as error:
            return isinstance(error, Unresponsive)
        return True

    def status(self) -> Status | None:
        """The status; None if no agent runs, or if it has no node yet."""
        self.waits_for, self.is_starting = "", False
        if not self.is_running():
            return None
        deadline = time.monotonic() + START_S
        with agent(self.socket) as client:
            while True:
                try:
                    return ask_status(client)
                except RequestFailed as error:
                    if error.code not in ("starting", "waiting"):
                        raise
                    self.waits_for, self.is_starting = str(error), error.code == "starting"
                if not self.is_starting or time.monotonic() >= deadline:
                    return None
                time.sleep(POLL_S)

    def wait_until(self, condition: Callable[[Status], bool], timeout_s: float) -> Status | None:
        """Poll the status until it meets a condition, or the time is over. Returns the last one."""
        deadline = time.monotonic() + timeout_s
        while (status := self.status()) and not condition(status) and time.monotonic() < deadline:
            time.sleep(POLL_S)
        return status

    def peer_trees(self, tree: str | None = None) -> PeerTrees:
        """The trees of the other hosts, or the details of one."""
        with agent(self.socket) as client:
            return ask_recent(client, TreesQuery(tree), PeerTrees)

    def reload(self) -> str:
        """Have a running agent reload. Returns what waits for a restart, in words. Raises Failure if it refuses."""
        if not self.is_running():
            return ""
        with agent(self.socket) as client:
            try:
                client.request(ReloadQuery())
            except RequestFailed as error:
                if error.code != "not_reloaded" or str(error).endswith(NOTHING_APPLIED):
                    raise
                return str(error).partition("\n")[0]
        return ""


def ask_recent(client: Client, query: Query, kind: type[_T]) -> _T:
    """Send a request that agents of 0.2.0 don't know. Raises Failure for such an agent, and what `Client.ask` does."""
    try:
        return client.ask(query, kind)
    except RequestFailed as error:
        if error.code != "bad_request":
            raise
    raise Failure("the running agent is older than this command; restart it first: systemctl restart l2sync")
