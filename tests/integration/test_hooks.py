"""nginx on three hosts, with a synced configuration: each host reloads it once for each batch, whatever is killed."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("nginx") is None, reason="nginx is not installed"),
]
HOOK = """
[[hook]]
tree = "www"
paths = ["*.conf"]
run = ["sh", "-c", 'exec nginx -p "$L2SYNC_ROOT/../nginx/" -c "$L2SYNC_ROOT/nginx.conf" -s reload']
"""
SITE = """\
user root;
worker_processes 1;
pid nginx.pid;
error_log error.log notice;
events {{}}
http {{ access_log off; server {{ listen 127.0.0.1:8080; return 200 "{text}"; }} }}
"""


class WebHost:
    """nginx, the agent and `l2sync hooks` of one virtual host."""

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self.place = agent.place / "nginx"
        self.hooks: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.place.mkdir()
        self.agent.host.run(["ip", "link", "set", "lo", "up"], check=True)
        files = ["-p", f"{self.place}/", "-c", str(self.agent.tree / "nginx.conf")]
        self.agent.host.popen(["nginx", *files, "-g", "daemon off;"], stderr=subprocess.DEVNULL)
        assert wait(lambda: (self.place / "nginx.pid").exists())
        self.add_hook(HOOK)
        self.start_hooks()

    def add_hook(self, hook: str) -> None:
        with open(self.agent.config, "a") as file:
            file.write(hook)
        assert self.agent.ask("reload").returncode == 0

    def start_hooks(self) -> None:
        command = [sys.executable, "-m", "l2sync.cli", "hooks", "--config", str(self.agent.config)]
        with open(self.agent.place / "hooks.log", "ab") as log:
            self.hooks = self.agent.host.popen(command, stderr=log)

    def kill_hooks(self) -> None:
        """As if somebody had killed `l2sync hooks`, and systemd had started it again."""
        assert self.hooks is not None
        self.hooks.kill()
        self.hooks.wait(60)
        self.start_hooks()

    def kill_agent(self) -> None:
        self.agent.end(signal.SIGKILL)
        self.agent.start()

    def ready(self) -> bool:
        """Whether the agent says that the hook waits for events."""
        status = self.agent.status()
        return status is not None and [hook["state"] for hook in status["hooks"]] == ["ready"]

    def reloads(self) -> int:
        return (self.place / "error.log").read_text().count("(SIGHUP) received")

    def serves(self) -> str:
        """The page; empty if there is no answer, as when a reload ends the worker that has the connection."""
        with self.agent.host.entered(), suppress(OSError):
            return str(urllib.request.urlopen("http://127.0.0.1:8080/", timeout=10).read().decode())
        return ""


@pytest.fixture
def hosts(place: Path) -> Iterator[list[WebHost]]:
    with Cluster(3, place) as cluster:
        (cluster.agents[0].tree / "nginx.conf").write_text(SITE.format(text="0"))
        cluster.start()
        cluster.flush()
        made = [WebHost(agent) for agent in cluster.agents]
        for host in made:
            host.start()
        assert all(wait(host.ready) for host in made), logs(made)
        yield made


def logs(hosts: list[WebHost]) -> str:
    return "\n".join((host.agent.place / "hooks.log").read_text()[-2000:] for host in hosts)


def change(host: WebHost, text: str) -> None:
    """Save the file as an editor does: all of it at once."""
    new = host.agent.place / "new"
    new.write_text(SITE.format(text=text))
    os.replace(new, host.agent.tree / "nginx.conf")


def test_a_batch_is_one_reload_on_each_host(hosts: list[WebHost]) -> None:
    for number, host in enumerate([*hosts, hosts[0]], 1):
        change(host, str(number))
        assert wait(lambda: all(one.reloads() >= number for one in hosts)), logs(hosts)  # noqa: B023
        (host.agent.tree / "page.html").write_text(str(number))
        assert host.agent.ask("flush").returncode == 0
        assert wait(lambda: {one.serves() for one in hosts} == {str(number)})  # noqa: B023
    time.sleep(1)
    assert [one.reloads() for one in hosts] == [4, 4, 4], "none for the page, and none twice"


def test_a_new_hook_misses_nothing_after_the_reload(hosts: list[WebHost]) -> None:
    # given `l2sync hooks`, which gets no processor for a while
    slow, other, _ = hosts
    assert slow.hooks is not None
    slow.hooks.send_signal(signal.SIGSTOP)
    # when a hook is added, and a change follows the reload
    told = slow.agent.place / "told"
    slow.add_hook(f'[[hook]]\nrun = ["sh", "-c", "cat >>{told}"]\n')
    (other.agent.tree / "page.html").write_text("new")
    assert other.agent.ask("flush").returncode == 0
    slow.hooks.send_signal(signal.SIGCONT)
    # then
    assert wait(lambda: told.exists() and b"page.html\0" in told.read_bytes()), logs(hosts)
    assert b"nginx.conf" not in told.read_bytes()


@pytest.mark.extended
def test_no_reload_is_lost_whatever_is_killed(hosts: list[WebHost]) -> None:
    rng, killed = random.Random(6), 0
    for number in range(1, 13):
        change(rng.choice(hosts), str(number))
        time.sleep(rng.random() * 0.5)
        victim = rng.choice(hosts)
        rng.choice([victim.kill_agent, victim.kill_hooks])()
        killed += 1
        time.sleep(rng.random())
    (last,) = {(host.agent.tree / "nginx.conf").read_text() for host in settled(hosts)}
    assert wait(lambda: all(SITE.format(text=one.serves()) == last for one in hosts)), logs(hosts)
    assert all(wait(host.ready) for host in hosts)
    assert all(one.reloads() <= 12 + killed for one in hosts), [one.reloads() for one in hosts]


def settled(hosts: list[WebHost]) -> list[WebHost]:
    """The hosts, once all have the same configuration of nginx."""
    files = [host.agent.tree / "nginx.conf" for host in hosts]
    assert wait(lambda: len({file.read_text() for file in files}) == 1 and hosts[0].agent.ask("flush").returncode == 0)
    return hosts
