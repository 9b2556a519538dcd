"""A member that leaves with a last word: nothing that comes with its goodbye outlasts it."""

from __future__ import annotations

from l2sync.frames import Ban, Decision, Entries, Kind, Lock, Purpose, Verdict, pack_updtree
from l2sync.modtree import Chunk, Entry, TreePath, pack_chunks, pack_entry
from l2sync.modtree import Kind as EntryKind
from l2sync.node.api import Prepared
from tests.rig.world import MS, SECOND

from .byzantine import WWW
from .worlds import PRECIOUS, attacked, content, honest, node, work_goes_on


def test_what_a_member_says_together_with_its_own_ban_leaves_nothing_behind() -> None:
    """Given messages that wait for one before them, when that one bans their sender, then none of them counts."""
    world, mallory = attacked()
    bad, time = world.hosts[-1], mallory.node.cluster.lamport
    entry = pack_entry(Entry(path=TreePath(b"evil"), kind=EntryKind.FILE))
    mallory.tell_at_once(
        (Kind.BAN, Ban(((bad.name, True, time + 1, bad.name),)).pack()),
        (Kind.LOCK, Lock(1000, time + 2, WWW, Purpose.USER, (b"",)).pack()),
        (Kind.DECISION, Decision(WWW, Verdict.ASKED, text="for ever").pack()),
        (Kind.UPDTREE, pack_updtree(WWW, 1000, Entries(False, 0, (entry,)))),
    )
    world.run(SECOND)
    for host in honest(world):
        assert bad.name not in [peer.name for peer in node(host).ctx.online()]
        assert not len(node(host).cluster.locks)
        assert node(host).trees["www"].paused is None
        assert not node(host).incoming_batches.batches
    assert work_goes_on(world, b"good")


def test_a_batch_without_a_lock_keeps_no_trees_from_being_compared() -> None:
    """Given a list of entries that never ends, under no lock, when a host comes later, then it still gets the tree."""
    world, mallory = attacked()
    entry = pack_entry(Entry(path=TreePath(b"evil"), kind=EntryKind.FILE))
    mallory.tell(Kind.UPDTREE, pack_updtree(WWW, 1000, Entries(False, 0, (entry,))))
    world.run(SECOND)
    late = world.add()
    world.start(late)
    assert world.run(90 * SECOND, lambda: content(late, b"keep/me") == PRECIOUS)
    assert world.run(90 * SECOND, lambda: not any(node(host).incoming_batches.batches for host in honest(world)))


def test_batches_that_are_dropped_for_memory_end_once() -> None:
    """Given a batch that only waits for a directory of one before it, when both are dropped, then each ends once."""
    world, mallory = attacked()
    first, session = world.hosts[0], mallory.node.cluster.session
    first.slow = 10 * SECOND
    content = pack_chunks([Chunk(bytes(32), 1 << 20)])
    for batch, paths in enumerate((b"d", b"d/f"), 1001):
        mallory.lock(batch, paths)
        mallory.offer(
            batch,
            *[Entry(path=TreePath(b"d"), kind=EntryKind.DIR)] * (batch == 1001),
            Entry(path=TreePath(b"d/%d" % batch), kind=EntryKind.FILE, size=1 << 20, chunks=content),
        )
        mallory.unlock(batch)
        world.run(100 * MS)
    world.report(first, Prepared("www", (session, 1002), (), {TreePath(b"d/1002"): "no room"}))
    node(first).incoming_batches.evict(session)
    assert not node(first).incoming_batches.batches
