"""Other threads write and sync staged files, and no file gets its name before it is durable."""

import errno
import os
import threading
from concurrent.futures import wait

import pytest

from l2sync.store import Paused
from l2sync.store.staging import io_threads, pending_io
from l2sync.store.staging.io_threads import ThreadPool
from l2sync.store.tree_store import stage_in_background
from tests.rig.replica import chunk_table, differences

FILES = 40
TIMEOUT_S = 30


class Gate:
    """Holds up the calls of a function of `pending_io` until it is opened."""

    def __init__(self, monkeypatch, name):
        self.reached, self.opened = threading.Event(), threading.Event()
        call = getattr(pending_io, name)

        def held(*arguments):
            self.reached.set()
            assert self.opened.wait(TIMEOUT_S)
            return call(*arguments)

        monkeypatch.setattr(pending_io, name, held)

    def open_soon(self):
        threading.Timer(0.05, self.opened.set).start()


@pytest.fixture
def hosts(pair):
    a, b = pair
    b.mirror(a)
    b.meanwhile = []
    b.pending = stage_in_background(b.store, lambda _: b.meanwhile and b.meanwhile.pop()())
    return a, b


def many(a, prefix="f"):
    for number in range(FILES):
        (a.root / f"{prefix}{number}").write_text(f"content {number}")
    return [entry for entry in a.scan() if entry.path]


def are_equal(a, b):
    """But for the time of the root, which `many` leaves out."""
    return set(differences(a, b)) <= {".d..t...... ./"}


def stage(a, b, entries):
    key, entries = b.prepare(entries)
    table, places = chunk_table(entries)
    b.store.store(key, a.store.read_chunks([(n, *places[n], table[n].length, table[n].hash) for n in b.missing]))
    return key, entries


@pytest.mark.parametrize("call", ["write_files", "sync_file_system"])
def test_another_batch_is_committed_meanwhile(hosts, monkeypatch, call):
    a, b = hosts
    gate = Gate(monkeypatch, call)
    key, entries = stage(a, b, many(a))
    assert gate.reached.wait(TIMEOUT_S)
    monkeypatch.undo()  # the small file is written by the same function
    (a.root / "small").write_text("small")
    assert not b.mirror(a).failed
    assert (b.root / "small").exists() and b.pending(key)
    gate.opened.set()
    assert not wait(b.pending(key), TIMEOUT_S).not_done
    assert len(b.commit(key, entries).applied) == FILES
    assert are_equal(a, b)


def test_a_batch_is_staged_from_the_files_of_a_commit_that_waits_for_its_sync(hosts):
    a, b = hosts
    for number in range(FILES):
        (a.root / f"d{number}").mkdir()
    key, entries = stage(a, b, many(a))
    copies, staged = many(a, "copy"), []
    b.meanwhile.append(lambda: staged.append((b.prepare(copies), b.missing, b.store.index.row(b"f0"))))
    with b.store.checked_once():
        assert not b.commit(key, entries).failed
    [(batch, missing, row)] = staged
    assert (missing, row) == ([], None)
    assert len(b.commit(*batch).applied) == FILES and are_equal(a, b)


def test_a_file_s_former_content_is_staged_while_its_commit_waits_for_its_sync(hosts):
    a, b = hosts
    (a.root / "f").write_text("one")
    b.mirror(a)
    for number in range(FILES):
        (a.root / f"d{number}").mkdir()
    (a.root / "f").write_text("other")
    first, staged = b.stage(a, a.scan()), []
    (a.root / "f").write_text("one")
    b.meanwhile.append(lambda: staged.append(b.stage(a, a.scan())))
    with b.store.checked_once():
        b.commit(*first)
    assert not b.commit(*staged[0]).changed and (b.root / "f").read_text() == "one"


