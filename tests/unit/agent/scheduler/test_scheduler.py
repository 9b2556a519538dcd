"""When paths are scanned, what waits for them, and how that is put into words."""

from __future__ import annotations

import pytest

from l2sync.agent.scheduler.records import PORTION
from l2sync.agent.scheduler.scheduler import BULK, BULK_INTERVAL, MAX_UNSENT, STALL
from l2sync.base.time_units import MS, SECOND
from l2sync.modtree import Kind
from l2sync.store import Naming, Touched
from l2sync.store.scan.scan_result import Delay

from .bench import Bench


@pytest.mark.parametrize("settle", [0, 20 * MS, 500 * MS])
def test_a_path_is_due_after_the_configured_time(settle):
    bench = Bench(settle)
    bench.scheduler.touched(Touched(frozenset([b"f"])), bench.now)
    assert bench.scheduler.next_deadline(bench.now) == bench.now + settle


def test_a_directory_is_listed_unless_all_reports_were_of_its_attributes():
    bench, paths = Bench(), frozenset([b"before", b"only", b"after"])
    for touched in (
        Touched(frozenset([b"before"])),
        Touched(paths, attributes_only=paths),
        Touched(frozenset([b"after"])),
    ):
        bench.scheduler.touched(touched, bench.now)
    bench.run()
    assert [(scan.paths, scan.attributes_only) for scan in bench.scans] == [(paths, {b"only"})]


def test_a_scan_gets_the_deferrals_of_the_scans_before():
    bench = Bench()
    bench.delays[b"f"] = Delay.CHANGING
    bench.write(b"f")
    bench.run(200 * MS)
    assert [list(scan.deferred) for scan in bench.scans[:2]] == [[], [b"f"]]


@pytest.mark.parametrize(("count", "scans"), [(BULK, range(2, 8)), (1, range(90, 110))])
def test_a_command_that_keeps_changing_many_paths_gets_few_scans(count, scans):
    bench = Bench()
    for step in range(100):
        for number in range(count):
            bench.write(b"%d-%d" % (step, number))
        bench.run(15 * MS)
    bench.run(BULK_INTERVAL + 100 * MS)
    assert len(bench.scans) in scans and bench.node == bench.disk


@pytest.mark.parametrize("flush", [False, True])
@pytest.mark.parametrize(("naming", "sizes"), [(None, [PORTION, PORTION, 1]), (Naming.RENAMED, [2 * PORTION + 1])])
def test_many_paths_are_scanned_in_portions_unless_names_have_changed(flush, naming, sizes):
    bench, replies = Bench(), []
    paths = frozenset(b"%d" % number for number in range(2 * PORTION + 1))
    bench.scheduler.touched(Touched(paths, named=dict.fromkeys(paths, naming) if naming else {}), bench.now)
    if flush:
        bench.scheduler.flush(replies.append, bench.now)
    bench.run(60 * MS)
    assert [len(scan.paths) for scan in bench.scans] == sizes and len(replies) == flush


def test_the_next_portion_waits_until_the_node_has_taken_the_last():
    bench = Bench()
    bench.scheduler.touched(Touched(frozenset(b"%d" % number for number in range(PORTION + 1))), bench.now)
    bench.backlog = True
    bench.run()
    assert len(bench.scans) == 1
    bench.backlog = False
    bench.run()
    assert len(bench.scans) == 2


def test_the_first_and_the_last_name_of_renames_in_a_row_are_scanned_together():
    bench = Bench()
    for old, new in (b"a", b"b"), (b"b", b"c"), (b"c", b"d"):
        named = {new: Naming.RENAMED, old: Naming.REMOVED}
        bench.scheduler.touched(Touched(frozenset(named), named=named), bench.now)
        bench.run(30 * MS)
    bench.run()
    assert [scan.paths >= {b"a", b"d"} for scan in bench.scans if not scan.paths.isdisjoint({b"a", b"d"})] == [True]


def test_the_events_of_own_commits_wait_longer():
    bench = Bench(0)
    placing = bench.scheduler.own_writes.begin([b"d/ours"], bench.now)
    placing.end(bench.now, succeeded=True)
    for path in b"d/ours", b"d", b"theirs":
        bench.write(path)
    bench.run(21 * MS)
    bench.write(b"d/ours")
    bench.run()
    assert [scan.paths for scan in bench.scans] == [{b"theirs"}, {b"d/ours"}, {b"d"}]


