"""A member that knows the written protocol only, as a process of its own. It answers as the program that speaks it.

It has the program's faults: it stores nothing, votes more than once, needs (n - 1) // 2 other votes, drops what it has
accepted when there is a new master, counts each instance's entries anew, and ends if it has to ask a master that it was
not asked to vote for. `tests/unit/gate/test_written_protocol.py`
compares it with recordings. ``GET /state`` shows its state as JSON.

With ``--submit`` it submits a change each second, and stands for election when the master has refused three. With
``--lead URL...`` it begins as the master of these members.
"""

from __future__ import annotations

import argparse
import base64
import http.client
import json
import os
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

Answer = dict[str, Any]
REMOVED = (1 << 64) - 1
SIGN = "\u00d7".encode()


class Original:
    """The member. Its states are those of the program."""

    def __init__(self, address: str, cluster: str) -> None:
        self.address, self.cluster = address, cluster
        self.state = "unjoined"
        self.instance = self.sequence = 0
        self.members: list[str] = []
        self.masters: dict[int, str] = {}
        self.staged: dict[int, list[str]] = {}
        self.staged_members: dict[int, tuple[str, str]] = {}
        self.changes: list[str] = []
        self.snapshots: list[str] = []
        self.values: dict[bytes, bytes] = {}
        """What the changes and snapshots make, if they have the form of the program's example."""
        self.refused = 0
        self.refusals: Counter[str] = Counter()
        """As a master: how often each member has refused in a row."""
        self.lock = threading.RLock()

    # --- requests --------------------------------------------------------------------------------

    def answer(self, verb: str, told: Answer) -> Answer:
        """Answer a request."""
        with self.lock:
            if verb == "prepare":
                return self._prepare(told.get("instance") or 0, _address(told.get("master")))
            if verb == "submit":
                code = "" if self.submit([*(told.get("changes") or [])]) else "ERR_STATE"
            elif verb == "start":
                code = self._start(told)
            else:
                code = self._accept(verb, told)
            return {"Accepted": not code, "Err": _error(code)}

    def _prepare(self, instance: int, master: str) -> Answer:
        if self.state in ("unjoined", "removed"):
            return {"Accepted": 0, "Err": _error("ERR_STATE")}
        if instance > self.instance:
            self.masters[instance], self.state = master, "pending master"
            return {"Accepted": instance, "Err": _error("")}
        return {"Accepted": self.instance, "Err": _error("")}

    def _accept(self, verb: str, told: Answer) -> str:
        instance, sequence = told.get("instance") or 0, told.get("sequence") or 0
        if self.state in ("unjoined", "removed"):
            return "ERR_STATE"
        if instance < self.instance:
            return f"ERR_DENIED: Instance {instance} less than current ({self.instance})"
        if instance == self.instance and sequence < self.sequence:
            return f"ERR_DENIED: Sequence {sequence} less than current ({self.sequence})"
        if instance == self.instance and sequence > self.sequence + 1:
            return "ERR_GAP"
        member = _address(told.get("mem"))
        if instance > self.instance:
            self.instance, self.sequence = instance, 0
            self.staged, self.staged_members = {}, {}
        else:
            self.sequence = sequence
            self._commit(sequence)
        if self.state == "removed":
            return ""
        if (verb == "addmember" and member in self.members) or (verb == "rmmember" and member not in self.members):
            return "ERR_DENIED"
        if verb != "accept":
            self.staged_members[sequence] = verb, member
        elif told.get("changes"):
            self.staged[sequence] = told["changes"]
        self.state = "participant"
        return ""

    def _commit(self, before: int) -> None:
        for place in sorted(place for place in self.staged if place < before):
            self._make(self.staged.pop(place))
        for place in sorted(place for place in self.staged_members if place < before):
            verb, member = self.staged_members.pop(place)
            if verb == "addmember":
                self.members.append(member)
            elif member in self.members:
                self.members.remove(member)
                if member == self.address:
                    self.state, self.instance = "removed", REMOVED

    def _start(self, told: Answer) -> str:
        instance, sequence = told.get("instance") or 0, told.get("sequence") or 0
        if self.state not in ("unjoined", "participant"):
            return "ERR_STATE"
        if self.state != "unjoined" and (instance, sequence) < (self.instance, self.sequence):
            return "ERR_SEQUENCE"
        self.instance, self.sequence = instance, sequence
        self.members = [_address(one) for one in told.get("participants") or []]
        self.masters[instance] = _address(told.get("master"))
        self.staged, self.staged_members = {}, {}
        self.snapshots.append(told.get("snapshot") or "")
        parts = base64.b64decode(self.snapshots[-1]).split(SIGN)
        self.values |= dict(zip(parts[::2], parts[1::2], strict=False))  # it is added to what is there
        self.state = "master" if self.masters[instance] == _address(told.get("self")) else "participant"
        return ""

    # --- as a client and as a master -------------------------------------------------------------

    def submit(self, changes: list[str]) -> bool:
        """As a master, have the others accept changes."""
        if self.state != "master":
            return False
        if not changes:
            return True
        self.sequence += 1
        request = {"Instance": self.instance, "Sequence": self.sequence, "Changes": changes}
        votes = sum(self._have_accepted(one, request) for one in self.members if one != self.address)
        if votes < (len(self.members) - 1) // 2:
            self.sequence -= 1
            return False
        self._make(changes)
        return True

    def _make(self, changes: list[str]) -> None:
        self.changes += changes
        for change in changes:
            match base64.b64decode(change).split(SIGN):
                case [b"ADD", key, value]:
                    self.values[key] = value
                case [b"RM", key, _]:
                    self.values.pop(key, None)

    def _have_accepted(self, address: str, request: Answer) -> bool:
        """Send an entry. After three refusals, send the state first."""
        accepted = bool(self._ask(address, "accept", request).get("Accepted"))
        self.refusals[address] = 0 if accepted else self.refusals[address] + 1
        if self.refusals[address] < 3:
            return accepted
        self.refusals[address] = 0
        self._send_state(address, self.sequence - 1)
        return bool(self._ask(address, "accept", request).get("Accepted"))

    def _send_state(self, address: str, sequence: int) -> None:
        state = {
            "Instance": self.instance,
            "Sequence": sequence,
            "Cluster": self.cluster,
            "Self": {"Addr": address},
            "Master": {"Addr": self.address},
            "Participants": [{"Addr": one} for one in self.members],
            "Snapshot": base64.b64encode(b"".join(k + SIGN + v + SIGN for k, v in self.values.items())).decode(),
        }
        self._ask(address, "start", state)

    def lead(self, others: list[str]) -> None:
        """Begin as the master of a group."""
        with self.lock:
            self.state, self.instance, self.masters = "master", 1, {1: self.address}
            self.members = [self.address, *others]
            for address in others:
                self._send_state(address, 0)

    def tick(self, change: str) -> None:
        """Submit a change to the master. After three refusals, stand for election."""
        with self.lock:
            if self.state == "master":
                self.submit([change])
                return
            if self.state not in ("participant", "pending master"):
                return
            if (master := self.masters.get(self.instance)) is None:
                print("Bad instance number - no master", flush=True)
                os._exit(2)
        answer = self._ask(master, "submit", {"Changes": [change]})
        with self.lock:
            self.refused = 0 if answer.get("Accepted") else self.refused + 1
            if self.refused >= 3:
                self.refused = 0
                self._elect()

    def _elect(self) -> None:
        instance = self.instance + 1
        told = self._ask_others("prepare", {"Instance": instance, "Master": {"Addr": self.address}})
        votes = [answer["Accepted"] for answer in told if "Accepted" in answer]
        if any(vote > instance for vote in votes):
            self.state = "candidate"
        elif len(votes) >= (len(self.members) - 1) // 2:
            self.state, self.instance, self.sequence = "master", instance, 0
            self.masters[instance] = self.address

    def _ask_others(self, verb: str, request: Answer) -> list[Answer]:
        return [self._ask(one, verb, request) for one in self.members if one != self.address]

    def _ask(self, address: str, verb: str, request: Answer) -> Answer:
        """The answer of another member; empty if it can't be reached."""
        try:
            connection = http.client.HTTPConnection(urlsplit(address).netloc, timeout=1)
            connection.request("POST", f"/_clusterc/{self.cluster}/{verb}", json.dumps(request))
            response = connection.getresponse()
            told: Answer = json.loads(response.read()) if response.status == 200 else {}
            return told
        except OSError, ValueError, http.client.HTTPException:
            return {}

    def shown(self) -> Answer:
        """What ``GET /state`` answers."""
        names = ("state", "instance", "sequence", "members", "changes", "snapshots")
        values = {key.decode(errors="replace"): value.decode(errors="replace") for key, value in self.values.items()}
        return {name: getattr(self, name) for name in names} | {"values": values}