def test_no_file_gets_its_name_before_the_sync_has_ended(hosts, monkeypatch):
    a, b = hosts
    gate, seen = Gate(monkeypatch, "sync_file_system"), []
    key, entries = stage(a, b, many(a))
    threading.Timer(0.1, lambda: (seen.extend(b.root.glob("f*")), gate.opened.set())).start()
    assert len(b.commit(key, entries).applied) == FILES
    assert gate.opened.is_set() and not seen


def test_the_sync_follows_the_writes(hosts, monkeypatch):
    a, b = hosts
    writes, syncs = Gate(monkeypatch, "write_files"), Gate(monkeypatch, "sync_file_system")
    syncs.opened.set()
    stage(a, b, many(a))
    assert not syncs.reached.wait(0.1)
    writes.opened.set()
    assert syncs.reached.wait(TIMEOUT_S)


def test_a_failed_sync_fails_the_commit(hosts, monkeypatch):
    """A second sync would succeed: the kernel reports a failed writeback once."""
    a, b = hosts
    errors = [OSError(errno.EIO, os.strerror(errno.EIO))]

    def fails_once(fd):
        if errors:
            raise errors.pop()

    monkeypatch.setattr(pending_io, "sync_file_system", fails_once)
    key, entries = stage(a, b, many(a))
    with pytest.raises(Paused):
        b.commit(key, entries)
    assert not list(b.root.glob("f*"))


def test_a_file_whose_write_has_failed_is_written_again(hosts, monkeypatch):
    a, b = hosts
    write = pending_io.write_files
    monkeypatch.setattr(pending_io, "write_files", lambda area, files: [None, *write(area, files[1:])])
    gate = Gate(monkeypatch, "write_files")
    key, entries = stage(a, b, many(a))
    gate.open_soon()
    assert len(b.commit(key, entries).applied) == FILES
    assert all((b.root / f"f{number}").read_text() == f"content {number}" for number in range(FILES))


def test_queued_content_is_not_fetched_again(hosts, monkeypatch):
    a, b = hosts
    gate = Gate(monkeypatch, "write_files")
    stage(a, b, many(a))
    copies = many(a, "copy")
    gate.open_soon()
    b.prepare(copies)
    assert not b.missing


def test_queued_content_stays_reserved(hosts, monkeypatch):
    a, b = hosts
    gate = Gate(monkeypatch, "write_files")
    key, _ = stage(a, b, many(a))
    batch, device = b.store._batches._staged[key], b.root.stat().st_dev  # noqa: SLF001
    assert batch.unwritten(device)[1] == FILES
    gate.opened.set()
    wait(b.pending(key), TIMEOUT_S)
    assert batch.unwritten(device) == (0, 0)


def test_a_discarded_batch_closes_its_directory_after_its_writes(hosts, monkeypatch):
    a, b = hosts
    gate = Gate(monkeypatch, "write_files")
    key, _ = stage(a, b, many(a))
    pending = b.pending(key)
    gate.open_soon()
    b.store.discard(key)
    assert pending and all(one.done() and not one.exception() for one in pending)


def test_a_pool_runs_as_many_jobs_at_a_time_as_it_may():
    pool, both = ThreadPool("test", 2), threading.Barrier(2)
    futures = [pool.submit(lambda: (both.wait(TIMEOUT_S), threading.get_ident())[1]) for _ in range(6)]
    assert threading.get_ident() not in {one.result(TIMEOUT_S) for one in futures}


def test_a_pool_holds_up_whoever_queues_too_much():
    pool, opened = ThreadPool("test", 1), threading.Event()
    first = pool.submit(lambda: opened.wait(TIMEOUT_S), io_threads.MAX_QUEUED_BYTES + 1)
    threading.Timer(0.05, opened.set).start()
    pool.submit(lambda: None)
    assert first.done()


def test_without_a_thread_the_caller_does_the_job(monkeypatch):
    def refuse(self):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    pool = ThreadPool("test", 1)
    assert [pool.submit(threading.get_ident).result(0) for _ in range(2)] == [threading.get_ident()] * 2
