"""This release starts on what the real agents of earlier releases have stored, and they on what this one has."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from l2sync.gate.http.tokens import TokenFile
from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.file_systems import KINDS, mounted

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
USER = 12345
NO_SYSTEMD = "class SystemdNotifier:\n    def notify(self, state): pass\n"
"""Stands in for a library that only 70f57991 imports. Outside of systemd, that does nothing either."""
HOOK = """
[[hook]]
name = "note"
tree = "www"
paths = ["*.txt"]
run = ["sh", "-c", 'tr "\\0" "\\n" >>{place}/ran']
[gate]
tokens = "{place}/tokens"
"""


def command(*words: str) -> list[str]:
    return [sys.executable, "-m", "l2sync.cli", *words]


def run(agent: Agent, *words: str, status: int = 0) -> str:
    """Run a command of the release that the agent has; returns its output."""
    environment = {**os.environ, "L2SYNC_SOCKET": str(agent.socket)}
    done = subprocess.run(
        command(*words), cwd=agent.code, env=environment, capture_output=True, text=True, timeout=PATIENCE_S
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr * bool(status)


def logs(made: Cluster) -> str:
    return "\n".join((agent.place / "log").read_text()[-1500:] for agent in made.agents)


def tree_status(agent: Agent) -> dict[str, Any]:
    assert wait(agent.answers), (agent.place / "log").read_text()
    tree: dict[str, Any] = (agent.status() or {})["trees"][0]
    return tree


def extended(*releases: str) -> list[object]:
    return [pytest.param(release, marks=pytest.mark.extended) for release in releases]


def upgrade_together(made: Cluster) -> None:
    """Start the agents, which are down, with this release."""
    for agent in made.agents:
        agent.code = None
    made.start()


def stop(made: Cluster) -> None:
    for agent in made.agents:
        assert agent.end() == 0


def start_release(made: Cluster, release: str, code: Path, tree_settings: str = "") -> None:
    """Start all agents with an earlier release, which is unpacked into ``code``."""
    (unpack(release, code) / "sdnotify.py").write_text(NO_SYSTEMD)
    for agent in made.agents:
        agent.code = code
        agent.config.write_text(agent.config.read_text() + tree_settings)
    made.start()


@pytest.mark.parametrize("release", ["70f57991", *extended("e8db0998", "dc18690b", "d030b3c9")])
def test_the_index_conflict_copies_kept_versions_and_bans(cluster: Make, tmp_path: Path, release: str) -> None:
    made = cluster(2)
    author, keeper = made.agents
    for path in ("replaced", "deleted", "deleted-later", "edited-later"):
        (author.tree / path).write_text(f"the first {path}")
    for agent in made.agents:
        (agent.tree / "fought").write_text(f"of web{agent.number}")
        (agent.place / "state").mkdir()
        (agent.place / "state/nodes.json").write_text('{"intruder": 9}')  # only nodes that were seen can be banned
    start_release(made, release, tmp_path, "keep_versions_days = 30\n")
    assert wait(lambda: all(len([*agent.tree.glob("[!.]*")]) == 6 for agent in made.agents)), logs(made)
    (author.place / "next").write_text("its successor")
    (author.place / "next").rename(author.tree / "replaced")
    (author.tree / "deleted").unlink()

    def versions() -> set[tuple[str, str]]:
        return {(found["path"], found["id"]) for found in json.loads(run(keeper, "versions", "www", "--json"))}

    assert wait(lambda: {"replaced", "deleted"} <= dict(versions()).keys()), logs(made)
    kept = versions()
    run(author, "ban", "intruder")
    stop(made)
    # Without the index, the deleted file would return, and the edit would be a conflict.
    (keeper.tree / "deleted-later").unlink()
    (keeper.tree / "edited-later").write_text("edited")
    os.utime(keeper.tree / "edited-later", (1, 1))

    upgrade_together(made)
    made.flush()
    assert kept <= versions() and "intruder" in json.dumps((author.status() or {})["bans"])
    for agent in made.agents:
        assert [copy["of"] for copy in json.loads(run(agent, "conflicts", "--json"))] == ["fought"]
    loser = next(author.tree.glob("fought.conflict-*"))
    expected = {"fought": loser.read_text(), "edited-later": "edited"}
    run(author, "resolve", str(loser), "--keep", "this")
    for path in ("replaced", "deleted"):
        run(keeper, "restore", f"www:{path}")
        expected[path] = f"the first {path}"
    made.flush()
    made.judge()
    assert {path.name: path.read_text() for path in author.tree.glob("[!.]*")} == expected


@pytest.mark.parametrize("release", ["dc18690b", *extended("d030b3c9")])
def test_a_pause_outlasts_the_upgrade(cluster: Make, tmp_path: Path, release: str) -> None:
    made = cluster(2)
    timed, untimed = made.agents
    start_release(made, release, tmp_path)
    made.settle()
    run(timed, "pause", "www", "--for", "1h")
    run(untimed, "pause", "www")
    ends = [tree_status(agent)["paused_until"] for agent in made.agents]
    assert ends[0] > 0 == ends[1]
    stop(made)
    (untimed.tree / "half-done").touch()

    upgrade_together(made)
    for agent in made.agents:
        assert wait(agent.answers)
    assert wait(lambda: [tree_status(agent)["paused_until"] for agent in made.agents] == ends)
    run(timed, "resume", "www")
    assert wait(lambda: "paused on web1" in timed.ask("flush").stderr)
    assert not (timed.tree / "half-done").exists()
    run(untimed, "resume", "www")
    assert wait((timed.tree / "half-done").exists)


@pytest.mark.extended
def test_a_change_of_rights_that_0_3_0_has_marked_beats_a_concurrent_edit(cluster: Make, tmp_path: Path) -> None:
    """The versions first meet after the upgrade. Without its mark, the opened file would get the loser's mode."""
    made = cluster(2)
    closer, writer = made.agents
    (closer.tree / "directory").mkdir(0o755)
    for path in ("closed", "opened"):
        (closer.tree / path).write_text("first")
        (closer.tree / path).chmod(0o640)
    start_release(made, "d030b3c9", tmp_path)
    made.settle()
    made.flush()
    modes = {"closed": 0o600, "opened": 0o644, "directory": 0o700}
    assert writer.end() == 0
    (closer.tree / "opened").write_text("the winning edit")
    for path, mode in modes.items():
        (closer.tree / path).chmod(mode)
    made.flush()
    assert closer.end() == 0
    writer.start()
    for path in ("closed", "opened", "directory/new"):
        (writer.tree / path).write_text("edited")
    os.utime(writer.tree / "opened", (1, 1))
    made.flush()
    assert writer.end() == 0

    upgrade_together(made)
    made.settle()
    made.flush()
    made.judge()
    assert {path: (writer.tree / path).stat().st_mode & 0o777 for path in modes} == modes
    assert (writer.tree / "opened").read_text() == "the winning edit"
    assert {(closer.tree / path).read_text() for path in ("closed", "directory/new")} == {"edited"}
    copies = {copy["of"]: closer.tree / copy["path"] for copy in json.loads(run(closer, "conflicts", "--json"))}
    assert copies.pop("opened").read_text() == "edited"
    # A `chmod` under 0.3.0 counts as an edit, so its version may be kept too.
    assert {(path, copy.stat().st_mode & 0o777) for path, copy in copies.items()} <= {("closed", 0o600)}


