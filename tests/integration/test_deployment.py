"""The manual's deployment, on hosts whose nginx is asked all the time."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]

PAGE = (Path(__file__).parents[2] / "docs/operations.md").read_text().partition("## Deploy a release")[2]
SITE = """\
user root;
worker_processes 1;
pid nginx.pid;
error_log error.log notice;
events {{}}
http {{ access_log off; server {{ listen 127.0.0.1:8080; root {tree}/current; }} }}
"""
VISITOR = """
import json, os, random, socket, sys, time
files, stop = int(sys.argv[1]), sys.argv[2]
def fetch(number):  # without urllib, which takes several times the CPU time
    with socket.socket() as server:
        server.connect(("127.0.0.1", 8080))
        server.sendall(f"GET /{number % 10}/{number}.html HTTP/1.0\\r\\n\\r\\n".encode())
        head, _, page = server.makefile("rb").read().partition(b"\\r\\n\\r\\n")
    if not head.startswith(b"HTTP/1.1 200 ") or not page.endswith(b" page %d\\n" % number):
        raise OSError(head[:40] + page[:40])
    return page
served, failed = set(), []
while True:
    last = os.path.exists(stop)
    for number in (files - 1, random.randrange(files)):
        try:
            release = fetch(number).split()[0].decode()
            if release not in served:
                served.add(release)
                open(f"{stop}.served-{release}", "w").close()
        except OSError as error:
            failed.append(f"{number}: {error}")
    if last:
        break
    time.sleep(0.005)
print(json.dumps({"served": sorted(served), "failed": failed}))
"""


def block(language: str) -> str:
    return re.search(rf"```{language}\n(.*?)```", PAGE, re.DOTALL)[1]


def build(place: Path, release: int, files: int) -> None:
    shutil.rmtree(place, ignore_errors=True)
    for number in range(files):
        (place / str(number % 10)).mkdir(parents=True, exist_ok=True)
        (place / f"{number % 10}/{number}.html").write_text(f"{release} page {number}\n")


def serve(agent: Agent, files: int) -> subprocess.Popen:
    """Start nginx, the manual's hook, and a visitor. Returns the visitor."""
    home = agent.place / "nginx"
    home.mkdir()
    (home / "nginx.conf").write_text(SITE.format(tree=agent.tree))
    nginx = ["nginx", "-p", f"{home}/", "-c", f"{home}/nginx.conf"]
    agent.host.run(["ip", "link", "set", "lo", "up"], check=True)
    agent.host.popen([*nginx, "-g", "daemon off;"], stderr=subprocess.DEVNULL)
    assert wait((home / "nginx.pid").exists)
    reload = json.dumps([shutil.which("nginx"), *nginx[1:], "-s", "reload"])
    with open(agent.config, "a") as config:
        config.write("\n" + block("toml").replace('["systemctl", "reload", "nginx"]', reload))
    assert agent.ask("reload").returncode == 0
    agent.host.popen([sys.executable, "-m", "l2sync.cli", "hooks", "--config", str(agent.config)])
    command = [sys.executable, "-c", VISITOR, str(files), str(agent.place / "stop")]
    visitor = agent.host.popen(command, stdout=subprocess.PIPE)
    assert wait((agent.place / "stop.served-1").exists)
    assert wait(lambda: [hook["state"] for hook in (agent.status() or {}).get("hooks", ())] == ["ready"])
    return visitor


def deploy(agent: Agent, release: int, files: int, commands: str) -> None:
    build(agent.place / "build", release, files)
    script = commands.replace("/srv/www", str(agent.tree)).replace("releases/42", f"releases/{release}")
    script = f'l2sync() {{ "{sys.executable}" -m l2sync.cli "$@"; }}\n{script}'
    environment = {**os.environ, "L2SYNC_SOCKET": str(agent.socket)}
    subprocess.run(["sh", "-ec", script], cwd=agent.place, env=environment, check=True, timeout=3 * PATIENCE_S)


def test_no_request_fails_on_any_host_during_a_deployment(cluster) -> None:
    files = 1200  # more than a batch
    hosts: Cluster = cluster(3)
    origin, _, away = hosts.agents
    (origin.tree / "releases").mkdir()
    build(origin.tree / "releases/1", 1, files)
    (origin.tree / "current").symlink_to("releases/1")
    hosts.start()
    hosts.flush()
    visitors = [serve(agent, files) for agent in hosts.agents]

    commands = block("sh").replace("--all", f"--all --timeout {PATIENCE_S:g}")
    deploy(origin, 2, files, commands)
    assert all(os.readlink(agent.tree / "current") == "releases/2" for agent in hosts.agents)
    for agent in hosts.agents:
        assert wait(lambda agent=agent: "reconfiguring" in (agent.place / "nginx/error.log").read_text())
        assert wait((agent.place / "stop.served-2").exists)

    away.end()
    deploy(origin, 3, files, commands.replace("--all", ""))
    away.start()
    hosts.flush()

    for agent, visitor in zip(hosts.agents, visitors, strict=True):
        (agent.place / "stop").touch()
        seen = json.loads(visitor.communicate(timeout=PATIENCE_S)[0])
        assert seen == {"served": ["1", "2", "3"], "failed": []}
