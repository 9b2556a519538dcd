"""Commands over a whole root, which reach `.l2sync` too, with the settings of `l2sync init --privileged`."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
USER = 12345
COMMANDS = (
    "tar cf ../tar . && tar xf ../tar",
    "cp -a . ../copy && cp -a ../copy/. .",
    "find . -exec touch -c {} +",
    f"setfacl -R -m u:{USER}:rX -m d:u:{USER}:rX .",
    "find . -type d -exec chmod 755 {} + && find . -type f -exec chmod 644 {} +",
    "chmod -R a+rX .",
    f"chown -R {USER} .",
)


def with_history(cluster: Make) -> Cluster:
    """Two agents in sync. Each has kept a deleted secret, and has a conflict copy."""
    made = cluster(2)
    made.place.chmod(0o755)
    for agent in made.agents:
        agent.init("--privileged")
        (agent.tree / f"key{agent.number}").touch(0o600)
        (agent.tree / f"key{agent.number}").write_text("secret")
    made.start()
    made.flush()
    a, b = made.agents
    with a.stopped(), b.stopped():
        for agent in made.agents:
            (agent.tree / f"key{agent.number}").unlink()
            (agent.tree / "page").write_text(f"of web{agent.number}")
    made.flush()
    return made


def history(agent: Agent) -> tuple[list[str], list[str]]:
    """The contents of the kept secrets, and of the conflict copies that `l2sync conflicts` lists."""
    copies = [Path(copy["root"], copy["path"]) for copy in json.loads(agent.ask("conflicts", "--json").stdout)]
    return [path.read_text() for path in agent.tree.glob(".l2sync/versions/key*/*")], [p.read_text() for p in copies]


def goes_on(made: Cluster, name: str) -> bool:
    """Whether a new file of each host reaches the other, without any command."""
    for agent in made.agents:
        (agent.tree / f"{name}-{agent.number}").write_text("new")
    return wait(lambda: all(len(list(agent.tree.glob(f"{name}-*"))) == 2 for agent in made.agents))


def shows_a_secret(agent: Agent) -> bool:
    search = ["grep", "-rqs", "secret", agent.tree]
    return subprocess.run(search, user=USER, group=USER, extra_groups=[], check=False).returncode == 0


def test_the_sync_goes_on_and_the_history_stays_and_is_closed_again(cluster: Make) -> None:
    made = with_history(cluster)
    a, b = made.agents
    before = history(b)
    assert before[0] == ["secret"] and len(before[1]) == 1
    for number, command in enumerate(COMMANDS):
        # Stopped, or a staged file may vanish under the command, which then fails.
        with a.stopped():
            subprocess.run(command, shell=True, cwd=a.tree, check=True)
        assert goes_on(made, f"after{number}"), command
        assert not shows_a_secret(a) and not shows_a_secret(b), command
        made.flush()
        made.judge()
    assert a.ask("rescan").returncode == 0
    made.flush()
    assert history(a) == history(b) == before
    assert [agent.ask("status", "--check").returncode for agent in made.agents] == [0, 0]
    assert "as by chown -R" in a.ask("restore", str(a.tree / "key1")).stderr and not shows_a_secret(a)


@pytest.mark.parametrize("command", ["rm -r .l2sync", "cp -a . ../new && mv ../tree ../old && mv ../new ../tree"])
def test_a_host_that_loses_its_conflict_copies_takes_none_from_another(cluster: Make, command: str) -> None:
    made = with_history(cluster)
    a, b = made.agents
    before = history(b)
    with a.stopped():
        subprocess.run(command, shell=True, cwd=a.tree, check=True)
    assert goes_on(made, "first") and goes_on(made, "second")
    made.flush()
    assert wait(lambda: history(a)[1] == before[1]) and history(b) == before
    assert a.ask("resolve", "www", "--keep", "newest").returncode == 0
    made.flush()
    assert history(a)[1] == history(b)[1] == []


def test_git_takes_nothing_of_the_history(cluster: Make) -> None:
    a = with_history(cluster).agents[0]
    listed = subprocess.check_output(
        "git init -q && git add -A && git clean -fd && git ls-files", shell=True, cwd=a.tree
    )
    assert listed == b"page\n" and history(a)[0] == ["secret"]