def test_the_state_of_70f57991(cluster: Make, tmp_path: Path) -> None:
    made, old = cluster(2), unpack("70f57991", tmp_path)
    (old / "sdnotify.py").write_text(NO_SYSTEMD)
    first, second = made.agents
    # The configuration is in the tree, as in a synced /etc. Each host has its own name for it.
    for agent in made.agents:
        agent.code = old
        agent.config = Path(shutil.move(agent.config, agent.tree / f"l2sync [{agent.number}].toml"))
        (agent.tree / "fought.txt").write_text(f"of web{agent.number}")
        (agent.tree / "kept").write_text(f"of web{agent.number}")
    (first.tree / ".l2syncignore").write_text("*.secret\n")
    os.chown(first.tree / ".l2syncignore", USER, USER)
    (first.tree / "db.secret").write_text("password")
    made.start()
    assert wait(lambda: all(len([*one.tree.glob("*.conflict-*")]) == 2 for one in made.agents)), logs(made)
    assert wait(lambda: (second.tree / first.config.name).exists() and (first.tree / second.config.name).exists())
    assert wait(lambda: (second.tree / ".l2syncignore").exists())
    for agent in made.agents:
        assert agent.end() == 0
        agent.code = None
    synced_config = first.config.read_text()
    first.config.write_text(synced_config + "# edited after the upgrade\n")

    made.start()
    made.flush()
    assert not (second.tree / "db.secret").exists()
    assert (second.tree / first.config.name).read_text() == synced_config
    for agent in made.agents:
        tree = tree_status(agent)
        assert tree["conflicts"] == 2
        own, ignore_file = tree["warnings"]
        assert f"l2sync's own files, which are no longer synced: {agent.config}" in own
        assert "its last valid patterns stay in force" in ignore_file
    assert run(first, "conflicts").count(".conflict-") == 2
    run(first, "resolve", "--keep", "ours", str(first.tree / "fought.txt"))
    run(first, "resolve", "--keep", "both", str(first.tree / "kept"))
    made.flush()
    assert (second.tree / "fought.txt").read_text() == "of web0" and not [*second.tree.glob("*.conflict-*")]

    # Both hold over a restart, and until somebody decides.
    assert first.end() == 0
    first.start()
    made.flush()
    assert not (second.tree / "db.secret").exists() and len(tree_status(first)["warnings"]) == 2
    (first.tree / "new").write_text("")
    (first.tree / "new").rename(first.tree / ".l2syncignore")
    first.config.write_text(synced_config + "allow_identity = true\n")
    run(first, "reload")
    assert wait(lambda: (second.tree / "db.secret").exists())
    assert wait(lambda: "allow_identity" in (second.tree / first.config.name).read_text())
    assert wait(lambda: not tree_status(first)["warnings"])

    # No other host changes the configuration of one that has not decided.
    before = second.config.read_text()
    (first.tree / second.config.name).write_text("of another host")
    assert wait(lambda: "l2sync's own files on this host" in json.dumps(second.status()))
    assert second.config.read_text() == before

    # The same name for another directory is no known tree.
    assert second.end() == 0
    other = second.place / "other"
    other.mkdir()
    (other / "l2sync.toml").write_text(before.replace(str(second.tree), str(other)))
    second.config = other / "l2sync.toml"
    assert "files of this host's identity" in refusal(second)


