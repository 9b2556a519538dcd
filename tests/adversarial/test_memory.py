"""What a hostile member can have an honest node keep in memory: bounded, and the member is named."""

from __future__ import annotations

import dataclasses
import tracemalloc
from random import Random

import msgspec
import pytest
import zstandard

from l2sync.frames import NOID, Codec, Digests, Entries, Form, Kind, Piece, Updtree, pack_data
from l2sync.frames.updtree import InternalForm
from l2sync.modtree import CHUNK_RECORD, Entry, TreePath, pack_entry
from l2sync.node import Node
from l2sync.node.convergence import anti_entropy
from l2sync.transfer import BatchReceiver, chunk_table, single
from l2sync.transfer.fec import _HEAD, _RECORD, BadGeneration, unpack_records
from tests.rig.world import MS, SECOND, World

from .byzantine import WWW, Byzantine
from .sizes import held
from .worlds import accused, attacked, honest, node, work_goes_on


def big_entry(one: Node, path: bytes, chunks: int, length: int, seed: int = 1) -> Entry:
    """A file of these chunks that nobody has the content of."""
    sample = one.trees["www"].tree.entries()[-1]
    rng = Random(seed)
    table = b"".join(rng.randbytes(32) + length.to_bytes(4, "big") for _ in range(chunks))
    assert len(table) == chunks * CHUNK_RECORD
    return msgspec.structs.replace(sample, path=TreePath(path), size=chunks * length, chunks=table)


@pytest.mark.system
def test_compressed_bombs_are_not_unpacked() -> None:
    world, mallory = attacked()
    many = zstandard.compress(bytes(1 << 30))
    liar = bytearray(zstandard.compress(bytes(4 << 20)))
    liar[5:9] = (100).to_bytes(4, "little")
    unknown = zstandard.ZstdCompressor().compressobj().compress(bytes(64 << 20))
    tracemalloc.start()
    for form in (*Form, *InternalForm):
        for number, bomb in enumerate((many, bytes(liar), unknown, many[:200])):
            mallory.tell(Kind.UPDTREE, Updtree(WWW, number, form, Codec.ZSTD, bomb).pack())
            world.run(20 * MS)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 48 << 20
    assert {"bomb updtree"} <= accused(world)


@pytest.mark.system
@pytest.mark.slow
def test_lists_of_entries_without_end_are_dropped() -> None:
    world, mallory = attacked()
    for host in honest(world):
        node(host).ctx.settings = dataclasses.replace(node(host).ctx.settings, most_told=1 << 20)
        node(host).incoming_batches.ctx.settings = node(host).ctx.settings
    sizes = [held(node(host)) for host in honest(world)]
    raw = pack_entry(big_entry(mallory.node, b"big", 2000, 1 << 20))
    for batch in range(1, 60):
        mallory.offer(batch, raw=(raw,), last=False)
        world.run(30 * MS)
    for host, size in zip(honest(world), sizes, strict=True):
        assert held(node(host)) < size + (4 << 20)
    assert "too many entries" in accused(world) and work_goes_on(world, b"after")


