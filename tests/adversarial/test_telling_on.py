"""What a node has taken it can tell on: at each bound of an entry, merged with what others wrote, and changed again."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from random import Random

import pytest
from blake3 import blake3
from msgspec.structs import replace

from l2sync.frames import MAX_PAYLOAD, Entries, Updtree, pack_updtree, unpack_updtree
from l2sync.modtree import (
    MAX_DEPTH,
    MAX_NAME,
    MAX_PATH,
    MOST_CHUNK,
    MOST_ENTRY,
    MOST_SIZE,
    SHORTEST_CHUNK,
    Chunk,
    Entry,
    Kind,
    MalformedEntry,
    ModTree,
    TreePath,
    VersionVector,
    ancestors,
    conflict_path,
    excess,
    most_chunks,
    pack_chunks,
    pack_entry,
    to_entry,
    unpack_entry,
)
from l2sync.node.send.batch_locks import lock_paths
from l2sync.node.send.batch_packing import pack_sendable, pieces
from l2sync.node.tree.merge_plan import make_plan
from tests.rig.world import SECOND

from .worlds import PRECIOUS, attacked, content, honest, node, work_goes_on

DEEPEST = TreePath(b"/".join([b"d" * MAX_NAME] * (MAX_DEPTH - 1) + [b"n" * MAX_NAME]))
"""A path as long as one can be."""
WRITERS = VersionVector((writer, 1) for writer in range(1000, 1255))
CHUNK = pack_chunks([Chunk(b"c" * 32, MOST_CHUNK)])
LAST = MOST_CHUNK - 16 * SHORTEST_CHUNK
XATTRS = (
    *((b"user.%04d" % number, b"") for number in range(6547)),
    *((b"user.%04d" % number, bytes(1 << 16)) for number in range(9000, 9006)),
)
_LEFT = (1 << 20) - sum(len(name) + len(value) for name, value in XATTRS)
"""Bytes that are left for values."""


def filled(left: int) -> tuple[tuple[bytes, bytes], ...]:
    """Attributes with as many names as can be listed, and so many more bytes of values."""
    found, free = [], left
    for name, value in XATTRS:
        more = min(free, (1 << 16) - len(value))
        found.append((name, value + bytes(more)))
        free -= more
    return tuple(found)


def entry(kind: Kind, path: TreePath = DEEPEST, **fields: object) -> Entry:
    """One with all that grows by merging as large as it gets."""
    made = Entry(path=path, kind=kind, author="a" * 255, version=WRITERS, dot=(1000, 1), link_group=b"l" * 255)
    return replace(made, **fields)


def largest(more: int = 0) -> Entry:
    """A file of which everything is as large as it may be; ``more`` chunks than it may have."""
    end = pack_chunks([Chunk(b"e" * 32, SHORTEST_CHUNK)]) * 16 + pack_chunks([Chunk(b"f" * 32, LAST)])
    chunks = CHUNK * (MOST_SIZE // MOST_CHUNK - 1) + end
    if more:
        chunks = chunks[:-36] + pack_chunks([Chunk(b"f" * 32, LAST - 1), Chunk(b"g" * 32, 1)])
    return entry(Kind.FILE, size=MOST_SIZE, chunks=chunks, xattrs=filled(_LEFT))


def told(entries: list[Entry]) -> Iterator[Entry]:
    """These, as another node takes them; each is told, and in messages that everybody unpacks."""
    some, left_out = pack_sendable(entries)
    assert not left_out
    for _, _, run in pieces([packed for _, packed in some]):
        message = unpack_updtree(Updtree.parse(pack_updtree(7, 1, Entries(True, 0, run))))
        assert isinstance(message, Entries)
        yield from (unpack_entry(packed)[0] for packed in message.entries)


def test_the_largest_entry_there_can_be_is_told_in_one_message() -> None:
    one = largest()
    assert len(DEEPEST) == MAX_PATH and len(one.chunks) == 36 * most_chunks(MOST_SIZE)
    assert excess(one) is None and len(pack_entry(one)) <= MOST_ENTRY < MAX_PAYLOAD - 100
    assert list(told([one])) == [one]


_SHORT = pack_chunks([Chunk(b"s" * 32, 1)])
_BEYOND = {
    "size": entry(Kind.FILE, size=MOST_SIZE + 1, chunks=CHUNK * (MOST_SIZE // MOST_CHUNK) + _SHORT),
    "chunks": largest(more=1),
    "chunks for the size": entry(Kind.FILE, size=17, chunks=_SHORT * 17),
    "length of a chunk": entry(Kind.FILE, size=MOST_CHUNK + 1, chunks=pack_chunks([Chunk(bytes(32), MOST_CHUNK + 1)])),
    "attributes": entry(Kind.DIR, xattrs=filled(_LEFT + 1)),
    "names of attributes": entry(Kind.DIR, xattrs=(*filled(0), (b"user.x", b""))),
    "target": entry(Kind.LINK, target=b"t" * 4096),
    "path": entry(Kind.DIR, TreePath(b"d/" * MAX_DEPTH + b"n")),
}


@pytest.mark.parametrize("one", _BEYOND.values(), ids=_BEYOND)
def test_an_entry_beyond_a_bound_is_taken_by_nobody_and_not_told(one: Entry) -> None:
    packed = pack_entry(one)
    with pytest.raises(MalformedEntry):
        unpack_entry(packed)


_WITHIN = {
    "file": largest(),
    "directory": entry(Kind.DIR, xattrs=filled(_LEFT)),
    "link": entry(Kind.LINK, target=b"t" * 4095),
    "deletion": entry(Kind.TOMBSTONE, size=1),
}


def changed(one: Entry, step: int) -> Entry:
    """The same, as large, with other content."""
    digit = b"%d" % step
    return replace(one, chunks=digit + one.chunks[1:] if one.chunks else b"", target=digit * len(one.target), mode=step)


@pytest.mark.system
@pytest.mark.parametrize("kind", _WITHIN)
def test_what_was_taken_is_merged_touched_and_told_on(kind: str, pytestconfig: pytest.Config) -> None:
    """Given versions at the bounds, when nodes merge them, change them and tell them on, then all are taken."""
    seeds = range(pytestconfig.getoption("--merges") or 2)
    copies = [merge_and_tell_on(kind, seed) for seed in seeds]
    assert any(copies) or kind in ("directory", "deletion")


def merge_and_tell_on(kind: str, seed: int) -> set[TreePath]:
    """One order of writes and tellings; the conflict copies that came of it."""
    rng, counter = Random(seed), count(1)
    trees = [ModTree(Entry(path=above, kind=Kind.DIR, mode=0o755) for above in ancestors(DEEPEST)) for _ in range(3)]
    for step in range(4):
        writer = trees[step % 3]
        known = writer.get(DEEPEST)
        one = replace(changed(_WITHIN[rng.choice([kind, kind, *_WITHIN])], step), mtime_ns=rng.randrange(10**18))
        made = to_entry(one, known if step > 1 else None, 2000 + step, next(counter), f"{step}" * 255)
        writer.put(made)
        for reader in rng.sample(trees, 3):
            paths = [path for path in writer.paths() if path not in ancestors(DEEPEST)]
            taken = list(told([found for path in paths if (found := writer.get(path)) is not None]))
            plan = make_plan(reader, taken)
            for target in plan.as_targets():
                reader.put(target.entry)
    copies = {path for tree in trees for path in tree.paths() if b".conflict-" in path}
    assert all(len(path) <= MAX_PATH for path in copies)
    for tree in trees:
        assert list(told(tree.entries())) == tree.entries()
    return copies


def test_a_conflict_copy_of_a_conflict_copy_still_has_a_path() -> None:
    one = entry(Kind.FILE)
    for _ in range(5):
        one = replace(one, path=conflict_path(one))
        assert excess(one) is None and unpack_entry(pack_entry(one))[0].path == one.path


def test_deep_paths_take_a_lock_that_others_can_know_of() -> None:
    deep = [entry(Kind.FILE, TreePath(DEEPEST[:-2] + b"%02d" % number)) for number in range(100)]
    locked = lock_paths(deep)
    assert sum(map(len, locked)) <= 1 << 16
    assert all(any(one.path.startswith(path) for path in locked) for one in deep)
    assert lock_paths(deep[:1]) == [deep[0].path]


def bloated(size: int) -> Entry:
    """A version of a member's whose list of entries has just so many bytes: one chunk of one byte again and again."""
    chunk = pack_chunks([Chunk(blake3(b"x").digest(), 1)])
    one = Entry(TreePath(b"keep/me"), Kind.FILE, 0o644, mtime_ns=10**18, author="", version=VersionVector(((66, 1),)))
    one = replace(one, dot=(66, 1))
    room = size - len(Entries(True, 0, (pack_entry(one),)).pack())
    return replace(one, author="a" * (room % 36), size=room // 36, chunks=chunk * (room // 36))


def test_a_member_s_entry_that_fills_a_message_ends_nobody() -> None:
    """Given an entry that grows by the merge with what all have, when it is to be told on, then nobody ends for it."""
    world, mallory = attacked()
    world.write(world.hosts[0], b"x", b"x")
    assert world.run(10 * SECOND, lambda: world.in_sync() and world.same())
    one = bloated(MAX_PAYLOAD)
    assert len(Entries(True, 0, (pack_entry(one),)).pack()) == MAX_PAYLOAD
    mallory.lock(1, b"keep/me")
    mallory.offer(1, one)
    mallory.unlock(1)
    world.run(2 * SECOND)
    world.touch(world.hosts[0], world.hosts[0].disk.chmod(b"keep/me", 0o600))
    world.run(10 * SECOND)
    assert content(world.hosts[0], b"keep/me") == content(world.hosts[1], b"keep/me") == PRECIOUS
    assert work_goes_on(world, b"after")


@pytest.mark.system
def test_an_entry_that_cannot_be_told_is_named_and_the_others_go() -> None:
    """Given that such a one has come into a tree after all, when it is offered, then it alone is left out."""
    world, _ = attacked()
    first = node(world.hosts[0])
    shared = first.trees["www"]
    shared.tree.put(replace(bloated(MAX_PAYLOAD), path=TreePath(b"bloated")))
    shared.unsent.named[TreePath(b"bloated")] = True
    assert work_goes_on(world, b"after")
    named = {one.path: one.reason for one in shared.path_failures.all()}
    assert "cannot be sent to the other nodes" in named[TreePath(b"bloated")], "also after another look"
    assert all(TreePath(b"bloated") not in node(host).trees["www"].tree for host in honest(world)[1:])
    world.write(world.hosts[0], b"bloated", b"small again")
    assert world.run(30 * SECOND, lambda: content(world.hosts[1], b"bloated") == b"small again")
    assert not len(shared.path_failures)
