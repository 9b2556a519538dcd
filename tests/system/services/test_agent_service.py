"""The agent as a process: started, asked, told to reload, killed, ended."""

from __future__ import annotations

import contextlib
import json
import mmap
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from l2sync.agent.host.key_file import write_key
from l2sync.agent.host.systemd import Notifier
from l2sync.cli.demo.lab import Host, Lab
from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.requests import ChangesTold, FlushQuery, LogQuery, ReloadQuery, StatusQuery, VersionsQuery
from tests.rig.agents import PATIENCE_S, wait

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0 or shutil.which("ip") is None, reason="needs root and namespaces"),
]


class Agent:
    """One host's agent."""

    def __init__(self, host: Host, directory: Path, key: Path) -> None:
        self.host = host
        self.tree, self.socket, self.log = directory / "tree", directory / "sock", directory / "log"
        self.config = directory / "l2sync.toml"
        self.tree.mkdir(parents=True)
        self.write(key, directory)
        self.process: subprocess.Popen[bytes] | None = None

    def write(self, key: Path, directory: Path) -> None:
        self.config.write_text(
            f'[cluster]\nname = "test"\nkey_file = "{key}"\ninterface = "eth0"\n'
            f'[node]\nname = "{directory.name}"\nstate_dir = "{directory}/state"\ncontrol_socket = "{self.socket}"\n'
            f'[[tree]]\nname = "t"\npath = "{self.tree}"\n'
        )

    def start(self, **environment: str) -> None:
        command = [sys.executable, "-m", "l2sync.cli", "run", "--config", str(self.config)]
        with open(self.log, "ab") as log:
            self.process = self.host.popen(command, stderr=log, env={**os.environ, **environment})

    def end(self, number: int = signal.SIGTERM) -> int:
        assert self.process is not None
        self.process.send_signal(number)
        return self.process.wait(PATIENCE_S)

    def status(self) -> dict[str, Any]:
        with Client(self.socket) as client:
            found: dict[str, Any] = client.ask(StatusQuery(), dict)
            return found

    def session(self) -> str | None:
        try:
            return self.status()["node"]["session"]
        except NoAgent, RequestFailed:
            return None

    def put(self, name: str, text: str) -> None:
        """Write a file atomically, so that the agent sees exactly one version."""
        (aside := self.tree.with_name("aside")).write_text(text)
        aside.rename(self.tree / name)

    def records(self) -> list[dict[str, Any]]:
        """The complete lines of the log."""
        return [json.loads(line) for line in self.log.read_bytes().split(b"\n")[:-1]]

    def events(self) -> list[str]:
        return [record["event"] for record in self.records()]

    def in_sync_with(self, others: int) -> bool:
        try:
            found = self.status()
        except NoAgent, RequestFailed:
            return False
        return bool(found["in_sync"]) and sum(p["state"] == "online" for p in found["peers"]) == others


def until(true: Callable[[], bool]) -> None:
    assert wait(true), "waited in vain"


@contextlib.contextmanager
def two_in_sync(tmp_path: Path) -> Iterator[tuple[Agent, Agent]]:
    key = tmp_path / "key"
    write_key(key)
    with Lab(2) as lab:
        one, other = (Agent(host, tmp_path / f"web{host.number}", key) for host in lab.hosts)
        one.start()
        other.start()
        until(lambda: one.in_sync_with(1) and other.in_sync_with(1))
        yield one, other


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[tuple[Agent, Agent]]:
    with two_in_sync(tmp_path) as agents:
        yield agents


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Agent, Agent]]:
    """A pair for tests that change nothing but files of their own."""
    with two_in_sync(tmp_path_factory.mktemp("shared")) as agents:
        yield agents


def test_a_change_travels_and_a_flush_says_when_it_has_arrived(shared: tuple[Agent, Agent]):
    one, other = shared
    (one.tree / "file").write_text("hello")
    with Client(one.socket) as client:
        assert "2 of 2 hosts" in client.request(FlushQuery(None, PATIENCE_S)).text
    assert (other.tree / "file").read_text() == "hello"


