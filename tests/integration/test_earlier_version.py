"""Agents of an earlier version and of this one: they sync with each other, and the new take over from the old.

`released/COMMIT.tar.xz` is the package of a commit, made in the repository by

    git archive COMMIT l2sync | xz -9e >tests/integration/released/COMMIT.tar.xz

The files are here because a clone may lack the commits. Add one for each release.
"""

from __future__ import annotations

import io
import os
import re
import shutil
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
RELEASED = sorted((HERE / "released").glob("*.tar.xz"))
COMMITS = [path.name.removesuffix(".tar.xz") for path in RELEASED]
SAME_PROTOCOL = [path for path in RELEASED if path.name != "70f57991.tar.xz"]
"""The releases that sync with this one."""
Make = Callable[[int], Cluster]


def commit_of(archive: Path) -> str:
    return archive.name.removesuffix(".tar.xz")


def unpack(commit: str, code: Path) -> Path:
    """Fill a directory with an earlier version's package, which names its commit, as an installed one does."""
    with tarfile.open(HERE / f"released/{commit}.tar.xz") as archive:
        archive.extractall(code)
    named = code / "l2sync/__init__.py"
    named.write_text(re.sub(r'(__version__ = "[^"]*)', rf"\1+g{commit}", named.read_text()))
    if not hasattr(os, "memfd_create"):
        named.write_text(f"{named.read_text()}\n{(HERE / 'missing_calls.py').read_text()}")
    return code


@pytest.fixture(params=SAME_PROTOCOL, ids=commit_of, scope="module")
def earlier(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An earlier version's package. It is shared, so that its bytecode is compiled once."""
    return unpack(commit_of(request.param), tmp_path_factory.mktemp("earlier"))


def version(agent: Agent) -> str:
    """What the running agent says that it is."""
    told = agent.status()
    assert told is not None
    return str(told["node"]["version"])


def conflicts(made: Cluster) -> list[Path]:
    return [path for agent in made.agents for path in agent.tree.rglob("*.conflict-*")]


def write_all_kinds(tree: Path) -> None:
    """Directories, files, links, modes, attributes, and one file of several chunks."""
    for number in range(40):
        path = tree / f"d{number % 5}/f{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{number}\n" * (number * 17 % 300))
    (tree / "link").symlink_to("d1/f1")
    (tree / "d2/again").hardlink_to(tree / "d2/f2")
    (tree / "d3/f3").chmod(0o640)
    (tree / "large").write_bytes(bytes(range(256)) * 12_000)


@pytest.mark.root
@pytest.mark.slow
@pytest.mark.parametrize(
    "earlier",
    [pytest.param(one, marks=[pytest.mark.quick] * (commit_of(one) == "dc18690b")) for one in SAME_PROTOCOL],
    ids=commit_of,
    indirect=True,
)
def test_old_and_new_agents_keep_a_tree_identical(cluster: Make, earlier: Path) -> None:
    made = cluster(3)
    old, new, other_new = made.agents
    old.code = earlier
    write_all_kinds(old.tree)
    (new.tree / "of-new").write_text("was there before they met")
    made.start()
    made.settle()
    made.judge()
    assert version(old) != version(new) == version(other_new)

    (new.tree / "d0/f0").write_text("edited beside the new agent")
    (new.tree / "d1").rename(new.tree / "moved")
    with open(old.tree / "large", "ab") as file:
        file.write(b"appended beside the old agent")
    shutil.rmtree(old.tree / "d4")
    (other_new.tree / "d3/f3").unlink()
    made.flush()
    made.judge()
    assert (old.tree / "d0/f0").read_text() == "edited beside the new agent"
    assert (old.tree / "moved/f1").exists() and not (old.tree / "d1").exists()
    assert (new.tree / "large").read_bytes().endswith(b"appended beside the old agent")
    assert not (new.tree / "d4").exists() and not (old.tree / "d3/f3").exists()
    assert conflicts(made) == []


@pytest.mark.root
@pytest.mark.slow
def test_old_and_new_agents_repair_each_others_losses(cluster: Make, earlier: Path) -> None:
    made = cluster(2)
    made.agents[0].code = earlier
    made.start()
    made.settle()
    made.lab.lose(0.05)
    for agent in made.agents:
        (agent.place / "new").write_bytes(os.urandom(8 << 20))
        (agent.place / "new").rename(agent.tree / f"from-{agent.number}")
    made.flush()
    made.judge()
    # A receiver that can't use the repair symbols would get all chunks again.
    assert all(8 << 20 < port.sent < 12 << 20 for port in made.lab.traffic())


@pytest.mark.root
@pytest.mark.slow
def test_hosts_are_upgraded_one_by_one(cluster: Make, earlier: Path) -> None:
    """As docs/upgrade.md says. A new agent takes up what the old one knew: what changed meanwhile is no conflict."""
    made = cluster(2)
    for agent in made.agents:
        agent.code = earlier
    write_all_kinds(made.agents[0].tree)
    made.start()
    made.settle()
    made.judge()
    was = version(made.agents[0])
    for agent, other in (made.agents, made.agents[::-1]):
        name = f"while-{agent.number}-was-away"
        assert agent.end() == 0
        (agent.tree / "d0/f0").write_text(f"{name}, here")
        (agent.tree / f"d1/f{1 + 5 * agent.number}").unlink()
        (other.tree / "d2/f7").write_text(f"{name}, there")
        (other.tree / f"d3/f{3 + 5 * agent.number}").unlink()
        made.flush()
        agent.code = None
        agent.start()
        made.flush()
        made.judge()
        assert version(agent) != was
        assert (other.tree / "d0/f0").read_text() == f"{name}, here"
        assert (agent.tree / "d2/f7").read_text() == f"{name}, there"
        for gone in (f"d1/f{1 + 5 * agent.number}", f"d3/f{3 + 5 * agent.number}"):
            assert not (agent.tree / gone).exists(), gone
            assert not (other.tree / gone).exists(), gone
    assert conflicts(made) == []


@pytest.mark.quick
@pytest.mark.parametrize("archive", RELEASED, ids=COMMITS)
def test_the_package_is_the_commit_s(archive: Path) -> None:
    """Nobody can review a packed file, so it is compared with the history where that has the commit."""
    commit = commit_of(archive)
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT)]
    if shutil.which("git") is None or subprocess.run([*git, "cat-file", "-e", commit], capture_output=True).returncode:
        pytest.skip(f"{commit} is not in this clone")
    made = subprocess.run([*git, "archive", commit, "l2sync"], capture_output=True, check=True).stdout
    with tarfile.open(archive) as packed, tarfile.open(fileobj=io.BytesIO(made)) as history:
        assert contents(packed) == contents(history)


def contents(archive: tarfile.TarFile) -> dict[str, bytes | None]:
    files = {member.name: archive.extractfile(member) for member in archive}
    return {name: file.read() if file else None for name, file in files.items()}
