"""Two agents with a gate beside the first, and many clients on its loopback address, friendly ones and others."""

from __future__ import annotations

import argparse
import os
import random
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import msgspec
import trio

from tests.rig.agents import Cluster
from tests.rig.gates import PORT, Gate

_HEAD = "{} HTTP/1.1\r\nHost: 127.0.0.1:10000\r\n{}\r\n"
_STATUS = _HEAD.format("GET /l2sync/v1/status", "").encode()
_ENDLESS = (("get", "/events"), ("post", "/locks"), ("get", "/settings/changed"))
"""Operations that answer only when something happens."""
_SETTLED_S = 8
"""After this time all clients are connected, and the measurement begins."""


async def _ask(stream: trio.SocketStream, request: bytes) -> bytes:
    """Send a request, and read its whole answer."""
    await stream.send_all(request)
    told = b""
    while b"\r\n\r\n" not in told:
        if not (part := await stream.receive_some()):
            raise trio.BrokenResourceError("no answer")
        told += part
    head, _, body = told.partition(b"\r\n\r\n")
    size = int(head.lower().partition(b"content-length:")[2].split()[0])
    while len(body) < size:
        body += await stream.receive_some()
    return head + b"\r\n\r\n" + body


async def _body(stream: trio.SocketStream, request: bytes) -> bytes:
    return (await _ask(stream, request)).partition(b"\r\n\r\n")[2]


async def askers(stream: trio.SocketStream) -> None:
    """Ask for the status every five seconds, like a page in a browser."""
    while True:
        await _ask(stream, _STATUS)
        await trio.sleep(4.5)  # the gate closes connections that are idle for five


async def listeners(stream: trio.SocketStream) -> None:
    """Listen to all events."""
    await stream.send_all(_HEAD.format("GET /l2sync/v1/events", "").encode())
    while await stream.receive_some():
        pass


async def slow_bodies(stream: trio.SocketStream) -> None:
    """Send a body byte by byte."""
    length = "Content-Type: application/json\r\nContent-Length: 100000\r\n"
    await stream.send_all(_HEAD.format("POST /l2sync/v1/flush", length).encode())
    while True:
        await stream.send_all(b" ")
        await trio.sleep(1)


async def huge_headers(stream: trio.SocketStream) -> None:
    """Send a header without an end."""
    await stream.send_all(b"GET / HTTP/1.1\r\n")
    while True:
        await stream.send_all(b"X: " + b"x" * 8000 + b"\r\n")
        await trio.sleep(0.1)


async def slow_readers(stream: trio.SocketStream) -> None:
    """Ask for something long again and again, and read nothing."""
    while True:
        await stream.send_all(_HEAD.format("GET /l2sync/v1/log", "").encode())
        await trio.sleep(1)


async def garbage(stream: trio.SocketStream) -> None:
    """Send bytes at random, or a request with some of its bytes changed."""
    request = bytearray(_HEAD.format("POST /l2sync/v1/restore", "Content-Length: 2\r\n").encode() + b"{}")
    for _ in range(random.randrange(1, 9)):
        request[random.randrange(len(request))] = random.randrange(256)
    await stream.send_all(random.choice((request, random.randbytes(2000))))
    await trio.sleep(1)


WAYS = {
    one.__name__.replace("_", "-"): one for one in (askers, listeners, slow_bodies, huge_headers, slow_readers, garbage)
}


async def _client(way: Callable[[trio.SocketStream], Awaitable[None]], number: int) -> None:
    """One client with an address of its own. It connects again whenever it has lost its connection."""
    await trio.sleep(random.uniform(0, 5))
    address = f"127.1.{number // 250}.{number % 250 + 1}"
    while True:
        with suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            async with await trio.open_tcp_stream("127.0.0.1", PORT, local_address=address) as stream:
                await way(stream)
        await trio.sleep(0.5)


async def _crowd(name: str, clients: int, seconds: float) -> None:
    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            for number in range(clients):
                nursery.start_soon(_client, WAYS[name], number)