# --- failures -------------------------------------------------------------------------------------


@pytest.mark.parametrize("flush", [False, True])
def test_a_path_at_which_scans_fail_holds_up_no_other(flush):
    bench, replies = Bench(), []
    bench.bad.add(b"bad")
    for path in (b"bad", *(b"%d" % number for number in range(100))):
        bench.write(path)
    bench.link(b"current")
    if flush:
        bench.scheduler.flush(replies.append, bench.now)
    bench.run(2 * SECOND)
    assert bench.disk.keys() - bench.node.keys() == {b"bad"} and not replies
    assert bench.summary() == "1 change is still to be scanned, such as bad: int too big to convert"
    assert "after an error: int too big" in bench.explain(b"bad")


def test_a_path_that_fails_is_tried_less_and_less_often_and_at_once_when_it_is_touched():
    bench = Bench()
    bench.bad.add(b"bad")
    bench.write(b"bad")
    bench.run(3 * SECOND)
    assert len(bench.scans) == 2
    bench.run(600 * SECOND)
    assert 12 <= len(bench.scans) <= 16
    bench.bad.clear()
    bench.write(b"bad")
    bench.run(70 * MS)
    assert bench.summary() is None


def test_where_everything_fails_it_is_the_tree_and_not_each_path():
    bench = Bench()
    for number in range(500):
        bench.write(b"%d" % number)
    bench.bad.update(bench.disk)
    bench.run(60 * SECOND)
    assert len(bench.scans) < 60 and bench.summary().startswith("a scan failed, and is repeated in")


def test_a_scan_that_fails_after_its_first_part_is_replaced_by_one_of_the_whole_tree():
    bench = in_parts()
    bench.bad.add(b"new")
    bench.finish()
    bench.bad.clear()
    bench.run(3 * SECOND)
    assert bench.scans[-1].paths is None and bench.summary() is None


# --- order ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("reported", [b"release/image", b"release"], ids=["by name", "by its directory"])
def test_a_rename_waits_for_a_file_that_is_being_hashed_and_names_it(reported):
    bench = Bench()
    bench.delays[b"release/image"] = Delay.HASHING
    bench.write(b"release/image", heard=False)
    bench.unread[:] = [Touched(frozenset([reported]))]
    bench.hear()
    bench.write(b"manifest", naming=Naming.RENAMED)
    bench.run(20 * SECOND)
    bench.write(b"release/image")  # a chmod
    bench.run(20 * SECOND)
    awaited = "release/image, which changed before and is being hashed"
    assert bench.summary() == (
        f"1 change is still to be scanned, such as release/image: it is being hashed; manifest waits for {awaited}"
    )
    assert [bench.explain(path) for path in (b"release/image", b"release", b"manifest", b"other")] == [
        "being hashed",
        "incomplete; being hashed: release/image",
        f"waiting for {awaited}",
        None,
    ]
    bench.delays.clear()
    bench.scheduler.hashed()
    bench.run(5 * MS)
    assert bench.order() == [b"release/image", b"manifest"] and bench.summary() is None


def test_a_deferred_file_without_new_reports_holds_up_pointers_for_a_while():
    bench = Bench()
    bench.delays[b"f"] = Delay.CHANGING
    bench.write(b"f")
    bench.link(b"current")
    bench.run(2 * SECOND)
    assert not bench.node
    bench.run(2 * SECOND)
    assert bench.order() == [b"current"]


@pytest.mark.parametrize("delay", [Delay.CHANGING, Delay.PACED, Delay.HASHING, Delay.OPEN])
def test_a_file_that_is_written_all_the_time_holds_up_no_pointer(delay):
    bench = Bench()
    bench.delays[b"f"] = delay
    bench.write(b"f", still_open=True)
    bench.link(b"current")
    for _ in range(4):
        bench.run(70 * MS)
        bench.write(b"f", still_open=True)
    assert bench.order() == [b"current"]


def test_busy_files_do_not_pass_an_old_report_on_to_each_other():
    bench = Bench()
    for number in range(10):
        bench.delays = {b"ab"[number % 2 :][:1]: Delay.CHANGING}
        began = bench.now
        bench.write(b"a")
        bench.write(b"b")
        bench.run(70 * MS)
    assert bench.scheduler.pending.oldest() > began


# --- who waits ------------------------------------------------------------------------------------


