"""Whatever becomes of the scans, no report is dropped, no pointer overtakes, and everybody gets a reply."""

from __future__ import annotations

import random
from itertools import takewhile

import pytest

from l2sync.agent.scheduler.records import PENDING_PATH
from l2sync.agent.scheduler.scheduler import SCAN
from l2sync.base.time_units import MS, SECOND
from l2sync.base.transitions import observed
from l2sync.modtree import Kind
from l2sync.store import Touched
from l2sync.store.scan.scan_result import Delay

from .bench import Bench

FILES = [b"a", b"b", b"d/a", b"d/b"]
LINKS = [b"current", b"d/link"]


class Tree:
    def __init__(self):
        self.bench = Bench()
        self.bench.on_report = self.check_order
        self.before = {}
        """For each write of a link: the files as they were then."""
        self.excused = set()
        """Files that were open, changing or failing. Links don't wait for those."""
        self.open_requests = 0

    def check_order(self, seen):
        if seen.kind is Kind.LINK:
            self.assert_node_has({p: one for p, one in self.before[seen.mtime_ns].items() if p not in self.excused})

    def assert_node_has(self, wanted):
        node = self.bench.node
        assert [path for path, one in wanted.items() if path not in node or node[path].mtime_ns < one.mtime_ns] == []

    def write(self, path, heard):
        self.bench.write(path, heard=heard)

    def link(self, path, heard):
        files = {path: one for path, one in self.bench.disk.items() if one.kind is Kind.FILE}
        self.bench.link(path, heard)
        self.before[self.bench.disk[path].mtime_ns] = files

    def overflow(self):
        self.bench.unread[:] = [Touched(frozenset(), overflow=True)]

    def defer(self, path, delay):
        self.bench.delays.pop(path, None)
        if delay is not None:
            self.bench.delays[path] = delay
        if delay not in (None, Delay.HASHING):
            self.excused.add(path)

    def break_scans(self, path, bad):
        (self.bench.bad.add if bad else self.bench.bad.discard)(path)
        if bad:
            self.excused |= set(FILES)  # a scan of the whole tree may fail for it

    def pause_or_resume(self):
        bench = self.bench
        bench.paused = None if bench.paused else "its root is gone"
        if bench.paused is None:
            bench.scheduler.pending.report_all(bench.now)
        bench.act()

    def restart_the_tree(self):
        self.bench.scheduler.start_over(self.bench.now)
        self.bench.scheduler.pending.report_all(self.bench.now)

    def request(self, paths):
        self.open_requests += 1
        self.bench.scheduler.request(paths, self.replied)

    def replied(self, result):
        self.open_requests -= 1

    def flush(self):
        written = dict(self.bench.disk)

        def done(result):
            self.replied(result)
            if not isinstance(result, Exception):
                self.assert_node_has(written)

        self.bench.hear()
        self.open_requests += 1
        self.bench.scheduler.flush(done, self.bench.now)

    def wait(self, duration):
        self.bench.now += duration
        self.bench.act()

    def finish(self, more):
        if self.bench.running is not None:
            self.bench.finish(more)

    def check_status(self):
        if not self.bench.unread and self.bench.summary() is None:
            assert self.bench.node == self.bench.disk
        for path in b"", b"a", b"current":
            self.bench.explain(path)

    def heal(self):
        bench = self.bench
        bench.delays.clear()
        bench.bad.clear()
        if bench.paused:
            self.pause_or_resume()
        bench.hear()
        bench.run(70 * SECOND)
        assert (bench.summary(), bench.node, self.open_requests) == (None, bench.disk, 0)
        assert bench.scheduler.next_deadline(bench.now) is None


def run(seed):
    tree, rng = Tree(), random.Random(seed)
    pick = rng.choice
    usual = [
        lambda: tree.write(pick(FILES), pick([False, True])),
        lambda: tree.link(pick(LINKS), pick([False, True])),
        lambda: tree.wait(pick([0, 30 * MS, 60 * MS, 3 * SECOND])),
        lambda: tree.finish(rng.random() < 0.2),
        lambda: tree.finish(False),
    ]
    rare = [
        tree.overflow,
        tree.pause_or_resume,
        tree.restart_the_tree,
        tree.flush,
        lambda: tree.defer(pick(FILES), pick([None, *Delay])),
        lambda: tree.defer(pick(FILES), pick([None, Delay.HASHING])),
        lambda: tree.break_scans(pick(FILES), pick([False, True])),
        lambda: tree.request(pick([None, rng.sample([*FILES, *LINKS, b"d"], pick([0, 1, 2]))])),
    ]
    steps = 2 * usual + rng.sample(rare, rng.randrange(5))
    for _ in range(60):
        pick(steps)()
        tree.check_status()
    tree.heal()


@pytest.mark.parametrize("seed", [1366, 1715, 2276, 3352, 16775])
def test_results_that_are_dropped_or_deferred_keep_their_age(seed):
    run(seed)


@pytest.mark.parametrize("seed", [2480, 13827])
def test_a_late_link_is_not_replaced_by_an_earlier_version_that_is_late_too(seed):
    run(seed)


@pytest.mark.sampled
@pytest.mark.parametrize("first", range(0, 1000, 100))
def test_any_schedule(first):
    for seed in range(first, first + 100):
        run(seed)


@pytest.mark.slow
def test_each_row_of_the_schedulers_tables_occurs():
    tables = PENDING_PATH, SCAN
    missing = {(before, after) for one in tables for before, following in one.table.items() for after in following}
    with observed(lambda table, before, after: missing.discard((before, after))):
        for seed in takewhile(lambda _: missing, range(1000)):
            run(seed)
    assert not missing
