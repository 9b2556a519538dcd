"""Plays recorded runs to overlords of ours, with sockets of ZeroMQ as the programs have them."""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable
from typing import Any

import zmq

from .recordings import Case, part

RECORDED_HOST, OUR_HOST = "10.80.0.11", "127.0.0.1"
PATIENCE_MS = 60_000

VALUES = "keeps values in its nodes, and moves them between them"
KEYS = 'tells the keys `7` and `"7"` apart, but not `1` and `true`, until it replaces a master'
SILENT = "leaves requests for values without an answer if the master has gone, or has another overlord"
ENDS = "ends at a request that it doesn't expect"
LACKS_PORT = "admits a node that lacks a port, and ends when the next one comes"
SEEN = "lists a node from its first report until its session ends"
FIGURES = "tells everybody the folders, command lines and memory of all processes"
RING = "gives each master a place on a ring, and ids of 32 digits"
RELAYED = ("get", "set", "move_key", "move_all_key")
"""Commands that nodes got because they had the values."""


class Player:
    """``ports``: ours, by the recorded names of sockets. ``act`` gets what each case is about, and all events."""

    def __init__(self, ports: dict[str, int], act: Callable[[str], None]) -> None:
        self.found: dict[str, str] = {}
        """What the program does otherwise, each with an example."""
        self._ports, self._act = ports, act
        self._context = zmq.Context()
        self._sockets: dict[int, zmq.Socket[bytes]] = {}
        self._made: dict[int, tuple[str, str]] = {}
        """Which socket each connection leads to, and who has made it."""
        self._waiting: dict[int, deque[bytes]] = {}
        """The requests of each connection that were not answered yet."""
        self._nodes: dict[str, zmq.Socket[bytes]] = {}
        """Where each node takes commands."""
        self._commands: list[dict[str, Any]] = []
        """Commands that nodes have got, and that were not expected yet."""
        self._ours: dict[str, str] = {}
        """The ids that ours has given, and the places at which nodes take commands here, by the recorded ones."""

    def play(self, cases: list[Case]) -> None:
        """Play a run."""
        try:
            for case in cases:
                self._act(case.about)
                for kind, *told in case.steps:
                    getattr(self, f"_on_{kind}")(*told)
                self._read_the_rest()
        finally:
            self._context.destroy(linger=0)

    # --- steps ------------------------------------------------------------------------------------

    def _on_connect(self, number: int, to: str, who: str | None) -> None:
        if to in self._ports:  # otherwise it is a socket of a node
            one = self._context.socket(zmq.DEALER)
            one.connect(f"tcp://{OUR_HOST}:{self._ports[to]}")
            self._sockets[number], self._waiting[number], self._made[number] = one, deque(), (to, who or "")

    def _on_subscribe(self, number: int, what: str) -> None:
        """This is between nodes."""

    def _on_to(self, number: int, *parts: Any) -> None:
        message = [part(one) for one in parts]
        if number not in self._sockets:
            self._expect_command(message)
            return
        socket, who = self._made[number]
        connects = b'"cmd": "connect"' in message[-1]
        if socket == "nodes" and connects:
            message[-1] = self._with_port(message[-1], who)
        self._sockets[number].send_multipart([self._translated(one) for one in message])
        if socket != "nodes" or connects or (len(message) == 1 and b'"cmd": "die"' not in message[0]):
            self._waiting[number].append(message[-1])

    def _on_from(self, number: int, *parts: Any) -> None:
        if number in self._sockets:
            self._compare(self._waiting[number].popleft(), json.loads(part(parts[-1])), self._receive(number))

    def _on_event(self, note: str) -> None:
        self._read_the_rest()  # the overlord may end now
        if ended := re.match(r"the process (node\d) has ended", note):
            self._nodes.pop(ended[1]).close(linger=0)
        self._act(note)

    # --- nodes ------------------------------------------------------------------------------------

    def _with_port(self, request: bytes, node: str) -> bytes:
        """Let a node take commands at a port that is free here."""
        told = json.loads(request)
        if "cmd_receive_port" not in told:
            return request
        takes = self._context.socket(zmq.PULL)
        port = takes.bind_to_random_port(f"tcp://{OUR_HOST}")
        self._ours[f"{RECORDED_HOST}:{told['cmd_receive_port']}"] = f"{OUR_HOST}:{port}"
        self._nodes[node] = takes
        return json.dumps({**told, "cmd_receive_port": port}).encode()

    def _expect_command(self, message: list[bytes]) -> None:
        """Take what the program has sent to a node. If that is about roles, nodes of ours have to get the same."""
        try:
            recorded = json.loads(message[-1])
        except json.JSONDecodeError:
            return
        if recorded.get("cmd") in RELAYED:
            self.found[VALUES] = str(recorded)
        elif recorded.get("cmd") in ("nominate_master", "change_master", "die"):
            assert self._next_command(recorded["cmd"]).keys() == recorded.keys()

    def _next_command(self, kind: str) -> dict[str, Any]:
        """The next command of this kind that a node gets. The program may choose another slave as master than ours."""
        while not (found := [one for one in self._commands if one["cmd"] == kind]):
            poller = zmq.Poller()
            for takes in self._nodes.values():
                poller.register(takes, zmq.POLLIN)
            ready = poller.poll(PATIENCE_MS)
            assert ready, f"no node has got {kind}"
            self._commands.append(json.loads(ready[0][0].recv_multipart()[1]))
        self._commands.remove(found[0])
        return found[0]

    # --- answers ----------------------------------------------------------------------------------

    def _receive(self, number: int) -> dict[str, Any]:
        assert self._sockets[number].poll(PATIENCE_MS), "there is no answer"
        text = self._sockets[number].recv_multipart()[-1].decode()
        for name, port in (("clients", "5556"), ("clients 2", "6556")):
            text = text.replace(f"{OUR_HOST}:{self._ports.get(name)}", f"{RECORDED_HOST}:{port}")
        answer: dict[str, Any] = json.loads(text.replace(OUR_HOST, RECORDED_HOST))
        return answer

    def _read_the_rest(self) -> None:
        """What the program has left without an answer gets one from ours."""
        for number, requests in self._waiting.items():
            while requests:
                request = requests.popleft()
                how = SILENT if re.search(rb'"cmd": "[gs]et"', request) else ENDS
                self.found[how] = f"{request!r}: {self._receive(number)}"

    def _compare(self, request: bytes, recorded: dict[str, Any], ours: dict[str, Any]) -> None:
        if "node_id" in recorded and "error" not in ours:
            assert re.fullmatch("[0-9a-f]{40}", ours["node_id"])
            self._ours[recorded["node_id"]] = ours["node_id"]
            self.found[RING] = str(recorded)
        if "cmdline" in str(recorded):
            self.found[FIGURES] = str(recorded)
        if _compared(recorded, self._ours) != _compared(ours, {}):
            self.found[_difference(request, recorded)] = f"{request!r}: {recorded}, and ours {ours}"

    def _translated(self, sent: bytes) -> bytes:
        for recorded, ours in self._ours.items():
            sent = sent.replace(recorded.encode(), ours.encode())
        return sent.replace(RECORDED_HOST.encode(), OUR_HOST.encode())


def _compared(answer: dict[str, Any], ids: dict[str, str]) -> Any:
    """What has to be the same: all but texts for people, places on the ring, and figures of processes."""
    if "error" in answer:
        return answer["error"]
    if "node_id" in answer:
        return {name: told for name, told in answer.items() if name not in ("node_id", "value")}
    if "overlords" in answer:
        return sorted(answer["overlords"])
    for kind in ("state", "overlord_state"):
        if kind in answer:
            keys = ("node_id", "role", "master_node_id", "overlord_id", "is_running")
            return kind, sorted(str([ids.get(one.get(key), one.get(key)) for key in keys]) for one in answer[kind])
    return answer


def _difference(request: bytes, recorded: dict[str, Any]) -> str:
    """What the program does otherwise, if its answer differs."""
    asked = json.loads(request)
    if asked["cmd"] == "connect" and "node_id" in recorded:
        return LACKS_PORT
    if asked["cmd"] == "state":
        return SEEN
    if asked["cmd"] in ("get", "set"):
        return KEYS if asked["key"] in ("7", 1) else VALUES
    return "unknown"