def test_a_barrier_waits_for_earlier_reports_but_not_for_later_ones_or_open_files():
    bench, replies = Bench(), []
    bench.delays[b"upload"] = Delay.OPEN
    bench.write(b"upload")
    bench.write(b"early")
    bench.scheduler.await_complete(replies.append, bench.now)
    bench.run(40 * MS)
    bench.write(b"late")
    assert not replies
    bench.run(30 * MS)
    assert replies == [0] and bench.order() == [b"early"]


def test_without_events_a_barrier_waits_for_a_scan_of_the_whole_tree():
    bench, replies = Bench(), []
    bench.blind = True
    bench.write(b"unheard", heard=False)
    bench.unread.clear()
    bench.scheduler.await_complete(lambda _: replies.append(bench.order()), bench.now)
    bench.run()
    assert replies == [[b"unheard"]]


def test_a_flush_takes_the_result_of_the_scan_that_is_under_way():
    bench, replies = in_parts(), []
    bench.scheduler.flush(replies.append, bench.now)
    bench.finish(more=True)
    assert not replies
    bench.run()
    assert replies == [0] and [scan.continues for scan in bench.scans] == [False, True, True]


def test_requests_that_wait_share_a_scan():
    bench, replies = in_parts(), []
    for paths in None, [b"a"], None, [b"b"]:
        bench.scheduler.request(paths, replies.append)
    bench.run()
    assert [scan.paths for scan in bench.scans[2:]] == [None, {b"a", b"b"}] and len(replies) == 4


def test_a_paused_tree_ends_a_flush_with_its_reason():
    bench, replies = Bench(), []
    bench.delays[b"upload"] = Delay.OPEN
    bench.write(b"upload")
    bench.scheduler.flush(replies.append, bench.now)
    bench.run()
    bench.paused = "its root is gone"
    bench.act()
    assert list(map(str, replies)) == ["t is paused: its root is gone"]


# --- pace -----------------------------------------------------------------------------------------


def in_parts(sending=(0, 0)):
    """A scan whose first part the node has."""
    bench = Bench(0)
    bench.sending = sending
    bench.write(b"new")
    bench.act()
    bench.finish(more=True)
    return bench


