"""What is owed a scan: nothing that was reported is ever dropped, whatever becomes of the scans."""

from __future__ import annotations

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from l2sync.agent.runtime.pending_scans import PendingScans, Scan
from l2sync.modtree import TreePath
from l2sync.store import Debouncer

MS = 1_000_000
SECOND = 1000 * MS
PATHS = [TreePath(b"f%d" % number) for number in range(6)]


class Agent(RuleBasedStateMachine):
    """Users write, the kernel reports, scans begin and end in any way; the model knows what a scan could have seen."""

    def __init__(self) -> None:
        super().__init__()
        self.pending = PendingScans(Debouncer(50 * MS))
        self.now = SECOND
        self.written: dict[TreePath, int] = {}
        """When each path was last reported."""
        self.seen: dict[TreePath, int] = {}
        """When the last scan began that has told of it."""
        self.scans: list[Scan] = []

    @rule(paths=st.sets(st.sampled_from(PATHS), min_size=1), rest=st.sampled_from([0, 100 * MS]))
    def report(self, paths: set[TreePath], rest: int) -> None:
        self.pending.report(paths, self.now, rest)
        self.written.update(dict.fromkeys(paths, self.now))

    @rule()
    def lose_reports(self) -> None:
        self.pending.report_all(self.now)
        self.written.update(dict.fromkeys(PATHS, self.now))

    @rule(ns=st.sampled_from([1, 60 * MS, 3 * SECOND, 100 * SECOND]))
    def wait(self, ns: int) -> None:
        self.now += ns

    @rule()
    def begin_what_is_due(self) -> None:
        self.now += 1
        if self.pending.whole_due(self.now):
            self.scans.append(self.pending.begin(None, self.now))
        elif paths := self.pending.due(self.now):
            self.scans.append(self.pending.begin(paths, self.now))

    @rule(paths=st.sets(st.sampled_from(PATHS)))
    def begin_what_nobody_reported(self, paths: set[TreePath]) -> None:
        self.now += 1
        self.scans.append(self.pending.begin(paths or None, self.now))

    @precondition(lambda self: self.scans)
    @rule(unsettled=st.sets(st.sampled_from(PATHS)))
    def succeed(self, unsettled: set[TreePath]) -> None:
        scan = self.scans.pop(0)
        looked = set(PATHS) if scan.everything else set(scan.paths)
        for path in looked - unsettled:
            self.seen[path] = max(scan.began, self.seen.get(path, 0))
        self.pending.succeed(scan, unsettled & looked, self.now)

    @precondition(lambda self: self.scans)
    @rule(paused=st.booleans())
    def fail(self, paused: bool) -> None:
        scan = self.scans.pop(0)
        if paused:
            self.pending.break_off(scan, self.now)
        else:
            self.pending.fail(scan, "a bug", self.now)

    @invariant()
    def what_is_not_owed_was_seen(self) -> None:
        for path, at in self.written.items():
            assert self.seen.get(path, 0) > at or (self.pending.owes() and self.pending.owes(at))
        assert self.pending.owes() == (self.pending.reason(self.now) is not None)

    def teardown(self) -> None:
        """Once scans succeed, all that is owed is scanned, and within a minute or so."""
        while self.scans:
            self.succeed(set())
        end = self.now + 70 * SECOND
        while (deadline := self.pending.next_deadline()) is not None:
            self.now = max(self.now, deadline)
            assert self.now <= end
            self.begin_what_is_due()
            while self.scans:
                self.succeed(set())
            self.what_is_not_owed_was_seen()
        assert not self.pending.owes()


TestAgent = Agent.TestCase
TestAgent.settings = settings(max_examples=200, stateful_step_count=30, deadline=None)


def test_what_one_path_does_to_a_scan_holds_up_no_other() -> None:
    """Given a path at which each scan fails, when it was reported with others, then they are scanned within seconds."""
    pending, now, seen = PendingScans(Debouncer(50 * MS)), 0, set[TreePath]()
    others = {TreePath(b"g%d" % number) for number in range(100)}
    pending.report({PATHS[0], *others}, now)
    while not others <= seen:
        deadline = pending.next_deadline()
        assert deadline is not None and deadline < 2 * SECOND
        now = max(now, deadline)
        scan = pending.begin(pending.due(now), now)
        if PATHS[0] in scan.paths:
            pending.fail(scan, "int too big to convert", now)
        else:
            seen.update(scan.paths)
            pending.succeed(scan, (), now)
    reason = pending.reason(now)
    assert reason is not None and "f0: int too big to convert" in reason