async def _probe(seconds: float) -> None:
    """Print how many milliseconds each question for the status takes, over a connection of its own."""
    end = trio.current_time() + seconds
    while trio.current_time() < end:
        begun = trio.current_time()
        with suppress(OSError, trio.BrokenResourceError):
            async with await trio.open_tcp_stream("127.0.0.1", PORT) as stream:
                await _ask(stream, _STATUS)
            print(f"{(trio.current_time() - begun) * 1000:.2f}")
        await trio.sleep(0.1)


def _changes(cluster: Cluster, until: Callable[[], bool]) -> list[float]:
    """Milliseconds until small files that the first host gets are on the second."""
    taken = []
    while not until():
        aside, name = cluster.place / "aside", f"file{time.monotonic_ns()}"
        aside.write_bytes(os.urandom(100))
        begun = time.monotonic()
        aside.rename(cluster.agents[0].tree / name)
        while not (cluster.agents[1].tree / name).exists() and time.monotonic() < begun + 60:
            time.sleep(0.0005)
        taken.append((time.monotonic() - begun) * 1000)
        time.sleep(0.2)
    return taken


def _cpu(process: subprocess.Popen[bytes] | None) -> float:
    """Seconds of processor time that a process has taken."""
    assert process is not None
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _memory(gate: Gate) -> tuple[float, float]:
    """MiB that a gate has, and the most that it has had."""
    assert gate.process is not None
    status = Path(f"/proc/{gate.process.pid}/status").read_text()
    now, most = (int(status.split(field)[1].split()[0]) / 1024 for field in ("VmRSS:", "VmHWM:"))
    return now, most


def _measure(name: str, clients: int, seconds: float, cluster: Cluster, gate: Gate) -> None:
    """Print a line: what clients of one kind cost."""
    host = cluster.agents[0].host
    inner = [sys.executable, __file__, "--seconds"]
    crowd = (
        host.popen([*inner, str(seconds + _SETTLED_S), "--crowd", name, "--clients", str(clients)]) if clients else None
    )
    time.sleep(_SETTLED_S if clients else 0)
    probe = host.popen([*inner, str(seconds), "--probe"], stdout=subprocess.PIPE, text=True)
    processes = cluster.agents[0].process, gate.process
    begun, used = time.monotonic(), [_cpu(one) for one in processes]
    changes = _changes(cluster, lambda: probe.poll() is not None)
    took = time.monotonic() - begun
    of_agent, of_gate = (100 * (_cpu(one) - before) / took for one, before in zip(processes, used, strict=True))
    assert probe.stdout is not None
    answers = [float(line) for line in probe.stdout.read().split()]
    if crowd is not None:
        crowd.wait(60)
    now, most = _memory(gate)
    told = f"{_spread(answers)}  {len(answers):7}  {now:5.0f} ({most:4.0f})  {_spread(changes)}"
    print(f"{name:13} {told}  {of_gate:6.0f}  {of_agent:7.0f}", flush=True)


def _spread(values: list[float]) -> str:
    return f"{statistics.median(values):7.1f} ({max(values):6.0f})" if values else "   none         "


def _value(name: str) -> Any:
    """Something for a field: often of the right form, and never a long time to wait."""
    if name.endswith("_s"):
        return random.choice((0, 0.01, 1, -1, "x", None))
    text = "".join(random.choices("ab/.:-_ =%\0\n\u00e9\u202e\U0001f600", k=random.randrange(12)))
    known = ("www", "www:x", "web7", "ours", "both", "eA==", "/etc/passwd", "../../x", text, text * 200)
    number = random.choice((0, 1, -1, 2**53, 2**63, 2**64, 1e308, 0.5))
    return random.choice((*known, number, True, None, [], {}, [text], {text: number}, [{"path": "www:x"}]))