def _address(told: Answer | None) -> str:
    return str((told or {}).get("addr") or "")


def _error(text: str) -> Answer:
    return {"Code": text.partition(":")[0], "Err": text}


def lower_case(pairs: list[tuple[str, Any]]) -> Answer:
    """Names count in any case, and of two the last."""
    return {name.lower(): value for name, value in pairs}


def serve(original: Original, port: int, strict: bool) -> None:
    """Answer HTTP requests for ever. ``strict``: hang up on a change of another form than the example program's."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            self._reply(200, original.shown())

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            _, _, place = self.path.partition(f"/_clusterc/{original.cluster}/")
            if not place:
                self._reply(404, {})
                return
            request = json.loads(body, object_pairs_hook=lower_case)
            if strict and any(base64.b64decode(one).count(SIGN) < 2 for one in request.get("changes") or ()):
                self.close_connection = True
            else:
                self._reply(200, original.answer(place, request))

        def _reply(self, status: int, told: Answer) -> None:
            body = json.dumps(told).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_request(self, code: object = "-", size: object = "-") -> None:
            print(self.client_address[0], self.requestline, code, flush=True)

    ThreadingHTTPServer(("", port), Handler).serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("address")
    parser.add_argument("cluster")
    parser.add_argument("--submit", action="store_true")
    parser.add_argument("--strict", action="store_true")
    parser.add_argument("--lead", nargs="+")
    options = parser.parse_args()
    original = Original(options.address, options.cluster)
    server = threading.Thread(
        target=serve, args=(original, urlsplit(options.address).port, options.strict), daemon=True
    )
    server.start()
    if options.lead:
        original.lead(options.lead)
    number = 0
    while server.is_alive():
        time.sleep(1)
        if options.submit:
            number += 1
            original.tick(base64.b64encode(f"ADD\u00d7{options.address}\u00d7{number}".encode()).decode())


if __name__ == "__main__":
    main()
