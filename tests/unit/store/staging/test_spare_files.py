"""The replaced copy of a large busy file becomes its next version, unless somebody could tell."""

from __future__ import annotations

import mmap
import os
from pathlib import Path
from random import Random

import pytest

from l2sync.modtree import TreePath
from l2sync.store.staging import deferred_free, prepare, spare_files
from l2sync.store.tree_store import stage_in_background
from tests.rig.replica import Replica, chunk_table

CHUNK = 128 << 10
SIZE = 6 * CHUNK
Pair = tuple[Replica, Replica]


@pytest.fixture
def busy(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> Pair:
    """The second host has got the first version of ``d/image``, which counts as large."""
    monkeypatch.setattr(spare_files, "MIN_SIZE", CHUNK)
    monkeypatch.setattr(deferred_free, "LARGE", CHUNK)
    monkeypatch.setattr(prepare, "STEP", 2 * CHUNK)
    a, b = pair
    (a.root / "d").mkdir(0o755)
    image(a).write_bytes(os.urandom(SIZE))
    b.mirror(a)
    return pair


def image(host: Replica) -> Path:
    return host.root / "d/image"


def spares(host: Replica) -> list[Path]:
    return list((host.root / ".l2sync/staging").glob("spare.*"))


def write(a: Replica, offset: int, data: bytes) -> None:
    with image(a).open("r+b") as file:
        os.pwrite(file.fileno(), data, offset)


def next_version(a: Replica, b: Replica) -> None:
    write(a, 0, os.urandom(16))
    assert not b.receive(a, a.scan()).failed
    assert image(b).read_bytes() == image(a).read_bytes()


def test_only_the_chunks_that_two_versions_have_changed_are_written(
    busy: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = busy
    first = image(b).stat().st_ino
    write(a, 3 * CHUNK, b"changed")
    b.receive(a, a.scan())
    write(a, 0, b"changed")
    entries, written, real = a.scan(), list[int](), os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda *given: written.append(real(*given)) or written[-1])
    b.receive(a, entries)
    assert image(b).read_bytes() == image(a).read_bytes()
    assert image(b).stat().st_ino == first
    assert CHUNK < sum(written) < 3 * CHUNK
    assert b.scan() == []


def test_every_version_is_exact_with_zeros_repeated_chunks_and_other_sizes(busy: Pair) -> None:
    a, b = busy
    rng = Random(0)
    for _ in range(25):
        data = rng.choice((bytes(CHUNK), bytes(8192), b"x" * 2 * CHUNK, rng.randbytes(5000)))
        write(a, rng.randrange(6) * CHUNK, data)
        if rng.random() < 0.3:
            os.truncate(image(a), rng.randrange(3 * CHUNK, 9 * CHUNK))
        next_version(a, b)
        assert len(spares(b)) == 1


@pytest.mark.parametrize("how", ["open", "mapped", "linked"])
def test_a_reader_of_an_old_version_sees_no_change(busy: Pair, how: str, tmp_path: Path) -> None:
    a, b = busy
    old = image(b).read_bytes()
    with image(b).open("rb") as file:
        mapped = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) if how == "mapped" else None
        next_version(a, b)
        if how == "linked":
            os.link(spares(b)[0], tmp_path / "other")
        if how != "open":
            file.close()
        next_version(a, b)
        seen = file.read() if how == "open" else mapped[:] if mapped else (tmp_path / "other").read_bytes()
    assert seen == old


@pytest.mark.parametrize("closed", ["d", "d/image"])
def test_no_inode_is_recycled_that_more_users_could_reach(busy: Pair, closed: str) -> None:
    a, b = busy
    held = [os.open(image(b), os.O_PATH)]
    next_version(a, b)
    held.append(os.open(image(b), os.O_PATH))
    (a.root / closed).chmod(0o700)
    for _ in range(4):
        next_version(a, b)
        assert image(b).stat().st_ino not in {os.fstat(fd).st_ino for fd in held}
    for fd in held:
        os.close(fd)


def test_a_spare_that_was_written_to_is_mended(busy: Pair) -> None:
    a, b = busy
    next_version(a, b)
    with spares(b)[0].open("r+b") as file:
        os.pwrite(file.fileno(), b"damage", 4 * CHUNK)
    next_version(a, b)


def test_spares_go_when_the_file_rests_and_after_a_crash(busy: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = busy
    next_version(a, b)
    (spare,) = spares(b)
    monkeypatch.setattr(spare_files, "IDLE_NS", 0)
    b.store.health()
    assert spares(b) == []
    spare.write_bytes(b"left by a killed agent")
    b.reopen()
    assert spares(b) == []


def test_a_small_batch_is_committed_between_the_steps_of_a_large_one(busy: Pair) -> None:
    a, b = busy
    write(a, 0, b"changed")
    large = a.scan()
    step = b.store.prepare_in_steps((9, 1), large, chunk_table(large)[0])
    assert step() is None
    (a.root / "small").write_bytes(b"hello")
    assert b.receive(a, a.scan()).applied
    while (result := step()) is None:
        pass
    assert result.missing == [0]


def test_what_has_come_of_a_withdrawn_entry_is_not_sent_again(pair: Pair) -> None:
    a, b = pair
    (a.root / "large").write_bytes(os.urandom(SIZE))
    (a.root / "small").write_bytes(b"hello")
    key, entries = b.prepare(a.scan())
    with (a.root / "large").open("r+b") as file:
        file.write(b"changed")
    b.deliver(a, key, entries)
    assert not b.commit(key, [entry for entry in entries if entry.path != TreePath(b"large")]).failed
    b.prepare(a.scan())
    assert b.missing == [0]


def test_a_pause_frees_the_spares(busy: Pair) -> None:
    a, b = busy
    next_version(a, b)
    assert spares(b)
    b.store.pause(0)
    assert not spares(b)


def test_a_spare_that_is_given_up_while_the_root_is_closed_goes_later(busy: Pair) -> None:
    a, b = busy
    next_version(a, b)
    b.store.guard.close()
    image(a).chmod(0o600)
    next_version(a, b)
    assert b.store.health() is None
    assert not spares(b)


def test_a_spare_is_not_written_before_the_rename_that_freed_it_is_durable(busy: Pair) -> None:
    (a, b), staged = busy, []
    for number in range(6):
        (a.root / f"enough for syncfs {number}").mkdir()
    write(a, 0, b"second")
    first, old = b.stage(a, a.scan()), image(b).read_bytes()
    write(a, 0, b"third")
    later = a.scan()
    stage_in_background(b.store, lambda _: staged or staged.append(b.stage(a, later)))
    with b.store.checked_once():
        b.commit(*first)
    assert staged and [spare.read_bytes() for spare in spares(b)] == [old]
