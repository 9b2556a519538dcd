"""Services that start before an address, a group, a user or a mount is there wait for it, and say so."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.cli.demo.lab import Host, ip
from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.file_systems import fill, mounted

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
LATE, LATE6 = "192.0.2.7", "2001:db8::7"
GID = 54321
_OWN_ETC = 'for f in fstab group passwd; do mount --bind "$0/$f" /etc/$f || exit; done; exec "$@"'


class Boot:
    """Starts services on a host with its own fstab and accounts, and takes their notifications as systemd does."""

    def __init__(self, host: Host, etc: Path, manager: socket.socket) -> None:
        self.host, self.etc, self._manager = host, etc, manager
        self._notified = ""
        (etc / "fstab").touch()
        for name in ("group", "passwd"):
            (etc / name).write_text(Path("/etc", name).read_text())

    def add(self, file: str, line: str) -> None:
        with open(self.etc / file, "a") as lines:
            lines.write(f"{line}\n")

    def _command(self, command: str, config: Path) -> list[str | Path]:
        return ["sh", "-c", _OWN_ETC, self.etc, sys.executable, "-m", "l2sync.cli", command, "--config", config]

    def start(self, command: str, config: Path) -> subprocess.Popen[bytes]:
        systemd = {"NOTIFY_SOCKET": self._manager.getsockname(), "WATCHDOG_USEC": "4000000"}
        with open(self.etc / f"{command}.log", "ab") as log:
            return self.host.popen(self._command(command, config), stderr=log, env=os.environ | systemd)

    def check(self, config: Path) -> str:
        return str(self.host.run(self._command("check", config), capture_output=True, text=True).stderr)

    def log(self, command: str) -> str:
        return (self.etc / f"{command}.log").read_text()

    def expect(self, process: subprocess.Popen[bytes], command: str, text: str) -> None:
        """Wait until a service has logged a text, and still runs."""
        wait(lambda: text in self.log(command) or process.poll() is not None)
        assert process.poll() is None and text in self.log(command), (process.poll(), self.log(command))

    def hear(self, *texts: str) -> None:
        while not all(text in self._notified for text in texts):
            self._notified += self._manager.recv(4096).decode() + "\n"


@pytest.fixture
def agent(cluster: Make) -> Agent:
    return cluster(1).agents[0]


@pytest.fixture
def boot(agent: Agent, place: Path) -> Iterator[Boot]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(place / "notify"))
        manager.settimeout(PATIENCE_S)
        yield Boot(agent.host, place, manager)


def edit(agent: Agent, old: str, new: str) -> None:
    text = agent.config.read_text()
    assert old in text
    agent.config.write_text(text.replace(old, new))


def problems(agent: Agent) -> str:
    status = agent.status()
    assert status is not None
    return "\n".join(problem["text"] for problem in status["problems"])


def mount(process: subprocess.Popen[bytes], source: Path, point: Path) -> None:
    subprocess.run(["nsenter", "-m", "-t", str(process.pid), "mount", "--bind", source, point], check=True)


def reply(host: Host, address: str, port: int, request: bytes = b"GET /healthz HTTP/1.0\r\n\r\n") -> bytes:
    with host.entered(), socket.create_connection((address, port), PATIENCE_S) as client:
        client.sendall(request)
        return client.recv(4)


def test_the_gate_serves_what_it_can_and_each_address_when_it_comes(agent: Agent, boot: Boot) -> None:
    edit(agent, "[node]\n", 'segment = "a"\n[node]\n')
    gate = f'listen = ["127.0.0.1:10000", "{LATE}:10000", "[{LATE6}]:10000"]\nbroker = ["{LATE}:8080"]\n'
    ports = {"listen": 5557, "clients": 5556, "foreign_nodes": 5559, "foreign_clients": 5560}
    overlay = "".join(f'{key} = ["{LATE}:{port}"]\n' for key, port in ports.items())
    edit(agent, "[[tree]]\n", f"[gate]\n{gate}[overlay]\n{overlay}[[tree]]\n")
    agent.start()
    assert wait(agent.answers)
    process = boot.start("gate", agent.config)
    boot.expect(process, "gate", "gate_started")
    assert reply(agent.host, "127.0.0.1", 10000) == b"HTTP"
    boot.expect(process, "gate", f"{LATE}:10000: this host does not have that address")
    assert wait(lambda: f"{LATE}:5557: this host does not have" in problems(agent))
    checked = boot.check(agent.config)
    for key in ("gate.listen", "gate.broker", *(f"overlay.{key}" for key in ports)):
        assert f"{key}: {LATE}:" in checked

    agent.host.run(["sh", "-c", "echo 0 >/proc/sys/net/ipv6/conf/lo/disable_ipv6"], check=True)
    ip(agent.host.namespace, f"address add {LATE}/32 dev lo", f"address add {LATE6}/128 dev lo nodad")
    assert {reply(agent.host, *to) for to in ((LATE, 10000), (LATE6, 10000), (LATE, 8080))} == {b"HTTP"}
    assert {reply(agent.host, LATE, port, b"")[:1] for port in ports.values()} == {b"\xff"}  # ZMTP's greeting
    assert wait(lambda: "does not have" not in problems(agent))
    assert "does not have" not in boot.check(agent.config)

    edit(agent, "127.0.0.1:10000", "192.0.2.8:10000")
    process.send_signal(signal.SIGHUP)
    boot.expect(process, "gate", "not_reloaded")
    assert reply(agent.host, "127.0.0.1", 10000) == b"HTTP", "a mistyped address replaces no working one"


def test_the_witness_waits_for_its_token_and_its_address(boot: Boot, place: Path) -> None:
    config, token = place / "witness.toml", place / "secrets/token"
    config.write_text(f'cluster = "c"\nstate_dir = "{place}/w"\nlisten = ["{LATE}:10000"]\ntoken_file = "{token}"\n')
    process = boot.start("witness", config)
    boot.expect(process, "witness", f"{token} does not exist")
    boot.hear("READY=1", "WATCHDOG=1", f"STATUS=waiting: {token}")
    token.parent.mkdir()
    (place / "token").write_text(os.urandom(32).hex())
    (place / "token").rename(token)
    boot.hear(f"STATUS=waiting: {LATE}:10000")
    ip(boot.host.namespace, f"address add {LATE}/32 dev lo")
    boot.hear("STATUS=is no member yet")
    assert reply(boot.host, LATE, 10000) == b"HTTP"


def test_the_agent_runs_for_root_alone_until_its_group_exists(agent: Agent, boot: Boot) -> None:
    edit(agent, "[node]\n", 'segment = "a"\n[node]\ncontrol_group = "late"\n')
    process = boot.start("run", agent.config)
    boot.expect(process, "run", 'there is no group \\"late\\"')
    boot.hear("READY=1", "STATUS=ALONE", 'there is no group "late"')

    def sockets() -> list[tuple[int, int]]:
        found = [path.stat() for path in agent.place.iterdir() if path.is_socket()]
        return [(status.st_gid, status.st_mode & 0o777) for status in found]

    assert wait(agent.answers) and wait(lambda: sockets() == [(0, 0o600)] * 2)
    assert 'there is no group "late"' in boot.check(agent.config)
    assert 'there is no group "late"' in problems(agent)
    # The capability lets it read a checkout in any place, and gives no right to write to a socket.
    caps = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
    member = ["setpriv", f"--reuid={GID}", f"--regid={GID}", "--clear-groups", *caps]
    boot.etc.chmod(0o755)
    command = [sys.executable, "-m", "l2sync.cli", "gate", "--wait", "--config", agent.config]
    with open(boot.etc / "gate.log", "ab") as log:
        gate = agent.host.popen([*member, *command], stderr=log)
    boot.expect(gate, "gate", "waiting for the agent")
    boot.add("group", f"late:x:{GID}:")
    assert wait(lambda: sockets() == [(GID, 0o660)] * 2) and wait(agent.answers)
    boot.expect(gate, "gate", "gate_started")


def test_agent_and_hooks_put_nothing_beneath_a_mount_that_is_late(agent: Agent, boot: Boot, place: Path) -> None:
    point, disk = place / "mount point", place / "disk"
    point.mkdir()
    (disk / "tree").mkdir(parents=True)
    boot.add("fstab", f"{disk} {place}/mount\\040point none bind,nofail 0 0")
    edit(agent, f"{agent.place}/state", f"{point}/state")
    edit(agent, str(agent.tree), f"{point}/tree")
    edit(agent, "[[tree]]\n", '[[hook]]\nrun = ["true"]\n[[tree]]\n')
    processes = {command: boot.start(command, agent.config) for command in ("run", "hooks")}
    for command, process in processes.items():
        boot.expect(process, command, f"{point} is not mounted")
        process.send_signal(signal.SIGHUP)
    boot.hear("READY=1", f"STATUS=waiting: {point} is not mounted")
    assert wait(lambda: f"{point} is not mounted" in agent.ask("status").stderr)
    assert f"node.state_dir: {point} is not mounted" in boot.check(agent.config)
    processes["hooks"].terminate()
    assert processes["hooks"].wait(PATIENCE_S) == 0 and not list(point.iterdir())
    mount(processes["run"], disk, point)
    assert wait(agent.answers) and (disk / "state/lock").exists()


def test_the_agent_waits_for_a_user_a_key_a_tree_and_a_hooks_user(agent: Agent, boot: Boot, place: Path) -> None:
    home = place / "home"
    home.mkdir()
    agent.tree.rmdir()
    edit(agent, f"{place}/key", "~keeper/key")
    edit(agent, "[[tree]]\n", '[[hook]]\nrun = ["true"]\nuser = "runner"\non = ["agent", "batch"]\n[[tree]]\n')
    process, hooks = boot.start("run", agent.config), boot.start("hooks", agent.config)
    boot.expect(process, "run", "there is no user keeper")
    boot.add("passwd", f"keeper:x:{GID}:{GID}::{home}:/bin/false")
    boot.expect(process, "run", f"{home}/key does not exist")
    (place / "key").rename(home / "key")
    boot.expect(process, "run", "tree_paused")
    boot.expect(hooks, "hooks", "hooks_started")
    assert wait(lambda: [hook["state"] for hook in (agent.status() or {}).get("hooks", ())] in (["ready"], ["failing"]))
    agent.tree.mkdir()
    (agent.tree / "file").touch()
    boot.expect(hooks, "hooks", "hook_failed")
    boot.add("passwd", f"runner:x:{GID + 1}:{GID}::/:/bin/false")
    boot.expect(hooks, "hooks", "hook_run")


@pytest.mark.parametrize("has_run", [False, True])
def test_the_agent_waits_for_room_on_a_full_disk(agent: Agent, boot: Boot, place: Path, has_run: bool) -> None:
    with mounted("tmpfs", agent.place / "state", place / "none", 8) as state:
        if has_run:
            agent.start()
            assert wait(agent.answers) and agent.end() == 0
        (state / "lock").touch()
        ballast = fill(state / "lock", 0)
        process = boot.start("run", agent.config)
        boot.expect(process, "run", "waiting: ")
        boot.hear("READY=1", "STATUS=waiting: ")
        ballast.unlink()
        assert wait(agent.answers)
        process.terminate()
        assert process.wait(PATIENCE_S) == 0