async def _random_requests(total: int) -> None:
    """Send so many requests with values at random to all operations, and print how many got which status."""
    statuses, left = Counter[str](), total
    failures: dict[str, str] = {}
    async with await trio.open_tcp_stream("127.0.0.1", PORT) as stream:
        described = msgspec.json.decode(await _body(stream, _HEAD.format("GET /l2sync/v1/openapi.json", "").encode()))
    operations = [
        (method, place, list(_fields(one)))
        for place, methods in described["paths"].items()
        for method, one in methods.items()
        if (method, place) not in _ENDLESS
    ]

    async def send() -> None:
        nonlocal left
        while left > 0:
            with suppress(OSError, trio.BrokenResourceError):
                async with await trio.open_tcp_stream("127.0.0.1", PORT) as stream:
                    while left > 0:
                        left -= 1
                        request = _random_request(*random.choice(operations))
                        answer = await _ask(stream, request)
                        status = answer.split(None, 2)[1].decode()
                        statuses[status] += 1
                        if status >= "500":
                            body = answer.partition(b"\r\n\r\n")[2]
                            failures.setdefault(f"{body[:300]!r}", f"{request[:1000]!r}")
                        if b"\r\nconnection: close" in answer.lower():
                            break  # each connection serves a thousand requests

    async with trio.open_nursery() as nursery:
        for _ in range(16):
            nursery.start_soon(send)
    print(
        f"{statuses.total()} of {total} requests answered:",
        ", ".join(f"{key}: {count}" for key, count in sorted(statuses.items())),
    )
    for answer, request in failures.items():
        print(f"{answer} to {request}")


def _fields(operation: dict[str, Any]) -> Iterator[str]:
    """The names of all that an operation takes."""
    yield from (one["name"] for one in operation["parameters"])
    body = operation.get("requestBody", {}).get("content", {}).get("application/json", {})
    yield from body.get("schema", {}).get("properties", {})


def _random_request(method: str, place: str, fields: list[str]) -> bytes:
    given = {name: _value(name) for name in fields if random.random() < 0.7}
    place = f"/l2sync/v1{place}".replace("{name}", quote(str(_value("name")), safe=""))
    if method == "post":
        body = msgspec.json.encode(given)
        head = f"POST {place}", f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        return _HEAD.format(*head).encode() + body
    return _HEAD.format(f"{method.upper()} {place}?{urlencode(given)}", "").encode()


def _fuzz(total: int, cluster: Cluster, gate: Gate) -> int:
    """Send random requests, and say whether the agent has noticed. Returns the exit status."""
    begun = time.monotonic()
    gate.agent.host.run([sys.executable, __file__, "--random", str(total)], check=True)
    log = (gate.agent.place / "log").read_text() + gate.log.read_text()
    errors = [line for line in log.splitlines() if '"level": "error"' in line]
    cluster.settle()
    now, most = _memory(gate)
    took = time.monotonic() - begun
    print(f"{took:.0f} s, the gate has {now:.0f} MiB (at most {most:.0f}), {len(errors)} errors logged")
    print("\n".join(errors[:5])[:5000])
    return bool(errors)


def main() -> None:
    """The command."""
    parser = argparse.ArgumentParser(prog="tools/siege", description=__doc__)
    parser.add_argument("ways", nargs="*", metavar="WAY", help=f"of {', '.join(WAYS)} (default: all)")
    parser.add_argument("--clients", type=int, default=1000, help="at a time (default 1000)")
    parser.add_argument("--seconds", type=float, default=20, help="for each way (default 20)")
    parser.add_argument("--fuzz", type=int, metavar="N", help="only send N requests with values at random")
    parser.add_argument("--crowd", help=argparse.SUPPRESS)
    parser.add_argument("--random", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--probe", action="store_true", help=argparse.SUPPRESS)
    chosen = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if chosen.crowd:
        return trio.run(_crowd, chosen.crowd, chosen.clients, chosen.seconds)
    if chosen.random:
        return trio.run(_random_requests, chosen.random)
    if chosen.probe:
        return trio.run(_probe, chosen.seconds)
    if unknown := set(chosen.ways) - set(WAYS):
        parser.error(f"no such way: {', '.join(unknown)}")
    with Cluster(2, Path(tempfile.mkdtemp(prefix="l2s-siege-"))) as cluster:
        cluster.start()
        cluster.settle()
        with Gate(cluster.agents[0]) as gate:
            if chosen.fuzz:
                sys.exit(_fuzz(chosen.fuzz, cluster, gate))
            print(f"{chosen.clients} clients for {chosen.seconds:g} s each, load {os.getloadavg()[0]:.1f}")
            print("               status ms        answers  gate MiB      change ms         gate %  agent %")
            _measure("nobody", 0, chosen.seconds, cluster, gate)
            for name in chosen.ways or WAYS:
                _measure(name, chosen.clients, chosen.seconds, cluster, gate)
    return None


if __name__ == "__main__":
    main()
