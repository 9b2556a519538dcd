"""Real agents restore no file more openly than it was, on any host, also from the versions that 0.2.0 kept."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.rig.access import is_readable
from tests.rig.agents import Agent, Cluster, wait

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
USER = 12345
FILES = ("closed/key", "shut/key", "open/page")


@pytest.fixture
def pair(place: Path) -> Iterator[Cluster]:
    """Not started yet. The first host has two closed directories and an open one."""
    with Cluster(2, place, more="keep_versions_days = 30\n") as made:
        for agent in made.agents:
            agent.tree.chmod(0o755)
        for path in FILES:
            write(made.agents[0].tree / path, 0o755 if path == "open/page" else 0o700)
        yield made


def write(file: Path, directory_mode: int) -> None:
    file.parent.mkdir(exist_ok=True)
    file.parent.chmod(directory_mode)
    file.write_text("first")
    file.chmod(0o644)


def make_open(directory: Path) -> None:
    directory.mkdir()
    directory.chmod(0o755)


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def can_read(agent: Agent, path: str) -> bool:
    return is_readable(agent.tree, path, USER)


@pytest.mark.parametrize("maker", [0, 1])
def test_a_directory_that_is_made_again_does_not_get_the_file(pair: Cluster, maker: int) -> None:
    a, b = pair.agents
    pair.start()
    pair.flush()
    shutil.rmtree(a.tree / "closed")
    pair.flush()
    make_open(pair.agents[maker].tree / "closed")
    pair.flush()
    done = b.ask("restore", "www:closed/key")
    assert done.returncode == 1 and "closed was 0700 0:0 and is 0755 0:0; move that directory away" in done.stderr
    assert not (b.tree / "closed/key").exists()
    (b.tree / "closed").rename(b.tree / "moved")
    done = b.ask("restore", "www:closed/key")
    assert (done.returncode, done.stderr) == (0, "")
    pair.flush()
    for agent in pair.agents:
        assert mode(agent.tree / "closed/key") == 0o644 and not can_read(agent, "closed/key")
    pair.judge()


def test_a_mass_deletion_is_undone_by_a_peer_except_where_that_would_disclose(pair: Cluster) -> None:
    a = pair.agents[0]
    for number in range(60):
        write(a.tree / ("shut" if number < 22 else "open") / str(number), 0o700 if number < 22 else 0o755)
    pair.start()
    pair.flush()
    shutil.rmtree(a.tree / "closed")
    shutil.rmtree(a.tree / "shut")
    pair.flush()
    make_open(a.tree / "closed")
    pair.flush()
    done = a.ask("restore", "www")
    assert done.returncode == 1 and "1 refused; closed/key: more users could reach it" in done.stderr, done
    pair.flush()
    for agent in pair.agents:
        assert not (agent.tree / "closed/key").exists()
        assert (mode(agent.tree / "shut"), mode(agent.tree / "shut/key")) == (0o700, 0o644)


def test_a_directory_is_made_again_while_its_deletion_is_held(pair: Cluster) -> None:
    a, b = pair.agents
    for number in range(60):
        write(a.tree / "closed" / str(number), 0o700)
    pair.start()
    pair.flush()
    shutil.rmtree(a.tree / "closed")
    assert wait(lambda: (a.status() or {})["trees"][0]["held"])
    make_open(a.tree / "closed")
    os.chown(a.tree / "closed", USER, USER)
    assert a.ask("rescan").returncode == 0
    (a.tree / "later").write_text("")
    assert wait((b.tree / "later").exists) and mode(b.tree / "closed") == 0o700
    done = a.ask("restore", "www")
    assert done.returncode == 0, done
    pair.flush()
    for agent in pair.agents:
        assert len(os.listdir(agent.tree / "closed")) == 61 and not can_read(agent, "closed/key")
    pair.judge()


@pytest.mark.parametrize("what", ["www:closed", "www"])
def test_a_host_that_is_away_has_made_the_directory_again(pair: Cluster, what: str) -> None:
    a, b = pair.agents
    for number in range(60):
        write(a.tree / ("closed" if number < 22 else "open") / str(number), 0o700 if number < 22 else 0o755)
    pair.start()
    pair.flush()
    shutil.rmtree(a.tree / "closed")
    pair.flush()
    assert a.end() == 0
    make_open(a.tree / "closed")
    assert wait(lambda: (b.status() or {})["attendance"]["away"])
    done = b.ask("restore", what)
    assert done.returncode == 0 and "web0 is away or paused" in done.stdout + done.stderr, done
    os.utime(a.tree / "closed")  # so it wins the conflict
    a.start()
    assert wait(lambda: (a.tree / "closed/key").exists())
    pair.flush()
    for agent in pair.agents:
        assert mode(agent.tree / "closed") == 0o755 and not can_read(agent, "closed/key")


def test_the_versions_that_0_2_0_kept(pair: Cluster, tmp_path: Path) -> None:
    a, b = pair.agents
    a.code = b.code = old = unpack("dc18690b", tmp_path)
    pair.start()
    pair.flush()
    shutil.rmtree(a.tree / "closed")
    shutil.rmtree(a.tree / "shut")
    (a.tree / "open/page").write_text("second")
    pair.flush()
    make_open(a.tree / "closed")
    pair.flush()
    assert b.end() == 0 and not (b.tree / ".l2sync/ancestors").exists()
    b.code = None
    b.start()
    pair.flush()

    for path, narrowed in zip(FILES, (True, False, True), strict=True):
        done = b.ask("restore", f"www:{path}")
        assert done.returncode == 0 and ("not recorded; chmod 644 gives it" in done.stderr) == narrowed, done
        pair.flush()
        for agent in pair.agents:
            assert (agent.tree / path).read_text() == "first" and not can_read(agent, path)
            assert mode(agent.tree / path) == (0o600 if narrowed else 0o644)
    pair.judge()

    # 0.2.0 lists and restores what this release has kept: the page that the restore replaced.
    assert b.end() == 0
    b.code = old
    b.start()
    pair.flush()
    assert b.ask("restore", "www:open/page").returncode == 0
    assert (b.tree / "open/page").read_text() == "second"
