"""When a link below a renamed directory counts as made."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from l2sync.agent.scheduler.moments import classify
from l2sync.agent.scheduler.records import NameEvent, Record
from l2sync.modtree import Kind, Observation
from l2sync.modtree.order import Moment
from l2sync.store import Naming

NOW = 60
RENAME = Moment(heard=10, number=1, made=9)


def moment_of_link(mtime, ctime, events):
    events = {b"new": NameEvent(RENAME.heard, RENAME.number, Naming.RENAMED), **events}
    records = {path: Record(0, 0, name_event=event) for path, event in events.items()}
    found = SimpleNamespace(moved=(), ctime={b"new": RENAME.made, b"new/d/link": ctime}.get)
    link = Observation(path=b"new/d/link", kind=Kind.LINK, mtime_ns=mtime)
    return classify([link], found, records, NOW, 0)[0].moment


@pytest.mark.parametrize(("mtime", "ctime"), [(5, 5), (5, 50), (500, 5)])
def test_a_link_that_came_with_its_directory_has_the_moment_of_the_rename(mtime, ctime):
    assert moment_of_link(mtime, ctime, {}) == RENAME


@pytest.mark.parametrize("stale", [{}, {b"new/d/link": NameEvent(20, 2, Naming.REMOVED)}])
def test_a_link_that_was_made_unwatched_after_the_rename_follows_all_before_its_ctime(stale):
    assert moment_of_link(50, 50, {b"new/d": NameEvent(30, 4, Naming.CREATED), **stale}) == Moment(NOW, 0, 50)