def refusal(agent: Agent) -> str:
    """Start an agent that has to refuse its configuration or state; returns its output."""
    (agent.place / "log").unlink()
    agent.start()
    assert agent.process is not None and agent.process.wait(PATIENCE_S) == 78
    agent.process = None
    return (agent.place / "log").read_text()


@contextlib.contextmanager
def hooks(agent: Agent) -> Iterator[None]:
    with open(agent.place / "log", "ab") as log:
        process = agent.host.popen(command("hooks", "--config", str(agent.config)), stderr=log, cwd=agent.code)
    try:
        yield
    finally:
        process.terminate()
        process.wait(PATIENCE_S)


def add_to_state(made: Cluster, word: str) -> str:
    """Run the only agent, and add ``word`` to each kind of state. Returns the text of a new token."""
    (agent,) = made.agents
    states = agent.place / "state/hooks/states.json"
    made.start()
    assert wait(agent.answers), (agent.place / "log").read_text()
    if not (agent.place / "state/quorum.db").exists():
        run(agent, "quorum", "start")
    run(agent, "setting", "set", word, "set")
    run(agent, "queue", "send", "jobs", word)
    run(agent, "ban", f"node-{word}")
    (agent.tree / f"{word}.txt").write_text(word)

    def hook_is_done() -> bool:
        events = map(json.loads, run(agent, "events", "--json", "--kind", "batch").splitlines())
        numbers = [event["number"] for event in events if f"{word}.txt" in json.dumps(event)]
        return bool(numbers) and json.loads(states.read_text())["note"]["position"] >= numbers[-1]

    with hooks(agent):
        assert wait(hook_is_done)
    return run(agent, "token", "add", word, "--role", "read", "--config", str(agent.config)).strip()


