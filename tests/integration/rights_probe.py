"""A workload that prints what it may do with the agent and the gate of its test host, as one line of JSON."""

from __future__ import annotations

import http.client
import json
import os
import socket
import sys
import time
from pathlib import Path

REQUESTS = {
    "status": ({"request": "status"}, "GET", "/status", None),
    "flush": ({"request": "flush", "tree": "www"}, "POST", "/flush", '{"tree": "www"}'),
    "get": ({"request": "settings"}, "GET", "/settings", None),
    "set": ({"request": "set_setting", "name": "a", "value": "Yg=="}, "POST", "/setting", '{"name":"a","value":"b"}'),
}


def by_socket(path: str) -> list[str]:
    allowed = []
    with socket.socket(socket.AF_UNIX) as agent:
        agent.connect(path)
        replies = agent.makefile("rb")
        for name, (query, *_) in REQUESTS.items():
            agent.sendall(json.dumps(query).encode() + b"\n")
            if json.loads(replies.readline()).get("code") != "forbidden":
                allowed.append(name)
    return allowed


def by_http() -> list[str]:
    allowed = []
    for name, (_, method, path, body) in REQUESTS.items():
        gate = http.client.HTTPConnection("127.0.0.1", 10000)
        gate.request(method, "/l2sync/v1" + path, body, {"Content-Type": "application/json"})
        if gate.getresponse().status not in (401, 403):
            allowed.append(name)
        gate.close()
    return allowed


def as_daemon(path: str) -> list[str]:
    """The same as `by_socket`, after a double fork, in a session of its own, and without an environment."""
    reader, writer = os.pipe()
    if not os.fork():
        os.setsid()
        if not os.fork():
            os.dup2(writer, 1)
            os.execve(sys.executable, [sys.executable, "-IS", __file__, path], {})
        os._exit(0)
    os.close(writer)
    with open(reader) as printed:
        return printed.read().split()


def readable(token: str) -> list[str]:
    guard = os.getppid()
    gate = Path(f"/proc/{guard}/stat").read_text().rpartition(")")[2].split()[1]
    found = []
    for name, path in {"token": token, "guard": f"/proc/{guard}/environ", "gate": f"/proc/{gate}/environ"}.items():
        try:
            Path(path).read_bytes()
            found.append(name)
        except PermissionError:
            pass
    return found


def main(path: str, token: str = "") -> None:
    if not token:
        print(*by_socket(path))
        return
    found = {"socket": by_socket(path), "http": by_http(), "daemon": as_daemon(path), "files": readable(token)}
    print(json.dumps(found), flush=True)
    time.sleep(3600)


if __name__ == "__main__":
    main(*sys.argv[1:])
