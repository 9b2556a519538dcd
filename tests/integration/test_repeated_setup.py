"""Set-up commands can be repeated and corrected. Those that need systemd are in booted/test_automation.py."""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.agent.config.file import load_config
from tests.rig.agents import Agent, Cluster, wait

from .in_process import call
from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
LINES = """
keygen {files}/key
keygen --add --id 2 {files}/key
keygen --use 2 {files}/key
keygen --drop 1 {files}/key
init --config {files}/first.toml --key-file {files}/key --cluster web --tree www={files}/www
init --config {files}/other.toml --key-file {files}/other.key --invite {files}/invitation --tree www={files}/other
init --config {files}/first.toml --udp --port 7000
harden --config {files}/first.toml --output {files}/trees.conf
token add alice --role read --config {files}/gate.toml
token remove alice --if-exists --config {files}/gate.toml
quorum start
quorum add web1
setting set l2sync/max_rate '200 Mbit/s'
setting unset l2sync/max_rate
queue names jobs 7
queue names jobs --delete
workload add shop --tree www --memory 1G --health-check true --no-wait -- serve --port 80
workload add unit --engine systemd --stopped -- serve
workload stop shop
workload start shop --no-wait
workload drain web1
workload undrain web1
workload remove shop --if-exists
quorum remove web1 --if-exists
"""


def on_host(agent: Agent, line: str) -> subprocess.CompletedProcess[str]:
    with agent.host.entered():
        return call(*shlex.split(line))


def changes(agent: Agent, line: str) -> bool:
    """Run a line that must succeed; returns False if it says that nothing changed."""
    done = on_host(agent, line)
    assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
    return not re.search("(?m)^nothing changed: ", done.stdout + done.stderr)


def test_each_line_changes_something_once(cluster: Make, place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made = cluster(2)
    first, other = made.agents
    other.code = unpack("dc18690b", place / "earlier")
    made.start()
    made.settle()
    monkeypatch.setenv("L2SYNC_SOCKET", str(first.socket))
    (files := place / "files").mkdir()
    (files / "invitation").write_text(on_host(first, f"invite --config {first.config}").stdout)
    (files / "gate.toml").write_text(f'[gate]\ntokens = "{files}/tokens"\n')

    def state() -> object:
        stored = {file: (file.stat().st_ino, file.stat().st_mtime_ns) for file in files.iterdir()}
        return stored, call("setting", "list", "--json").stdout

    for line in LINES.format(files=files).strip().splitlines():
        assert changes(first, line), line
        before = state()
        assert not changes(first, line) and state() == before, line
    other_command = on_host(first, "workload add unit --engine systemd -- other")
    assert other_command.returncode == 1 and "differs in: command;" in other_command.stderr

    # A program's setting is data: a heartbeat writes the same value, and its watchers wait for the version
    assert len({on_host(first, "setting set heartbeat up --json").stdout for _ in range(2)}) == 2
    for line in ("set heartbeat up", "unset heartbeat", "unset heartbeat"):
        assert on_host(first, f"setting {line}").stdout == ""


def join_line(inviter: Agent, new: Agent) -> str:
    (invitation := new.place / "invitation").write_text(on_host(inviter, f"invite --config {inviter.config}").stdout)
    return f"init --config {new.config} --invite {invitation} --tree www={new.tree}"


def test_a_join_finds_the_interface_and_corrects_a_wrong_one(cluster: Make, place: Path) -> None:
    made = cluster(2)
    first, new = made.agents
    first.code = unpack("dc18690b", place / "earlier")
    (first.tree / "index.html").write_text("live site")
    (new.tree / "index.html").write_text("default page")
    for line in ("link add a0 type veth peer name a1", "link set a0 up", "link set a1 up"):
        new.host.run(["ip", *line.split()], check=True)
    new.configure(interface="a0")
    made.start()
    assert wait(lambda: all((agent.status() or {}).get("in_sync") for agent in made.agents))
    line = join_line(first, new)

    fresh = on_host(new, f"{line} --config {place}/fresh.toml --key-file {place}/fresh.key --node web1")
    assert f"found web0 on {new.host.interface}\n" in fresh.stdout, fresh.stderr
    assert changes(new, line)
    for file in (place / "fresh.toml", new.config):
        assert load_config(file).cluster.interface == new.host.interface
    assert new.ask("reload").returncode == 0
    made.settle()
    assert [(agent.tree / "index.html").read_text() for agent in made.agents] == ["live site"] * 2
    assert not changes(new, line)


def test_a_line_is_corrected_until_the_host_has_met_another(cluster: Make) -> None:
    made = cluster(2)
    first, other = made.agents
    (wrong := first.place / "wrong").mkdir()
    (wrong / "private").touch()
    (first.tree / "index.html").touch()
    init = f"init --config {first.config}"
    for options in (
        f"--cluster tset --node wbe0 --tree www={wrong}",
        f"--tree ww={wrong}",
        f"--tree ww={first.tree}",
        f"--cluster test --node web0 --tree www={first.tree}",
    ):
        if first.process is not None:
            assert "stop the agent" in on_host(first, f"{init} {options}").stderr
            first.end()
        assert changes(first, f"{init} {options}")
        first.start()
        made.settle()
    other.start()
    made.flush()
    assert sorted(file.name for file in other.tree.iterdir()) == [".l2sync", "index.html"]
    assert (wrong / "private").exists() and (other.status() or {})["verdict"] == "IN SYNC on 2 of 2 hosts"

    before = first.config.read_bytes()
    for is_running in (True, False):
        for option in ("--cluster b", "--node b", "--interface lo", f"--tree www={wrong}", f"--tree b={first.tree}"):
            done = on_host(first, f"{init} {option}")
            assert done.returncode == 1 and "has synced with it" in done.stderr, option
        if is_running:
            first.end()
    assert first.config.read_bytes() == before


def test_a_path_that_is_corrected_back_is_synced_and_a_moved_one_keeps_its_index(cluster: Make) -> None:
    made = cluster(2)
    first, other = made.agents
    (wrong := first.place / "wrong").mkdir()
    for file in (other.tree / "notes", wrong / "notes", first.tree / "index.html"):
        file.write_text(str(file))
    moved = first.place / "moved"
    index = Path(load_config(first.config).node.state_dir, "trees/www.db")
    for path in (first.tree, wrong, moved, first.tree):
        if first.process is not None:
            first.end()
            if path == moved:
                wrong.rename(moved)
            inode = index.stat().st_ino
            assert changes(first, f"init --config {first.config} --tree www={path}")
            assert (index.exists() and index.stat().st_ino == inode) == (path == moved)
        first.start()
        made.settle()
    other.start()
    made.flush()
    for agent in made.agents:
        assert sorted(file.name for file in agent.tree.iterdir()) == [".l2sync", "index.html", "notes"]
