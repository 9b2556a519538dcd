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
def test_a_host_that_was_away_removes_the_file_first(three: Cluster, tmp_path: Path, origin: str) -> None:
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
    c.start()

    def is_opened() -> bool:
        assert not can_read(c, KEY)
        return mode(c.tree / "closed") == 0o755

    assert wait(is_opened) and not (c.tree / KEY).exists()
    three.flush()
    three.judge()


@pytest.mark.parametrize("third", ["this release", "0.2.0"])
def test_an_edit_that_beats_the_deletion_keeps_its_mode(three: Cluster, tmp_path: Path, third: str) -> None:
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
    assert wait(lambda: mode(b.tree / "closed") == 0o755)
    three.flush()
    for agent in three.agents:
        assert (agent.tree / KEY).read_text() == "second" and mode(agent.tree / KEY) == mode(agent.tree / "closed/page")
        assert can_read(agent, "closed/page")
    three.judge()


def test_a_new_link_waits_for_no_opener_that_is_away(three):
    a, b, c = three.agents
    three.start()
    three.flush()
    assert b.end() == 0
    (a.tree / "closed").chmod(0o755)
    assert wait(lambda: mode(c.tree / "closed") == 0o755)
    assert a.end() == 0
    (b.tree / "closed/new").symlink_to("page")
    b.start()
    assert wait(lambda: (c.tree / "closed/new").is_symlink() and mode(b.tree / "closed") == 0o755)