def test_digests_that_wait_for_a_batch_are_bounded_and_wait_for_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who keeps a batch from its end could else fill the memory: a message may have 8 MiB."""
    monkeypatch.setattr(anti_entropy, "WAITING_BYTES", 1 << 20)
    world, mallory = attacked()
    one = node(honest(world)[0])
    (comparing,) = (part for part in one.components.in_order if isinstance(part, anti_entropy.AntiEntropy))
    mallory.lock(1, b"big")
    mallory.offer(1, big_entry(mallory.node, b"big", 1, 1 << 18, 1))
    world.run(200 * MS)
    shared, size = one.trees["www"], held(one)
    for number in range(60):
        names = tuple((b"%d %d" % (number, at), b"%016d" % at, b"%016d" % number) for at in range(1000))
        digests = Digests((Piece(b"", b"", len(names), (), names),))
        comparing.take(mallory.node.cluster.id, shared, digests, world.now)
    assert size + (256 << 10) < held(one) < size + (2 << 20)
    comparing.go_on(shared, world.now + 31 * SECOND)
    assert held(one) < size + (64 << 10)


@pytest.mark.system
@pytest.mark.slow
def test_data_that_never_completes_anything_is_dropped() -> None:
    """Each generation says one part of another chunk: all of it has to be kept, and none of it is ever whole."""
    world, mallory = attacked()
    for host in honest(world):
        node(host).incoming_batches.ctx.settings = dataclasses.replace(node(host).ctx.settings, most_held=1 << 20)
    sizes = [held(node(host)) for host in honest(world)]
    flood(world, mallory, batches=8, frames=600)
    for host, size in zip(honest(world), sizes, strict=True):
        assert held(node(host)) < size + (4 << 20)
    assert "data without end" in accused(world) and work_goes_on(world, b"after")


def flood(world: World, mallory: Byzantine, batches: int, frames: int) -> None:
    """Batches of files with large chunks, and for each chunk one part."""
    for batch in range(1, batches + 1):
        mallory.lock(batch, b"big%d" % batch)
        mallory.offer(batch, big_entry(mallory.node, b"big%d" % batch, frames, 1 << 18, batch))
    world.run(200 * MS)
    for number in range(frames):
        for batch in range(1, batches + 1):
            part = part_of_chunk(number, bytes(1200))
            mallory.say(Kind.DATA, pack_data(batch, number, 1, 0, part))
        world.run(2 * MS)
    world.run(SECOND)


def part_of_chunk(index: int, data: bytes) -> bytes:
    """A generation of one symbol, with one record."""
    record = _RECORD.pack(index, 0, len(data)) + data
    return _HEAD.pack(0, len(record), len(record)) + record


@pytest.mark.system
def test_compressed_bombs_in_data_are_not_unpacked() -> None:
    """What a generation says of its unpacked length is checked before a byte of it is unpacked."""
    bomb = zstandard.compress(bytes(1 << 30))
    content = _HEAD.pack(1, 1000, len(bomb)) + bomb
    tracemalloc.start()
    with pytest.raises(BadGeneration):
        list(unpack_records(content))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 4 << 20


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("early", [False, True])
def test_the_budget_is_checked_between_the_generations_of_one_read(early: bool) -> None:
    """Each frame unpacks to a megabyte of a chunk that never ends. ``early``: they come before the last entry."""
    world, mallory = attacked()
    victim = node(honest(world)[0])
    budget = victim.cluster.cluster_state.budget
    budget.most = 16 << 20
    entry = pack_entry(big_entry(mallory.node, b"big", 100, 1 << 20))
    mallory.lock(1, b"big")
    world.run(200 * MS)
    state, bodies = mallory.node.cluster.cluster_state, []
    for number in range(100):
        raw = _RECORD.pack(number, 0, 1_000_000) + bytes(1_000_000)
        small = zstandard.compress(raw)
        bodies.append(pack_data(1, number, 1, 0, _HEAD.pack(1, len(raw), len(small)) + small))
    sealed = mallory.keyring.seal_run(Kind.DATA, state.id, NOID, state.session, state.next_serials(100), bodies)

    def list_entries(message: Entries) -> None:
        victim.incoming_batches.entries(state.id, (state.session, 1), victim.trees["www"], message, world.now)

    list_entries(Entries(not early, 0, (entry,)))
    tracemalloc.start()
    assert victim.receive_run([(frame, bytes(6)) for frame in sealed], 0, world.now) == 100
    if early:
        list_entries(Entries(True, 1, ()))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert budget.most / 2 < peak < budget.most + (12 << 20)


@pytest.mark.system
def test_empty_records_take_little_memory() -> None:
    raw = bytes(_RECORD.size * 87_000)
    small = zstandard.compress(raw)
    tracemalloc.start()
    BatchReceiver(1, chunk_table([]), []).feed([single(1, 0, 1, 0, _HEAD.pack(1, len(raw), len(small)) + small)], 0)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 4 << 20