def test_a_flush_has_also_what_the_kernel_reports_to_nobody(shared: tuple[Agent, Agent]):
    """Given a file that a program has mapped, when it writes there and goes on, then a flush brings it."""
    one, other = shared
    (one.tree / "mapped").write_text("before")
    with Client(one.socket) as client:
        client.request(FlushQuery(None, PATIENCE_S))  # while the file is new, it would wait for its close
    with Client(one.socket) as client, open(one.tree / "mapped", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = b"mapped"
        client.request(FlushQuery(None, PATIENCE_S))
        assert (other.tree / "mapped").read_text() == "mapped"


def test_each_node_can_tell_who_changed_what(shared: tuple[Agent, Agent]):
    one, _ = shared
    one.put("logged", "hello")
    with Client(one.socket) as client:
        client.request(FlushQuery(None, PATIENCE_S))
    for agent in shared:
        with Client(agent.socket) as client:
            (told,) = [c for c in client.ask(LogQuery("t"), ChangesTold).changes if c.path == b"logged"]
        assert (told.what, told.author, told.here) == ("added", one.socket.parent.name, agent is one)


def test_an_orderly_end_says_goodbye_and_exits_with_zero(pair: tuple[Agent, Agent]):
    one, other = pair
    assert one.end() == 0
    until(lambda: other.in_sync_with(0))
    until(
        lambda: any(said["event"] == "peer_offline" and said["reason"] == "shutting down" for said in other.records())
    )
    assert "stopping" in one.events() and not one.socket.exists()


def test_what_changed_while_an_agent_was_killed_is_made_up_for(pair: tuple[Agent, Agent]):
    one, other = pair
    one.end(signal.SIGKILL)
    (one.tree / "offline").write_text("1")
    (other.tree / "online").write_text("2")
    one.start()
    until(lambda: (other.tree / "offline").exists() and (one.tree / "online").exists())
    until(lambda: one.in_sync_with(1) and other.in_sync_with(1))
    assert (one.tree / "online").read_text() == "2"


def test_a_reload_takes_up_another_tree_and_refuses_nonsense(pair: tuple[Agent, Agent]):
    one, other = pair
    good = one.config.read_text()
    assert one.process is not None
    one.config.write_text(good + "nonsense = 1\n")
    one.process.send_signal(signal.SIGHUP)
    until(lambda: "not_reloaded" in one.events())
    until(lambda: one.in_sync_with(1))
    for agent in pair:
        assert agent.process is not None
        more = agent.tree.parent / "more"
        more.mkdir()
        agent.config.write_text(agent.config.read_text().replace("nonsense = 1\n", ""))
        with open(agent.config, "a") as config:
            config.write(f'[[tree]]\nname = "more"\npath = "{more}"\n')
        agent.process.send_signal(signal.SIGHUP)
    (one.tree.parent / "more" / "file").write_text("x")
    until(lambda: (other.tree.parent / "more" / "file").exists())


def reloaded(agents: Iterable[Agent], **options: object) -> None:
    """Have agents take up other options of their tree."""
    for agent in agents:
        head, _, _ = agent.config.read_text().partition("# options\n")
        said = "".join(f"{key} = {json.dumps(value)}\n" for key, value in options.items())
        agent.config.write_text(f"{head}# options\n{said}")
        with Client(agent.socket) as client:
            client.request(ReloadQuery())


def test_options_of_a_tree_change_without_another_session(pair: tuple[Agent, Agent]):
    one, other = pair

    def flush() -> None:
        with Client(one.socket) as client:
            client.request(FlushQuery(None, PATIENCE_S))

    before = [agent.status()["node"]["session"] for agent in pair]
    reloaded(pair, ignore=["*.tmp"], settle_ms=0, rescan_s=600, tombstone_days=30)
    (one.tree / "a.tmp").write_text("not told")
    one.put("file", "first")
    flush()
    assert (other.tree / "file").exists() and not (other.tree / "a.tmp").exists()

    reloaded(pair, keep_versions_days=1, max_delete_percent=100)
    until(lambda: (other.tree / "a.tmp").exists())
    one.put("file", "second")
    for number in range(60):
        (one.tree / f"{number}").write_text("")
    flush()
    with Client(other.socket) as client:
        assert [kept["path"] for kept in client.ask(VersionsQuery(), list)] == ["file"]
    for number in range(60):
        (one.tree / f"{number}").unlink()
    flush()
    assert not (other.tree / "0").exists(), "the brake is off"
    assert [agent.status()["node"]["session"] for agent in pair] == before

    reloaded([one], direction="receive")
    assert wait(lambda: one.session() not in (None, before[0])), "this needs another start"
    until(lambda: one.in_sync_with(1))


def test_a_second_agent_is_refused(shared: tuple[Agent, Agent]):
    one, _ = shared
    command = [sys.executable, "-m", "l2sync.cli", "run", "--config", str(one.config)]
    done = one.host.run(command, capture_output=True, text=True)
    assert done.returncode == 78 and "another agent" in done.stderr and "Traceback" not in done.stderr


def test_the_interface_may_come_later_and_another_mtu_is_taken_up(tmp_path: Path):
    key = tmp_path / "key"
    write_key(key)
    with Lab(2) as lab:
        one, other = (Agent(host, tmp_path / f"web{host.number}", key) for host in lab.hosts)
        lab.hosts[0].interface_down()
        one.start()
        other.start()
        until(one.socket.exists)
        with pytest.raises(RequestFailed, match="waiting for the interface"):
            one.status()
        lab.hosts[0].interface_up()
        until(lambda: one.in_sync_with(1) and other.in_sync_with(1))
        lab.set_mtu(9000)
        (one.tree / "file").write_bytes(os.urandom(100_000))
        until(lambda: "mtu_changed" in one.events() and "mtu_changed" in other.events())
        until(lambda: one.in_sync_with(1) and other.in_sync_with(1) and (other.tree / "file").exists())


def test_a_card_gets_another_address_while_all_goes_on(pair: tuple[Agent, Agent]):
    one = pair[0]
    one.host.run(["ip", "link", "set", "eth0", "address", "02:00:00:00:be:ef"], check=True)
    for number, (here, there) in enumerate((pair, pair[::-1])):
        (here.tree / f"file{number}").write_bytes(os.urandom(200_000))
        with Client(here.socket) as client:
            assert "2 of 2 hosts" in client.request(FlushQuery(None, PATIENCE_S)).text
        assert (there.tree / f"file{number}").read_bytes() == (here.tree / f"file{number}").read_bytes()


def test_systemd_hears_of_readiness_life_and_end(tmp_path: Path):
    key = tmp_path / "key"
    write_key(key)
    told: list[str] = []
    with Lab(1) as lab, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(PATIENCE_S)
        agent = Agent(lab.hosts[0], tmp_path / "web0", key)
        # The socket may queue only ten datagrams: faster heartbeats would crowd out others while this process stalls.
        agent.start(NOTIFY_SOCKET=str(tmp_path / "notify"), WATCHDOG_USEC="4000000")

        def hear(word: str) -> None:
            while not any(word in one for one in told):
                told.append(manager.recv(4096).decode())

        hear("READY=1")
        hear("WATCHDOG=1")
        hear("STATUS=ALONE")
        assert agent.process is not None
        agent.process.send_signal(signal.SIGHUP)
        hear("RELOADING=1")
        agent.process.terminate()
        hear("STOPPING=1")
        assert agent.process.wait(PATIENCE_S) == 0


@pytest.mark.parametrize("abstract", [False, True])
def test_a_status_is_one_line_whatever_is_in_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, abstract: bool
) -> None:
    place = f"\0{tmp_path}/notify" if abstract else f"{tmp_path}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(place)
        manager.settimeout(PATIENCE_S)
        monkeypatch.setenv("NOTIFY_SOCKET", place.replace("\0", "@"))
        notifier = Notifier()
        notifier.status("held: a\nMAINPID=1\r\x1b[2J\udcff")
        assert manager.recv(4096) == b"STATUS=held: a MAINPID=1  [2J "
        notifier.ready()
        assert manager.recv(4096) == b"READY=1"
    notifier.stopping()  # to nobody


def test_a_socket_that_cannot_be_made_is_told_in_one_line(tmp_path: Path):
    key = tmp_path / "key"
    write_key(key)
    with Lab(1) as lab:
        agent = Agent(lab.hosts[0], tmp_path / "web0", key)
        agent.socket.write_text("not a socket")
        agent.start()
        assert agent.process is not None
        assert agent.process.wait(PATIENCE_S) == 78
        assert "control_socket" in agent.log.read_text() and "Traceback" not in agent.log.read_text()
