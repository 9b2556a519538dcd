"""The services beside real agents, each once and without a foreign server: a hook, and the HTTP API."""

import subprocess
import sys
import urllib.request

import pytest

from tests.rig.agents import wait
from tests.rig.gates import Gate

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.quick]
HOOK = """
[[hook]]
tree = "www"
paths = ["*.conf"]
run = ["sh", "-c", 'cp "$L2SYNC_ROOT/site.conf" "$L2SYNC_ROOT/../loaded"']
"""


def test_a_hook_runs_after_another_hosts_change(cluster):
    made = cluster(2)
    sender, receiver = made.agents
    with open(receiver.config, "a") as file:
        file.write(HOOK)
    made.start()
    made.settle()
    hooks = [sys.executable, "-m", "l2sync.cli", "hooks", "--config", str(receiver.config)]
    receiver.host.popen(hooks, stderr=subprocess.DEVNULL)
    assert wait(lambda: [hook["state"] for hook in receiver.status()["hooks"]] == ["ready"])

    (sender.tree / "site.conf").write_text("listen 80;")

    loaded = receiver.place / "loaded"
    assert wait(lambda: loaded.exists() and loaded.read_text() == "listen 80;")


def test_a_flush_by_the_api_returns_when_the_peer_has_the_file(cluster):
    made = cluster(2)
    sender, receiver = made.agents
    made.start()
    made.settle()
    with Gate(sender) as gate:
        assert [peer["name"] for peer in gate.get("/l2sync/v1/status")["peers"]] == ["web1"]
        (sender.tree / "page").write_text("new")
        flush = urllib.request.Request(f"{gate.url}/l2sync/v1/flush", b"{}", {"Content-Type": "application/json"})
        with sender.host.entered(), urllib.request.urlopen(flush, timeout=120) as reply:
            assert reply.status == 200
        assert (receiver.tree / "page").read_text() == "new"
