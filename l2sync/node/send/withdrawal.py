"""Takes single entries out of a batch, when their files no longer have the content that was announced (decision 123).

The origin names their paths in a ``gone`` message. The chunks keep their numbers, and the rest of the batch goes on.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from l2sync.base.time_units import SECOND
from l2sync.frames import Done, Feature, Kind, Stage
from l2sync.modtree import Kind as EntryKind
from l2sync.modtree import TreePath
from l2sync.node.base.context import Context
from l2sync.node.base.size_limited import portions

from .outgoing_batch import OutgoingBatch

_MAX_PATHS = 1000
_MAX_PATH_BYTES = 64 << 10
"""Limits of the paths in one message."""
_SUCCESSOR = 5 * SECOND
"""For how long pointers wait for the next version of a withdrawn entry (ns)."""


def withdraw_unreadable(batch: OutgoingBatch, gone: Collection[int]) -> list[TreePath]:
    """Withdraw the entries from whose files these chunks could not be read. Returns the newly withdrawn paths.

    A chunk that another entry has too is read from that one's file. Chunks that no entry needs any more are not sent.
    """
    table = batch.table
    lost = sorted({batch.entries[table.places[index][0]].path for index in gone} - batch.withdrawn)
    batch.withdrawn.update(lost)
    places: dict[bytes, tuple[int, int]] = {}
    for place, entry in enumerate(batch.entries):
        offset = 0
        for chunk, times in entry.chunk_runs() if entry.path not in batch.withdrawn else ():
            places.setdefault(chunk.hash, (place, offset))
            offset += times * chunk.length
    batch.batch_sender.withdraw(index for index, chunk in enumerate(table.chunks) if chunk.hash not in places)
    # Other chunks keep their places until they fail: a read that is under way would be blamed on the wrong file.
    moved = [index for index in gone if index not in table.withdrawn]
    for index in moved:
        table.places[index] = places[table.chunks[index].hash]
    batch.batch_sender.push(moved)
    return lost


def hold_pointers(batch: OutgoingBatch, paths: Collection[TreePath], now: int) -> bool:
    """Have pointers wait for the next versions of withdrawn paths: else a link could lead to a release without them.

    Returns whether the batch itself has a link or a renamed directory, which can only wait in a new batch.
    """
    if not paths or batch.released:
        return False
    pointers = batch.shared.unsent.pointers
    pointers.follow_successors((entry for entry in batch.entries if entry.path in paths), now + _SUCCESSOR)
    if batch.holds_up_pointers:
        pointers.regroup()
    return any(entry.is_pointer and entry.kind in (EntryKind.LINK, EntryKind.DIR) for entry in batch.entries)


def receivers_can_do_without(ctx: Context, batch: OutgoingBatch) -> bool:
    """Whether no receiver is known to drop a whole batch for a withdrawn entry.

    One whose ping has not come yet may. Then the batch goes on without it, and a comparison of trees serves it.
    """
    known = (peer for number in batch.lacking() if (peer := ctx.cluster.peers.get(number)) is not None and peer.trees)
    return all(ctx.supports(peer, Feature.WITHDRAW_ENTRIES) for peer in known)


def announce_withdrawal(ctx: Context, batch: OutgoingBatch, paths: Iterable[TreePath], now: int) -> None:
    """Tell the receivers to commit the batch without these entries. Those of the first release drop all of it."""
    batch.shared.peers_in_sync.clear()  # to have committed this batch no longer means to have all
    for some in portions(paths, len, _MAX_PATHS, _MAX_PATH_BYTES):
        ctx.cluster.send(Kind.DONE, Done(batch.number, Stage.GONE, tuple((path, "") for path in some)).pack(), now)
