"""`owners = "name"` with real agents, whose accounts come from an NSS module that can be slow or away."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

from .test_owners import BY_NAME, configure, owner, told, write

_WITH_NSSWITCH = 'mount --bind "$0" /etc/nsswitch.conf && exec "$@"'
FILES = 8


@pytest.fixture(scope="module")
def module(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the module, and an nsswitch.conf that names it."""
    place, source = tmp_path_factory.mktemp("nss"), Path(__file__).with_name("nss_directory.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", place / "libnss_directory.so.2", source], check=True)
    (place / "nsswitch.conf").write_text("passwd: files directory\ngroup: files directory\n")
    return place


def serve(agent: Agent, slow_ms: int = 0) -> None:
    """Let a host's directory service answer. Each host has other ids."""
    first = 51000 + 1000 * agent.number
    (agent.place / "directory.new").write_text(f"ann {first + 1} 0\nslow {first + 2} {slow_ms}\n")
    (agent.place / "directory.new").rename(agent.place / "directory")


def start(agent: Agent, module: Path) -> None:
    own = ["unshare", "--mount", "sh", "-c", _WITH_NSSWITCH, str(module / "nsswitch.conf")]
    variables = ["env", f"LD_LIBRARY_PATH={module}", f"NSS_DIRECTORY={agent.place / 'directory'}"]
    command = [*own, *variables, sys.executable, "-m", "l2sync.cli", "run", "--config", str(agent.config)]
    with open(agent.place / "log", "ab") as log:
        agent.process = agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT)


def started(made: Cluster, module: Path, slow_ms: int = 0) -> Cluster:
    for agent in made.agents:
        serve(agent, slow_ms)
        configure(agent, BY_NAME)
        start(agent, module)
    made.settle()
    return made


def files(agent: Agent, directory: str) -> int:
    return len(list(agent.tree.glob(f"{directory}/*")))


def test_a_rename_during_an_outage_deletes_nothing(cluster: Callable[[int], Cluster], module: Path) -> None:
    made = cluster(2)
    a, b = made.agents
    renames = {"sent": (a, b), "received": (b, a)}
    for top in renames:
        (a.tree / top / "docs").mkdir(parents=True)
        for name in ("unrelated", *(f"docs/{number}" for number in range(FILES))):
            write(a.tree / top / name, top + name, 51001, 51001)
    started(made, module)
    a.end()  # so it has no recent answers
    (a.place / "directory").unlink()
    start(a, module)
    made.settle()

    for top, (origin, peer) in renames.items():
        (origin.tree / top / "docs").rename(origin.tree / top / "docs-2026")
        (origin.tree / top / "unrelated").unlink()
        assert wait(lambda: not (peer.tree / top / "unrelated").exists())  # noqa: B023
        write(origin.tree / top / "later", "", 0, 0)
        assert wait((peer.tree / top / "later").exists)
        assert (files(peer, f"{top}/docs"), files(peer, f"{top}/docs-2026")) == (FILES, 0)
    assert "Connection refused" in told(a) and "directory service" in told(a) and "create" not in told(a)

    serve(a)
    assert wait(lambda: not any((peer.tree / top / "docs").exists() for top, (_, peer) in renames.items()))
    assert [files(peer, f"{top}/docs-2026") for top, (_, peer) in renames.items()] == [FILES, FILES]
    assert [owner(agent.tree / "sent/docs-2026/0") for agent in (a, b)] == [(51001, 51001), (52001, 52001)]
    made.settle()


def test_a_slow_group_delays_only_its_own_files(cluster: Callable[[int], Cluster], module: Path) -> None:
    a, b = started(cluster(2), module, slow_ms=2200).agents
    write(a.tree / "a-slow", "slow", 0, 51002)
    write(a.tree / "b-other", "other", 51001, 51001)
    assert wait((b.tree / "b-other").exists)
    assert not (b.tree / "a-slow").exists() and "b-other" not in (a.place / "log").read_text()
    assert wait(lambda: owner(b.tree / "a-slow") == (0, 52002))
