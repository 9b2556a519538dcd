"""Judges on made-up histories, for faults that no agent has shown."""

from collections import Counter
from types import SimpleNamespace

import pytest

from tests.search.disk import State
from tests.search.judges import Loss, Outcome
from tests.search.record import Record
from tests.search.scenario import Scenario

FILE = State("file", "x/20000", 0o644, 0, 0, 5)


@pytest.mark.parametrize(("left", "is_lost"), [(["old"], False), (["new"], False), ([], True)])
def test_a_rename_that_a_rollback_destroys_leaves_its_file(left, is_lost):
    record, faults = Record(2), []
    record.user_changed(0, 1, {"old": FILE}, set(), set())
    record.agent_changed(1, {"old": FILE})
    snapshot = record.disks[1].copy()
    record.user_changed(1, 2, {"new": FILE}, {"old", "new"}, set())
    record.disk_replaced(1, snapshot)
    for host in 0, 1:
        record.agent_changed(host, dict.fromkeys(left, FILE))
    counters = {name: Counter() for name in ("exempt", "excused", "judged")}
    Loss(SimpleNamespace(record=record, fail=lambda _, fault: faults.append(fault), **counters)).converged()
    assert bool(faults) == is_lost


@pytest.mark.parametrize(
    ("is_seen", "mode", "is_legal"), [(False, 0o640, True), (True, 0o640, False), (False, 0o604, False)]
)
def test_only_a_concurrent_chmod_narrows_a_touched_file(is_seen, mode, is_legal):
    record, faults = Record(2), []
    record.user_changed(0, 1, {"f": FILE}, set(), set())
    record.agent_changed(1, {"f": FILE})
    record.user_changed(0, 2, {"f": FILE._replace(mode=0o640)}, set(), set())
    if is_seen:
        record.agent_changed(1, record.disks[0].view)
    record.user_changed(1, 3, {"f": FILE._replace(mtime_ns=6)}, set(), set())
    record.agent_changed(0, {"f": FILE._replace(mode=mode, mtime_ns=6)})
    counters = {name: Counter() for name in ("exempt", "excused", "judged")}
    world = SimpleNamespace(record=record, hosts=[], scenario=Scenario(0), **counters)
    world.fail = lambda _, fault: faults.append(fault)
    Outcome(world).converged()
    assert bool(faults) != is_legal
