"""What a workload may do with l2sync, under a gate that is not root; and its log and its tree, from another host."""

from __future__ import annotations

import base64
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from l2sync.schema.workload_logs import PREFIX
from l2sync.schema.workloads import DECLARED
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import found_quorum, run

from . import rights_probe

pytestmark = [pytest.mark.root, pytest.mark.slow]
GROUP = "daemon"
# The capability lets it read this checkout, wherever that is.
UNPRIVILEGED = ["setpriv", "--reuid=5", f"--regid={GROUP}", "--clear-groups"]
UNPRIVILEGED += ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
READER = """
import http.client, json, socket, sys
from l2sync.process.rights import Rights, restrict
path, name, rights = sys.argv[1:]
restrict(Rights[rights])
with socket.socket(socket.AF_UNIX) as agent:
    agent.connect(path)
    replies = agent.makefile()
    for query in {"request": "settings"}, {"request": "get_setting", "name": name}:
        agent.sendall(json.dumps(query).encode() + b"\\n")
        print(replies.readline().strip())
for place in "settings", f"setting?name={name}":
    gate = http.client.HTTPConnection("127.0.0.1", 10000)
    gate.request("GET", f"/l2sync/v1/{place}")
    print(gate.getresponse().read().decode().strip())
"""


@pytest.fixture
def hosts(place: Path) -> Iterator[list[Agent]]:
    """Two hosts. Only the first has a gate, and the tree `data`."""
    place.chmod(0o755)
    with Cluster(2, place) as cluster:
        first = cluster.agents[0]
        (place / "data").mkdir()
        (place / "secrets").mkdir()
        token = place / "secrets/token"
        token.write_text("9f2c41d07be35a68c1d4e7f0a2b5c8d3e6f9017243546a7b8c9dabecfd0e1f23")
        token.chmod(0o600)
        config = first.config.read_text().replace("[node]\n", f'[node]\ncontrol_group = "{GROUP}"\n')
        config += f'[[tree]]\nname = "data"\npath = "{place}/data"\n'
        first.config.write_text(f'{config}[gate]\nworkloads = ["process"]\ntoken_file = "{token}"\n')
        found_quorum(cluster, 2)
        log = place / "gate.log"
        with open(log, "ab") as file:
            gate = [*UNPRIVILEGED, sys.executable, "-m", "l2sync.cli", "gate", "--config", first.config]
            first.host.popen(gate, stdout=file, stderr=subprocess.STDOUT)
        assert wait(lambda: "gate_started" in log.read_text()), log.read_text()
        yield cluster.agents


def results(asker: Agent, name: str) -> Any:
    """What the probe has found. The asker has no gate, so the log comes from the other host."""
    found: list[str] = []

    def printed() -> bool:
        command = [sys.executable, "-m", "l2sync.cli", "workload", "logs", name, "--config", asker.config]
        done = asker.host.run(command, capture_output=True, text=True)
        found[:] = done.stdout, done.stderr
        return done.stdout.endswith("}\n")

    assert wait(printed), found
    return json.loads(found[0].splitlines()[-1])


def test_a_workload_has_the_rights_that_it_was_granted(hosts: list[Agent], place: Path) -> None:
    first, second = hosts
    probe = [sys.executable, "-IS", rights_probe.__file__, str(first.socket), str(place / "secrets/token")]
    for name, *options in (["default", "--tree", "data"], ["reader", "--rights", "read"]):
        added = run(second, "workload", "add", name, *options, "--no-wait", "--", *probe)
        assert added.returncode == 0, added.stderr
    earlier = json.dumps({"name": "earlier", "command": probe})
    assert run(second, "setting", "set", f"{DECLARED}earlier", earlier).returncode == 0

    everything = {"status", "flush", "get", "set", "token", "guard", "gate"}
    for name, allowed in (
        ("default", {"status", "flush"}),
        ("reader", {"status", "flush", "get"}),
        ("earlier", everything),
    ):
        found = {way: set(granted) for way, granted in results(second, name).items()}
        requests = allowed - {"token", "guard", "gate"}
        assert found == {"socket": requests, "http": requests, "daemon": requests, "files": allowed - requests}, name

    listed = " ".join(run(second, "workload", "list").stdout.split())
    assert "earlier: it has all rights" in listed and "default: it has" not in listed
    refused = run(second, "workload", "add", "typo", "--tree", "wwww", "--no-wait", "--", "true")
    assert refused.returncode == 1 and "no host has a tree wwww" in refused.stderr
    assert wait(lambda: "l2sync/output/" not in run(second, "setting", "list").stdout)


def test_fetched_output_is_hidden_from_readers_of_settings(hosts: list[Agent]) -> None:
    first, name = hosts[0], f"{PREFIX}1"
    value = json.dumps({"workload": "shop", "host": "absent", "output": "c2VjcmV0"})
    assert run(first, "setting", "set", name, value).returncode == 0
    for rights, expected in ("READ", [False] * 4), ("OPERATE", [True, True, False, False]):
        command = [sys.executable, "-c", READER, str(first.socket), name, rights]
        replies = first.host.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
        assert all(name in reply for reply in replies), replies
        assert ["c2VjcmV0" in one or base64.b64encode(value.encode()).decode() in one for one in replies] == expected