def test_a_path_that_fails_is_tried_again_less_and_less_often_and_at_once_when_it_is_touched() -> None:
    pending, now, tries = PendingScans(Debouncer(50 * MS)), 0, list[int]()
    pending.report([PATHS[0]], now)
    while now < 600 * SECOND:
        deadline = pending.next_deadline()
        assert deadline is not None
        now = max(now, deadline)
        if paths := pending.due(now):
            tries.append(now // SECOND)
            pending.fail(pending.begin(paths, now), "a bug", now)
    assert tries[1] <= 3 and 50 <= tries[-1] - tries[-2] <= 61 and len(tries) < 16
    pending.report([PATHS[0]], now)
    assert pending.due(now + 60 * MS) == [PATHS[0]]


@pytest.mark.system
@pytest.mark.slow
def test_where_everything_fails_it_is_the_tree_and_not_each_path() -> None:
    pending, now, scans = PendingScans(Debouncer(50 * MS)), 0, 0
    pending.report((TreePath(b"%d" % number) for number in range(10_000)), now)
    while now < 60 * SECOND:
        deadline = pending.next_deadline()
        assert deadline is not None
        now = max(now, deadline)
        if pending.whole_due(now):
            pending.fail(pending.begin(None, now), "a bug", now)
            scans += 1
        elif paths := pending.due(now):
            pending.fail(pending.begin(paths, now), "a bug", now)
            scans += 1
    assert scans < 60


@pytest.mark.parametrize("settle", [0, 20 * MS, 500 * MS])
def test_a_path_is_due_after_the_configured_time(settle: int) -> None:
    pending = PendingScans(Debouncer(settle))
    pending.report(PATHS[:1], SECOND)
    assert pending.next_deadline() == SECOND + settle


def test_a_directory_is_listed_unless_all_reports_were_of_its_attributes() -> None:
    pending = PendingScans()
    before, only, after = paths = [TreePath(name) for name in (b"before", b"only", b"after")]
    pending.report([before], 0)
    pending.report(paths, 0, attributes_only=set(paths))
    pending.report([after], 0)
    scan = pending.begin(paths, 1)
    assert scan.attributes_only == {only}
    pending.report([only], 2, attributes_only={only})
    pending.succeed(scan, [only], 3)
    assert not pending.begin([only], 4).attributes_only, "it changed while it was scanned"


@pytest.mark.parametrize("in_background", [False, True])
def test_a_file_that_is_put_off_holds_up_pointers_for_a_while_or_until_it_is_hashed(in_background: bool):
    pending, file = PendingScans(), TreePath(b"file")
    pending.report([file], 1)
    for now in (2, SECOND, 10 * SECOND):
        assert pending.oldest_complete() == 1
        pending.succeed(pending.begin([file], now), {file}, now, hashing={file} if in_background else ())
    assert pending.oldest_complete() == (1 if in_background else None)


def test_a_file_that_changes_all_the_time_holds_up_no_pointer():
    pending, file = PendingScans(), TreePath(b"file")
    pending.report([file], 1)
    pending.succeed(pending.begin([file], 2), {file}, 3)
    for now in (4, 5):
        pending.report([file], now)
        assert pending.oldest_complete() == now


def test_a_path_whose_scan_fails_holds_up_no_pointer():
    pending, file = PendingScans(), TreePath(b"file")
    pending.report([file], 1)
    pending.fail(pending.begin([file], 2), "Input/output error", 3)
    assert pending.oldest_complete() is None


def test_busy_files_do_not_pass_an_old_report_on_to_each_other() -> None:
    pending, both = PendingScans(), PATHS[:2]
    for second in range(1, 10):
        pending.report(both, second * SECOND)
        pending.succeed(pending.begin(both, second * SECOND), [both[second % 2]], second * SECOND)
    assert pending.oldest() == 9 * SECOND