@pytest.mark.parametrize("release", ["e8db0998", *extended("dc18690b", "d030b3c9")])
def test_the_state_directory_after_an_upgrade_and_a_downgrade(cluster: Make, tmp_path: Path, release: str) -> None:
    made, old = cluster(1), unpack(release, tmp_path)
    (agent,) = made.agents
    with open(agent.config, "a") as file:
        file.write(HOOK.format(place=agent.place))
    # Only nodes that were seen can be banned.
    (agent.place / "state").mkdir()
    (agent.place / "state/nodes.json").write_text('{"node-first": 7, "node-upgraded": 8, "node-downgraded": 9}')
    tokens = dict[str, str]()
    for word, code in (("first", old), ("upgraded", None), ("downgraded", old)):
        agent.code = code
        tokens[word] = add_to_state(made, word)
        settings, events, log = run(agent, "setting", "list"), run(agent, "events"), run(agent, "log", "--since", "1d")
        listed, status = run(agent, "token", "list", "--config", str(agent.config)), json.dumps(agent.status())
        for known, text in tokens.items():
            assert known in settings and f"{known}.txt" in events and f"{known}.txt" in log
            assert known in listed and f"node-{known}" in status
            assert TokenFile(agent.place / "tokens").find(text) == (known, "read")
        assert run(agent, "queue", "stat", "jobs").split()[0] == str(len(tokens))
        assert [line for line in (agent.place / "ran").read_text().split() if line.endswith(".txt")] == [
            f"{known}.txt" for known in tokens
        ]
        assert agent.end() == 0
        assert not [*(agent.place / "state").rglob("*.damaged")]
    assert "cannot be read" not in (agent.place / "log").read_text()

    # Now a later release has been here.
    state, agent.code = agent.place / "state", None
    later = [state / name for name in ("quorum.db", "events.db", "trees/www.db")]
    for path in later:
        with contextlib.closing(sqlite3.connect(path)) as db:
            db.execute("PRAGMA user_version=9")
    for name in ("machine.json", "nodes.json", "bans.json", "heard.json", "key-steps.json", "changes.jsonl"):
        later.append(state / name)
        later[-1].write_text('{"l2sync/format": 9, "data": "new"}\n')

    def contents() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in state.rglob("*") if path.is_file() and "lock" not in path.name}

    before, refused = contents(), refusal(agent)
    checked = run(agent, "check", "--config", str(agent.config), status=1)
    for output in (refused, checked):
        assert all(f"{path}: " in output for path in later) and output.count("has format 9") == len(later), output
    assert contents() == before


def test_links_that_e8db0998_has_joined_across_a_snapshot_are_parted(tmp_path: Path) -> None:
    old, names = unpack("e8db0998", tmp_path), ("live/a", "live/b", "snapshot/a", "snapshot/b")
    (tmp_path / "hosts").mkdir()
    (plain := tmp_path / "plain").mkdir()
    with mounted("btrfs", tmp_path / "disk", tmp_path / "image", KINDS["btrfs"]) as disk:
        (tree := disk / "tree").mkdir()
        subprocess.run(["btrfs", "subvolume", "create", tree / "live"], check=True, capture_output=True)
        (tree / "live/a").write_text("before")
        os.link(tree / "live/a", tree / "live/b")
        snapshot = ["btrfs", "subvolume", "snapshot", str(tree / "live"), str(tree / "snapshot")]
        subprocess.run(snapshot, check=True, capture_output=True)
        with Cluster(2, tmp_path / "hosts", [tree, plain]) as made:
            for agent in made.agents:
                agent.code = old
            made.start()
            made.flush()
            assert [(plain / name).stat().st_nlink for name in names] == [4] * 4
            for agent in made.agents:
                assert agent.end() == 0
                agent.code = None

            made.start()
            made.flush()
            assert [(plain / name).stat().st_nlink for name in names] == [2] * 4, logs(made)
            (plain / "live/a").write_text("after")
            assert wait(lambda: (tree / "live/b").read_text() == "after"), logs(made)
            made.flush()
            for root in (tree, plain):
                assert [(root / name).read_text() for name in names] == ["after", "after", "before", "before"]
                assert (root / "live/a").samefile(root / "live/b") and not [*root.rglob("*.conflict-*")]
