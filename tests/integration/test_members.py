"""Who is a member, on a running cluster: the key replaced without a moment's loss, a node put out and let in again."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.cli.main import run
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import found_quorum
from tests.rig.quorum.faults import run as command

from .in_process import poll
from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


def with_own_keys(made: Cluster) -> list[Path]:
    """Every agent gets a key file of its own, as on hosts of their own."""
    files = []
    for agent in made.agents:
        files.append(agent.place / "key")
        shutil.copy(made.key, files[-1])
        agent.config.write_text(agent.config.read_text().replace(str(made.key), str(files[-1])))
    return files


def spread(made: Cluster, files: list[Path], *step: str) -> None:
    """A step of the key's replacement: on the first host's file, copied to all, taken up by each; work goes on."""
    assert run(["keygen", *step, str(files[0])]) == 0
    for agent, file in zip(made.agents, files, strict=True):
        if file != files[0]:
            shutil.copy(files[0], file)
        assert (done := poll(agent, "reload")).returncode == 0, done.stderr
        (agent.tree / f"{step[0]}-{agent.number}").write_text("written during the step")


def sessions(made: Cluster) -> list[list[tuple[str, str]]]:
    """Each agent's own session, and whom it has online."""
    told = [agent.status() for agent in made.agents]
    return [[("self", t["node"]["session"]), *sorted((p["name"], p["state"]) for p in t["peers"])] for t in told if t]


def test_the_key_is_replaced_in_three_steps_and_nobody_is_lost_for_a_moment(cluster: Make) -> None:
    made = cluster(3)
    files = with_own_keys(made)
    made.start()
    made.settle()
    before = sessions(made)
    for step in (("--add",), ("--use", "2"), ("--drop", "1")):
        spread(made, files, *step)
        made.flush()
    made.judge()
    assert sorted(p.name for p in made.agents[2].tree.iterdir() if p.name != ".l2sync") == sorted(
        f"{step}-{number}" for step in ("--add", "--use", "--drop") for number in range(3)
    )
    assert wait(lambda: sessions(made) == before), "no agent began anew"
    for agent in made.agents:
        told = agent.status()
        assert told is not None and [key["id"] for key in told["node"]["keys"]] == [2]
        # Not "nobody was offline for a while": a loaded machine can do that, too.
        assert not [name for name in told["counters"] if name.startswith("bad_")], "every frame could be opened"
    shutil.copy(made.key, files[0])
    made.agents[0].end()
    made.agents[0].start()
    assert wait(lambda: alone(made.agents[0])), "the old key opens nothing any more"


def test_a_key_is_replaced_by_one_copy_and_two_settings_also_for_a_host_that_restarts(
    cluster: Make, place: Path
) -> None:
    made = cluster(3)
    made.agents[1].code = unpack("dc18690b", place / "earlier")
    files = with_own_keys(made)
    found_quorum(made, 1)
    first, _, third = made.agents
    assert "this host has no key 2" in command(third, "setting", "set", "l2sync/key/use", "2").stderr
    spread(made, files, "--add")
    assert "key 1 is in use" in command(third, "setting", "set", "l2sync/key/drop", "1").stderr
    for setting, value, left in (("use", "2", [2, 1]), ("drop", "1", [2])):
        order = ("setting", "set", f"l2sync/key/{setting}", value, "--timeout", "2m")
        assert (done := poll(third, *order)).returncode == 0 and not done.stdout, done.stderr
        assert [keys(agent) for agent in made.agents] == [left] * 3, "the command has waited for all"
        assert poll(third, *order).stdout.startswith("nothing changed: ")
    made.flush()
    # Its file still has the old key in the first place
    third.end()
    third.start()
    made.settle()
    assert keys(third) == [2]
    (third.tree / "after").write_text("x")
    assert wait((first.tree / "after").exists)
    made.judge()


def keys(agent: Agent) -> list[int]:
    """The ids of the agent's keys, the one in use first."""
    return [key["id"] for key in (agent.status() or {"node": {"keys": []}})["node"]["keys"]]


def alone(agent: Agent) -> bool:
    """Whether the agent is a member of nothing but itself, though others were heard."""
    told = agent.status()
    return told is not None and not told["peers"] and any(name.startswith("bad_") for name in told["counters"])


def test_a_step_taken_too_early_is_refused_and_harms_nobody(cluster: Make) -> None:
    made = cluster(2)
    files = with_own_keys(made)
    made.start()
    made.settle()
    assert run(["keygen", "--add", str(files[0])]) == run(["keygen", "--use", "2", str(files[0])]) == 0
    assert wait(lambda: "web1 has not loaded key 2" in poll(made.agents[0], "reload", "--timeout", "0").stderr)
    made.flush()
    # With time to wait, it succeeds when the other host has caught up
    command = made.agents[0].command("reload", "--timeout", "2m")
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as early:
        assert early.stderr is not None and "waiting for web1 to reload" in early.stderr.readline()
        shutil.copy(files[0], files[1])
        assert run(["keygen", "--use", "1", str(files[1])]) == poll(made.agents[1], "reload").returncode == 0
    assert early.returncode == 0 and keys(made.agents[0]) == [2, 1]


@pytest.mark.extended
def test_a_banned_node_is_out_also_after_a_restart_and_back_when_it_is_let_in(cluster: Make) -> None:
    made = cluster(3)
    made.start()
    made.settle()
    first, second, bad = made.agents
    done = first.ask("ban", "web2")
    assert done.returncode == 0, done.stderr
    for agent in (first, second):
        assert wait(lambda agent=agent: banned(agent) == ["web2"])
    (bad.tree / "evil").write_text("x")
    for agent in (first, bad):
        agent.end()
        agent.start()
    assert wait(lambda: "banned" in " ".join((bad.status() or {}).get("reasons", [])))
    (first.tree / "good").write_text("x")
    assert wait((second.tree / "good").exists)
    assert not (first.tree / "evil").exists() and not (bad.tree / "good").exists()
    assert second.ask("unban", "web2").returncode == 0
    assert wait((first.tree / "evil").exists) and wait((bad.tree / "good").exists)
    made.settle()
    made.judge()


def banned(agent: Agent) -> list[str]:
    """Whom the agent has out."""
    told = agent.status()
    return [ban["name"] for ban in told["bans"]] if told else []


def test_a_host_that_was_retired_is_missed_until_somebody_says_so_on_one_node(cluster: Make) -> None:
    made = cluster(3)
    made.start()
    made.settle()
    first, second, retired = made.agents
    retired.end()
    assert wait(lambda: missed(first) == missed(second) == ["web2"])
    done = first.ask("forget", "web9")
    assert done.returncode == 1 and "away: web2" in done.stderr
    done = first.ask("forget", "web2")
    assert done.returncode == 0, done.stderr
    assert wait(lambda: missed(first) == missed(second) == [])
    second.end()
    second.start()
    assert wait(lambda: (second.status() or {}).get("attendance", {}).get("here") == 1)
    assert missed(second) == []


def missed(agent: Agent) -> list[str] | None:
    """Who is away, as the agent says."""
    told = agent.status()
    return [one["name"] for one in told["attendance"]["away"]] if told else None
