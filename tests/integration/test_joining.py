"""A host joins by the manual's commands: it overwrites nothing in the cluster, and revives nothing."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.agent.host.key_file import write_key
from tests.rig.agents import Agent, Cluster, wait

from .test_earlier_version import unpack
from .test_preview import preview

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


def run(agent: Agent, *words: str, stdin: str = "") -> str:
    """Run a command on the agent's host, and return its output."""
    command = [sys.executable, "-m", "l2sync.cli", *words, "--config", str(agent.config)]
    process = agent.host.popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    out, _ = process.communicate(stdin, timeout=120)
    assert process.returncode == 0, out
    return str(out)


def invite(inviter: Agent, new: Agent, **trees: Path) -> str:
    """Set up a host by an invitation, and then edit its configuration, as on a routed network."""
    new.config.unlink()
    words = ["--node", f"web{new.number}", "--interface", new.host.interface, "--key-file", str(new.place / "key")]
    words += [f"--tree={name}={path}" for name, path in {"www": new.tree, **trees}.items()]
    output = run(new, "init", "--invite", "-", *words, stdin=run(inviter, "invite"))
    places = f'[node]\nstate_dir = "{new.place}/state"\ncontrol_socket = "{new.socket}"\n'
    new.config.write_text(re.sub(r"(?m)^\[node\]\n", places, new.config.read_text()))
    return output


def states(agent: Agent) -> list[str]:
    return [tree["state"] for tree in (agent.status() or {"trees": []})["trees"]]


def names(tree: Path) -> list[str]:
    return sorted(str(path.relative_to(tree)) for path in tree.rglob("*") if ".l2sync" not in path.parts)


def test_an_invited_host_that_starts_alone_overwrites_nothing(cluster: Make) -> None:
    made = cluster(2)
    first, new = made.agents
    for agent, text in ((first, "live site"), (new, "default page")):
        (agent.place / "etc").mkdir()
        (agent.place / "etc/app.conf").write_text(text)
        (agent.tree / "index.html").write_text(text)
    with first.config.open("a") as config:
        config.write(f'[[tree]]\nname = "etc"\npath = "{first.place}/etc"\n')
    first.start()
    made.flush()
    assert "theirs is kept" in invite(first, new, etc=new.place / "etc")
    first.end()
    new.start()
    assert wait(lambda: states(new) == ["joining"] * 2), states(new)
    new.end(signal.SIGKILL)
    (new.tree / "index.html").write_text("edited meanwhile")
    new.start()
    assert wait(lambda: states(new) == ["joining"] * 2), states(new)

    # A starting node also reports, without a tree, that it is joining the cluster.
    assert wait(lambda: all(one["tree"] for one in new.status()["problems"] if one["code"] == "joining"))
    assert new.ask("status").stdout.startswith("NOT JOINED, alone")
    status = json.loads(new.ask("status", "--json").stdout)
    assert not status["in_sync"] and {one["tree"] for one in status["problems"] if one["code"] == "joining"} == {
        "www",
        "etc",
    }
    for words in (["status", "--check"], ["flush", "--timeout", "1s"]):
        result = new.ask(*words)
        assert result.returncode != 0 and "has not joined the cluster yet" in result.stdout + result.stderr

    first.start()
    made.flush()
    made.judge()
    assert (first.tree / "index.html").read_text() == (new.place / "etc/app.conf").read_text() == "live site"
    assert [path.read_text() for path in first.tree.glob("index.conflict-web1-*")] == ["edited meanwhile"]
    assert new.ask("status", "--check").returncode == 0
    first.end()
    new.end()
    new.start()
    assert wait(lambda: states(new) == ["in sync"] * 2), "it has joined for good"


@pytest.mark.extended
def test_approve_goes_on_without_the_cluster_and_an_earlier_release_starts(cluster: Make, place: Path) -> None:
    made = cluster(2)
    first, new = made.agents
    (new.tree / "index.html").write_text("all that is left")
    invite(first, new)
    new.start()
    assert wait(lambda: states(new) == ["joining"])
    new.end()
    new.code = unpack("dc18690b", place / "earlier")
    new.config.write_text(new.config.read_text().replace("max_conflicts = 10\n", ""))  # as for any downgrade
    new.start()
    assert wait(lambda: states(new) == ["in sync"])
    new.end()
    new.code = None
    new.start()
    assert wait(lambda: states(new) == ["joining"])
    assert new.ask("approve", "www").stdout == "www: approved on web1\n"
    assert wait(lambda: states(new) == ["in sync"])
    new.end()
    new.start()
    assert wait(lambda: states(new) == ["in sync"]) and names(new.tree) == ["index.html"]


