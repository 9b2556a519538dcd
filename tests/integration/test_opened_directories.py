"""Real agents show no file in an opened directory that was removed before, also beside 0.2.0."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.rig.agents import Cluster, wait

from .test_earlier_version import unpack
from .test_restore_protection import can_read, mode, write

pytestmark = [pytest.mark.root, pytest.mark.slow]
KEY = "closed/key"


@pytest.fixture
def three(place: Path) -> Iterator[Cluster]:
    """Not started yet. The first host has the key in a closed directory."""
    with Cluster(3, place) as made:
        for agent in made.agents:
            agent.tree.chmod(0o755)
        for path in (KEY, "closed/page"):
            write(made.agents[0].tree / path, 0o700)
        yield made


@pytest.mark.parametrize("origin", ["this release", "0.2.0"])
def test_a_host_that_was_away_and_cannot_remove_the_file(three: Cluster, tmp_path: Path, origin: str) -> None:
    a, b, c = three.agents
    if origin == "0.2.0":
        a.code = b.code = unpack("dc18690b", tmp_path)
    three.start()
    three.flush()
    assert c.end() == 0
    (a.tree / KEY).unlink()
    (a.tree / "closed").chmod(0o755)
    (a.tree / "current").symlink_to("closed")  # a host that catches up gets deletions with the links, at the end
    assert wait(lambda: (b.tree / "current").is_symlink() and mode(b.tree / "closed") == 0o755)
    with (c.tree / KEY).open("a"):
        c.start()
        c.ask_until(["The newest version cannot be put in place"], "why", "www:closed")
        assert not can_read(c, KEY)
    assert wait(lambda: mode(c.tree / "closed") == 0o755)
    assert not (c.tree / KEY).exists()
    three.flush()
    three.judge()


@pytest.mark.parametrize("third", ["this release", "0.2.0"])
def test_an_edit_that_beats_the_deletion(three: Cluster, tmp_path: Path, third: str) -> None:
    a, b, c = three.agents
    if third == "0.2.0":
        c.code = unpack("dc18690b", tmp_path)
    three.start()
    three.flush()
    assert b.end() == 0
    for path in (KEY, "closed/page"):
        (b.tree / path).write_text("second")
    (a.tree / KEY).unlink()
    (a.tree / "closed").chmod(0o755)
    assert wait(lambda: mode(c.tree / "closed") == 0o755)
    b.start()

    def is_opened() -> bool:
        assert not can_read(b, KEY) and not can_read(a, KEY)
        return mode(b.tree / "closed") == 0o755

    assert wait(is_opened)
    three.flush()
    for agent in three.agents:
        assert (agent.tree / KEY).read_text() == "second" and not can_read(agent, KEY)
        assert can_read(agent, "closed/page")
    three.judge()


def test_forget_frees_a_new_link_also_if_the_opener_is_no_longer_missed(three):
    a, b, c = three.agents
    three.start()
    three.flush()
    assert b.end() == 0
    (a.tree / "closed").chmod(0o755)
    assert wait(lambda: mode(c.tree / "closed") == 0o755)
    assert a.end() == 0
    assert wait(lambda: c.ask("forget", "web0").returncode == 0)
    assert c.end() == 0
    (b.tree / "closed/new").symlink_to("page")
    c.start()
    assert wait(lambda: "web0 is not away" in c.ask("forget", "web0").stderr)
    assert c.ask("forget", "web0").returncode == 1
    b.start()
    c.ask_until(["web0 may have removed this link"], "status")
    assert c.ask("forget", "web0").returncode == 0
    assert wait(lambda: (c.tree / "closed/new").is_symlink() and mode(b.tree / "closed") == 0o755)
