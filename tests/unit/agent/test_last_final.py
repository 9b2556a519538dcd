"""The file that tells the next run which writes are provisional."""

from __future__ import annotations

import pytest

from l2sync.agent.runtime.last_final import LastFinalFile
from l2sync.agent.runtime.worker import Worker


@pytest.fixture
async def worker():
    made = Worker("sync")
    yield made
    await made.close()


async def test_the_next_run_reads_the_last_dot_though_no_thread_has_run(tmp_path, worker):
    await worker.close()
    file = LastFinalFile(tmp_path, "www")
    assert file.read() is None
    for dot in ((1 << 63, (1 << 63) - 1), (7, 0), None):
        file.record(dot, worker)
        assert LastFinalFile(tmp_path, "www").read() == dot


@pytest.mark.parametrize("damaged", [b"", b"\0" * 38, b"x" * 100])
async def test_a_damaged_file_names_no_dot_and_is_replaced(tmp_path, worker, damaged):
    (tmp_path / "www.final").write_bytes(damaged)
    file = LastFinalFile(tmp_path, "www")
    assert file.read() is None
    file.record((7, 9), worker)
    assert file.read() == (7, 9)


async def test_a_write_that_has_failed_is_repeated_by_the_sync(tmp_path, worker):
    file = LastFinalFile(tmp_path / "missing", "www")
    file.record((7, 9), worker)
    with pytest.raises(FileNotFoundError):
        file.sync()
    (tmp_path / "missing").mkdir()
    file.sync()
    assert file.read() == (7, 9)


async def test_a_discarded_file_names_no_dot(tmp_path, worker):
    file = LastFinalFile(tmp_path, "www")
    file.discard()
    file.record((7, 9), worker)
    file.discard()
    assert file.read() is None
