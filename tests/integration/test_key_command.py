"""`l2sync key`: a rotation in two commands a host, with real agents and no quorum."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.agent.host.key_file import read_keys, write_key
from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


def key_file(agent: Agent) -> Path:
    return agent.place / "cluster.key"


def started(made: Cluster) -> list[Agent]:
    """Give each agent a key file of its own, and start it."""
    for agent in made.agents:
        write_key(key_file(agent), read_keys(made.key))
        agent.configure(key_file=str(key_file(agent)))
    made.start()
    made.settle()
    return made.agents


def key(agent: Agent, line: str, given: str = "", status: int = 0) -> str:
    """Run `l2sync key LINE`, which must end with ``status``; returns all its output."""
    command = [sys.executable, "-m", "l2sync.cli", "key", *line.split(), "--config", str(agent.config)]
    environment = {name: value for name, value in os.environ.items() if name != "L2SYNC_SOCKET"}
    done = subprocess.run(
        command, input=given, env=environment, capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False
    )
    assert done.returncode == status and "Traceback" not in done.stderr, done.stdout + done.stderr
    return done.stdout + done.stderr


def own(agent: Agent, field: str) -> object:
    status = agent.status()
    return status and status["node"][field]


def key_ids(agent: Agent) -> list[int]:
    return [known["id"] for known in (agent.status() or {"node": {"keys": []}})["node"]["keys"]]


def syncs(made: Cluster, name: str) -> None:
    for agent in made.running():
        (agent.tree / f"{name}-{agent.number}").write_text(name)
    made.flush()
    for agent in made.running():
        assert len(list(agent.tree.glob(f"{name}-*"))) == len(made.running())


def test_two_commands_a_host_retire_the_old_key_while_files_are_synced(cluster: Make) -> None:
    first, second, third = started(made := cluster(3))
    sessions = [own(agent, "session") for agent in made.agents]
    outdated = key(second, "export")
    assert "ssh web0 l2sync key export | l2sync key import" in key(first, "rotate")
    assert "nothing changed" in key(first, "rotate")
    assert "the other host lacks the new key 2" in key(first, "import", outdated, status=1)
    syncs(made, "added")
    assert "web0 has key 2, which this host lacks" in key(second, "rotate", status=1)
    key(second, "import", key(first, "export"))
    assert "waiting for web2 to load key 2; run there: ssh" in key(first, "finish --timeout 2s", status=3)
    key(third, "import", key(first, "export"))
    assert wait(lambda: all(key_ids(agent) == [2, 1] for agent in made.agents))
    syncs(made, "used")

    assert "still valid on web1, web2" in key(first, "finish")
    assert "nothing changed" in key(first, "import", key(second, "export"))
    key(second, "finish")
    syncs(made, "half")
    assert "The rotation is complete" in key(third, "finish")
    assert "nothing changed" in key(third, "finish")
    assert "has not loaded key 1" in key(third, "import", outdated, status=1)
    syncs(made, "dropped")
    assert [own(agent, "session") for agent in made.agents] == sessions
    for agent in made.agents:
        assert key_ids(agent) == [2] and read_keys(key_file(agent)) == read_keys(key_file(first))
        assert list(read_keys(key_file(agent))) == [2] and key_file(agent).stat().st_mode & 0o777 == 0o600
        assert read_keys(key_file(agent))[2].hex() not in (agent.place / "log").read_text()
    assert wait(lambda: not (third.status() or {})["problems"]), "a refused import leaves no failed reload"


def test_a_host_that_is_away_is_named_and_can_return(cluster: Make) -> None:
    first, second, third = started(made := cluster(3))
    third.end()
    assert wait(lambda: all((agent.status() or {})["attendance"]["away"] for agent in (first, second)))
    key(first, "rotate")
    key(second, "import", key(first, "export"))
    assert "are away and may need it: web2" in key(first, "finish", status=1)
    assert key_ids(first) == key_ids(second) == [1, 2]

    assert "without the new key: web2" in key(first, "finish --force")
    second.end()  # its file still has the old key first, which web0 refuses by now
    second.start()
    made.settle()
    key(second, "finish --force")
    third.start()
    assert wait(lambda: bool((status := third.status()) and status["segment"]["other_key"]))
    key(third, "import", key(first, "export"))
    made.settle()
    syncs(made, "back")
    assert key_ids(third) == [2]


def test_a_host_of_0_3_0_takes_the_exported_file_and_its_own_steps(cluster: Make, place: Path) -> None:
    made = cluster(2)
    made.agents[1].code = unpack("d030b3c9", place / "earlier")
    first, older = started(made)
    key(first, "rotate")
    key_file(older).write_text(key(first, "export"))
    assert older.ask("reload").returncode == 0
    assert "waiting for web1 to use key 2" in key(first, "finish --timeout 5s", status=3)
    syncs(made, "mixed")
    for step in (["--use", "2"], ["--drop", "1"]):
        assert older.ask("keygen", *step, str(key_file(older))).returncode == 0
        assert older.ask("reload").returncode == 0
    key(first, "finish")
    syncs(made, "done")
    assert key_ids(first) == key_ids(older) == [2]


def test_bad_input_changes_nothing_and_shows_no_key(cluster: Make) -> None:
    made = cluster(1)
    (agent,) = made.agents
    exported, before = key(agent, "export"), made.key.read_bytes()
    secret = read_keys(made.key)[1].hex()
    for given, reason in (
        ("", "the input is empty"),
        (exported[: exported.index(secret) + 64], "not the whole output"),
        (exported.replace(secret, secret[:-2]), "31 bytes instead of 32"),
        (exported.replace("'test'", "'other'"), "for the cluster 'other', but this host is in 'test'"),
    ):
        said = key(agent, "import", given, status=1)
        assert reason in said and secret[:16] not in said
    for line in ("rotate", "finish"):
        assert "needs a running agent" in key(agent, line, status=2)
    assert made.key.read_bytes() == before
