"""What the kernel's reports of the agent's own commit cost, from the watcher to the end of their scan."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from l2sync.agent.scheduler.api import TreeView
from l2sync.agent.scheduler.scheduler import Scheduler
from l2sync.base.time_units import SECOND
from l2sync.store import Debouncer, TreeOptions, open_watcher
from l2sync.store.scan.scan_request import ScanRequest
from l2sync.store.tree_store import own_arrivals, run_scan
from tests.call_count import count_calls
from tests.rig.replica import Replica

FILES = 250
"""Fewer than `POINTER_STRIDE`, so that none passes for a pointer."""
VIEW = TreeView(lambda: None, lambda: False, lambda: False, lambda: False, lambda: (0, 0), bool)


@pytest.mark.slow
def test_own_files_take_few_calls_and_a_users_change_among_them_is_found(tmp_path: Path):
    a, b = (Replica(tmp_path, name, TreeOptions()) for name in "ab")
    b.scan()
    b.receive(a, a.scan())
    scheduler, found = Scheduler("tree", VIEW, Debouncer(), 3600 * SECOND), list[bytes]()

    def check() -> None:
        scheduler.touched(watcher.read(), 0)
        assert scheduler.pending.records.keys() == {b"", b"7"}
        (request,) = scheduler.advance(SECOND)
        assert isinstance(request, ScanRequest)
        report = run_scan(b.store, request)
        found.extend(seen.path for seen in report.observations)
        scheduler.scanned(report, SECOND, 0)

    with closing(a.store), closing(b.store), closing(open_watcher(b.root, b.store.ignored, "inotify")) as watcher:
        for number in range(FILES):
            (a.root / str(number)).write_text("ours")
        entries = a.scan()
        scheduler.own_writes.begin([entry.path for entry in entries], 0)
        own_arrivals(b.store).watcher = watcher
        b.receive(a, entries)
        (b.root / "7").write_text("the user's")
        assert count_calls(check) < 10 * FILES
    assert found == [b"7"]
