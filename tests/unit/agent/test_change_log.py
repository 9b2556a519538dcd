"""The log of changes: bounded, in batches, over restarts, and no hindrance."""

from __future__ import annotations

import tracemalloc
from pathlib import Path

import pytest

from l2sync.agent.control import change_log
from l2sync.agent.control.change_log import ChangeLog
from l2sync.modtree import Entry, Kind, TreePath


class Clock:
    now = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now


def added(*names: str) -> list[tuple[Entry, Entry | None]]:
    return [(Entry(path=TreePath(name.encode()), kind=Kind.FILE, author="web2"), None) for name in names]


def names(kept: ChangeLog, tree: str | None = None, since: float = 0, after: int | None = None) -> list[str]:
    return [one.path.decode() for one in kept.read(tree, since, after).changes]


def test_changes_are_there_at_once_and_after_a_restart(tmp_path: Path) -> None:
    clock = Clock()
    kept = ChangeLog(tmp_path, clock)
    kept.note("www", added("a"), here=False)
    clock.now += 60
    kept.note("etc", added("b"), here=True)
    for one in (kept, ChangeLog(tmp_path, clock)):
        assert names(one) == ["a", "b"]
        assert names(one, "etc") == names(one, since=clock.now - 1) == ["b"]
        told = one.read("www", 0, None).changes[0]
        assert (told.author, told.what, told.here, told.at_ms) == ("web2", "added", False, 1_800_000_000_000)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_large_commit_keeps_its_place_and_its_time(tmp_path, restarts):
    kept, many = ChangeLog(tmp_path, clock := Clock()), [f"{number:04}" for number in range(6000)]
    kept.note("www", added(*many), here=False)
    assert kept.due
    clock.now += 60
    kept.note("www", added("later"), here=True)
    if restarts:
        kept.write()
        kept = ChangeLog(tmp_path, clock)
    assert names(kept) == [*many, "later"]
    assert names(kept, since=clock.now - 1) == ["later"]


def test_a_path_selects_what_is_at_or_below_it(tmp_path: Path) -> None:
    kept = ChangeLog(tmp_path, Clock())
    kept.note("www", added("css", "css/a", "css2", "img/css"), here=True)
    kept.note("etc", added("css/b"), here=True)
    assert [one.path for one in kept.read("www", 0, None, TreePath(b"css")).changes] == [b"css", b"css/a"]


def test_who_follows_gets_each_change_once_also_over_a_restart(tmp_path: Path) -> None:
    clock = Clock()
    kept = ChangeLog(tmp_path, clock)
    kept.note("www", added("a"), here=True)
    last = kept.read(None, 0, None).last
    assert names(kept, after=last) == []
    kept.note("www", added("b", "c"), here=True)
    assert names(kept, after=last) == ["b", "c"]
    kept.write()
    clock.now += 5
    again = ChangeLog(tmp_path, clock)
    again.note("www", added("d"), here=True)
    told = again.read(None, 0, last)
    assert [one.path for one in told.changes] == [b"b", b"c", b"d"]
    assert names(again, after=told.last) == []


def test_it_stays_within_its_bounds_however_long_paths_are(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Given bounds of which two paths take nearly one
    deep, most = "d" * 4000, 10_000
    monkeypatch.setattr(change_log, "MOST_BYTES", most)
    monkeypatch.setattr(change_log, "PIECE", 100)
    monkeypatch.setattr(change_log, "MAX_BUFFERED", 50_000)
    monkeypatch.setattr(change_log, "MOST_RECENT", 10_000)
    kept = ChangeLog(tmp_path, Clock())
    first = kept.read(None, 0, None).last
    # When many are noted at once
    for batch in range(20):
        kept.note("www", added(*(f"{batch}-{number}/{deep}" for number in range(100))), here=True)
        assert kept.waiting.bytes + kept.recent.bytes < 70_000
        kept.write()
        assert all(file.stat().st_size <= most for file in tmp_path.iterdir())
    # Then the last that were taken are there, and told within a bound as well
    assert names(kept)[-1] == f"19-11/{deep}" and len(names(kept)) > 1
    assert names(kept, after=first)[-1] == f"19-11/{deep}"
    monkeypatch.setattr(change_log, "MOST_TOLD_BYTES", 5_000)
    assert names(kept) == names(kept, after=first) == [f"19-11/{deep}"]


def test_a_file_is_read_a_line_at_a_time(tmp_path: Path) -> None:
    kept = ChangeLog(tmp_path, Clock())
    kept.note("www", added(*(f"{number}" for number in range(20_000))), here=True)
    kept.write()
    size = sum(file.stat().st_size for file in tmp_path.iterdir())
    tracemalloc.start()
    assert len(kept.read("etc", 0, None).changes) == 0
    assert tracemalloc.get_traced_memory()[1] < size / 10
    tracemalloc.stop()


def test_a_directory_that_cannot_be_written_to_hinders_nothing(tmp_path: Path) -> None:
    kept = ChangeLog(tmp_path / "nowhere", Clock())
    kept.note("www", added("a"), here=True)
    kept.write()
    assert names(kept) == [] and not kept.due


def test_half_a_line_is_passed_over(tmp_path: Path) -> None:
    kept = ChangeLog(tmp_path, Clock())
    kept.note("www", added("a"), here=True)
    kept.write()
    with open(tmp_path / change_log.FILE_NAME, "ab") as file:
        file.write(b'{"number":1,"at')
    assert names(kept) == ["a"]


def test_a_reply_counts_the_changes_that_do_not_fit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_log, "MAX_IN_REPLY", 2)
    kept = ChangeLog(tmp_path, Clock())
    kept.note("www", added(*"abcde"), here=True)
    assert (names(kept), kept.read(None, 0, None).omitted) == (["d", "e"], 3)
    assert kept.read("etc", 0, None).omitted == 0


def test_busy_files_push_nothing_out_of_a_folded_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_log, "MAX_IN_REPLY", 4)
    kept = ChangeLog(tmp_path, Clock())
    kept.note("www", added("oldest", "calm"), here=False)
    kept.note("etc", added("a"), here=False)
    kept.note("www", added(*"ab" * 50, "a"), here=False)
    log = kept.read(None, 0, None, fold=True)
    rows = [(one.tree, one.path, count) for one, count in zip(log.changes, log.counts, strict=True)]
    assert rows == [("www", b"calm", 1), ("etc", b"a", 1), ("www", b"b", 50), ("www", b"a", 51)]
    assert (log.omitted, log.last) == (1, log.changes[-1].number)