def test_the_next_part_waits_while_much_is_unsent():
    bench = in_parts((MAX_UNSENT + 1, 1))
    bench.scheduler.flush(print, bench.now)
    for batch in range(2, 10):
        bench.run(STALL // 2)
        bench.sending = MAX_UNSENT + 1, batch
    assert len(bench.scans) == 1
    bench.sending = MAX_UNSENT, 10
    bench.run(20 * MS)
    assert len(bench.scans) == 2


def test_a_stalled_receiver_delays_a_scan_once():
    bench = in_parts((MAX_UNSENT + 1, 1))
    bench.now += STALL
    bench.act()
    for _ in range(5):
        bench.finish(more=True)
    assert len(bench.scans) == 7


def test_a_scan_does_not_wait_for_sending_while_another_change_waits_for_it():
    bench = in_parts((MAX_UNSENT + 1, 1))
    bench.write(b"certificate")
    bench.run(20 * MS)
    assert b"certificate" in bench.node


# --- busy trees -----------------------------------------------------------------------------------


def test_a_flush_ends_while_a_path_is_renamed_onto_during_every_scan():
    bench, replies = Bench(), []
    bench.write(b"f", naming=Naming.RENAMED)
    bench.scheduler.flush(replies.append, bench.now)
    for _ in range(20):
        bench.now += 60 * MS
        bench.act()
        bench.write(b"f", naming=Naming.RENAMED)
        bench.finish()
    assert replies == [0] and b"f" in bench.node


def test_the_periodic_scan_gets_its_turn_between_other_scans():
    bench = Bench(0)
    bench.scheduler.request(None)
    bench.run()
    bench.now += bench.scheduler.interval
    bench.write(b"log")
    for _ in range(5):
        bench.act()
        bench.scheduler.idle(bench.now)
        bench.write(b"log")
        bench.finish()
    assert [scan.paths for scan in bench.scans].count(None) == 2


@pytest.mark.parametrize("wanted_by", [None, "the watcher", "another request"])
def test_a_request_for_a_directory_s_attributes_lists_it_only_for_somebody_else(wanted_by):
    bench = Bench()
    bench.scheduler.request([b"d"], unlisted={b"d"})
    if wanted_by == "the watcher":
        bench.write(b"d")
    elif wanted_by:
        bench.scheduler.request([b"d"])
    bench.act()
    assert bench.running.paths == {b"d"} and (b"d" in bench.running.attributes_only) == (wanted_by is None)


def test_a_directory_whose_result_a_commit_has_outdated_is_not_listed_again():
    bench = Bench()
    bench.delays[b"f"] = Delay.HASHING
    bench.write(b"f")
    bench.write(b"d", Kind.DIR, Naming.RENAMED)
    bench.run(100 * MS)
    assert b"d" in bench.scheduler.held.changes
    bench.scans.clear()
    bench.scheduler.committed({b"d"})
    bench.run(SECOND)
    assert [b"d" in scan.attributes_only for scan in bench.scans if b"d" in scan.paths] == [True]


def bench_with_a_log():
    bench = Bench()
    bench.logs[b"log"] = 1 << 63
    bench.write(b"log")
    bench.run(200 * MS)
    return bench


def write_unreported(bench, path):
    bench.write(path, heard=False)
    bench.unread.clear()


def test_a_log_is_polled_until_once_after_its_close():
    bench = bench_with_a_log()
    bench.run(3 * SECOND)
    assert len(bench.scans) == 4
    bench.logs.clear()
    bench.write(b"other")
    bench.run(200 * MS)
    write_unreported(bench, b"log")
    bench.run(2 * SECOND)
    assert bench.node == bench.disk and bench.scheduler.next_deadline(bench.now) is None


def test_a_poll_is_no_pending_change():
    bench = bench_with_a_log()
    idle = bench.summary()
    bench.now += SECOND
    bench.act()
    assert bench.running.paths == {b"log"} and bench.summary() == idle


def test_a_flush_finds_the_unreported_write_to_a_log():
    bench, found = bench_with_a_log(), []
    write_unreported(bench, b"log")
    bench.scheduler.flush(lambda _: found.append(bench.node == bench.disk), bench.now)
    bench.run(10 * MS)
    assert found == [True]


def test_polls_go_on_after_one_has_failed():
    bench = bench_with_a_log()
    bench.bad.add(b"log")
    bench.run(SECOND)
    bench.bad.clear()
    write_unreported(bench, b"log")
    bench.run(SECOND)
    assert bench.node == bench.disk


def test_a_flush_during_a_poll_scans_the_logs_again():
    bench, scans = bench_with_a_log(), []
    bench.now += SECOND
    bench.act()
    bench.scheduler.flush(lambda _: scans.append(len(bench.scans)), bench.now)
    bench.run(10 * MS)
    assert scans == [3]


def test_a_held_deletion_is_dropped_if_its_new_name_fails_after_a_long_read():
    bench = Bench()
    bench.delays[b"new"] = Delay.HASHING
    bench.write(b"new", naming=Naming.RENAMED)
    bench.write(b"old", Kind.TOMBSTONE, Naming.REMOVED)
    bench.run()
    assert b"old" in bench.scheduler.held.changes
    del bench.delays[b"new"], bench.disk[b"new"]
    bench.retracted = frozenset([b"old"])
    bench.run(3 * SECOND)
    assert bench.order() == [] and bench.summary() is None


def test_changes_are_not_scanned_while_the_index_lags():
    bench = Bench()
    bench.lags = True
    bench.write(b"f")
    bench.run(SECOND)
    assert not bench.scans
    bench.lags = False
    bench.run(SECOND)
    assert list(bench.node) == [b"f"]


@pytest.mark.parametrize("is_gone", [False, True])
def test_the_node_is_told_which_results_are_yet_to_come(is_gone):
    bench = Bench()
    bench.delays[b"large"] = Delay.HASHING
    bench.delays[b"log"] = Delay.OPEN
    bench.write(b"log", still_open=True)
    bench.write(b"large")
    bench.link(b"link")
    bench.run()
    bench.write(b"small")
    bench.run()
    assert bench.order() == [b"small"] and bench.events[-1].deferred == {b"large", b"link"}
    bench.delays.clear()
    if is_gone:
        del bench.disk[b"large"]
    bench.run(10 * SECOND)
    assert b"link" in bench.node and not bench.events[-1].deferred


def test_a_held_link_does_not_starve_while_commits_ask_for_scans():
    bench = Bench()
    bench.write(b"page")
    bench.link(b"current")
    for _ in range(5):
        bench.scheduler.request([b"current"])
        bench.act() if bench.running is None else bench.finish()
    assert bench.order() == [b"page", b"current"]