@pytest.mark.extended
def test_a_host_that_changes_clusters_defers_and_a_repeated_invitation_changes_nothing(cluster: Make) -> None:
    made = cluster(2)
    first, new = made.agents
    for agent, text in ((first, "live site"), (new, "former cluster")):
        (agent.tree / "index.html").write_text(text)
    key = new.place / "key"
    write_key(key)
    new.config.write_text(new.config.read_text().replace(str(made.key), str(key)))
    new.start()
    assert wait(lambda: states(new) == ["in sync"])
    new.end()
    key.unlink()
    invitation = run(first, "invite")
    run(new, "init", "--invite", "-", f"--tree=www={new.tree}", stdin=invitation)
    first.start()
    assert wait(lambda: states(first) == ["in sync"])
    assert "theirs wins" in preview(new, "www").stdout
    new.start()
    made.flush()
    assert (new.tree / "index.html").read_text() == "live site"
    assert [path.read_text() for path in first.tree.glob("index.conflict-web1-*")] == ["former cluster"]
    first.end()
    new.end()
    run(new, "init", "--invite", "-", f"--tree=www={new.tree}", stdin=invitation)
    new.start()
    assert wait(lambda: states(new) == ["in sync"])


@pytest.mark.parametrize("release", [None, "dc18690b", "e8db0998"])
def test_a_seeded_host_revives_nothing(cluster: Make, place: Path, release: str | None) -> None:
    made = cluster(3)
    first, second, new = made.agents
    for name in ("deleted", "old name", "edited", "dir/sub/file", "old dir/file", "stays"):
        (first.tree / name).parent.mkdir(parents=True, exist_ok=True)
        (first.tree / name).write_text(name)
    (first.tree / "link").symlink_to("stays")
    first.code = second.code = release and unpack(release, place / "earlier")
    first.start()
    second.start()
    made.flush()
    seed = ["rsync", "-aHAX", "--numeric-ids", "--exclude=/.l2sync", f"{first.tree}/", f"{new.tree}/"]
    subprocess.run(seed, check=True)
    subprocess.run(["rm", "-r", "deleted", "edited", "dir", "link"], cwd=first.tree, check=True)
    (first.tree / "old name").rename(first.tree / "new name")
    (first.tree / "old dir").rename(first.tree / "new dir")
    made.flush()
    (new.tree / "edited").write_text("after the deletion")
    if release is None:
        assert "moves to .l2sync/aside" in invite(first, new)
    obsolete = ["deleted", "dir/sub/file", "link", "old dir/file", "old name"]
    if release != "e8db0998":
        data = json.loads(preview(new, "www", "--json").stdout)
        assert (data["set_aside"], data["deleted_there"]) == (obsolete, ["edited"])
        assert "5  will move to .l2sync/aside on this host\n    deleted\n" in preview(new, "www").stdout

    new.start()
    made.flush()
    made.judge()
    assert names(first.tree) == ["edited", "new dir", "new dir/file", "new name", "stays"]
    assert (first.tree / "edited").read_text() == "after the deletion"
    places = list((new.tree / ".l2sync/aside").iterdir())
    aside = {str(path.relative_to(top)): path for top in places for path in top.rglob("*") if not path.is_dir()}
    assert sorted(aside) == obsolete and aside["deleted"].read_text() == "deleted"
    assert all(str(top) in (new.place / "log").read_text() for top in places)


@pytest.mark.parametrize("release", [None, "dc18690b"])
def test_a_deletion_holds_although_its_host_was_away_at_the_join(
    cluster: Make, place: Path, release: str | None
) -> None:
    made = cluster(3)
    deleter, behind, new = made.agents
    (deleter.tree / "stays").write_text("stays")
    deleter.code = behind.code = release and unpack(release, place / "earlier")
    deleter.start()
    behind.start()
    made.flush()
    behind.end()
    (deleter.tree / "dir").mkdir()
    (deleter.tree / "dir/brief").write_text("brief")
    os.utime(deleter.tree / "dir", (1e9, 1e9))  # the time of a deletion is rounded down to seconds
    assert wait(lambda: deleter.status()["trees"][0]["entries"] == 4)
    subprocess.run(["rsync", "-aHAX", "--exclude=/.l2sync", f"{deleter.tree}/", f"{new.tree}/"], check=True)
    subprocess.run(["rm", "-r", deleter.tree / "dir"], check=True)
    assert wait(lambda: deleter.status()["trees"][0]["entries"] == 2)
    deleter.end()
    behind.start()
    assert wait(lambda: states(behind) == ["in sync"])
    invite(behind, new)
    new.start()
    made.flush()
    assert names(behind.tree) == ["dir", "dir/brief", "stays"]

    deleter.start()
    made.flush()
    made.judge()
    aside = [path.read_text() for path in new.tree.glob(".l2sync/aside/*/dir/brief")]
    if release is None:
        assert names(new.tree) == ["stays"] and aside == ["brief"]
    else:  # it lets the file win, and the trees agree either way
        assert aside == ["brief"] or (new.tree / "dir/brief").read_text() == "brief"
