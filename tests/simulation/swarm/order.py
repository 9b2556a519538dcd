"""The rules of order and priority, checked at every step: pointers follow older files, and small changes go first."""

from __future__ import annotations

from typing import TYPE_CHECKING

from l2sync.frames import NOID
from l2sync.modtree import Entry, Kind, TreePath, ancestors
from l2sync.modtree.replicas import lineage
from l2sync.node import api
from l2sync.node.send.outgoing_batch import Lane

from .ledger import Violation

if TYPE_CHECKING:
    from .host import Host
    from .world import World

SMALL = 1000
"""Bytes of a file that must overtake everything."""


class OrderJudge:
    """Only files count that had one version ever, still stand on the pointer's origin, and met no disk fault."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._older: dict[tuple[int, int], tuple[Host, list[Entry]]] = {}
        """By the dot of a pointer: its origin, and the files that were there before."""
        self._refused: set[tuple[int, TreePath]] = set()
        """The paths that unprivileged hosts have got, and have not put in place, each with the host's number."""
        self._reported: set[tuple[int, TreePath, tuple[int, int]]] = set()
        """The versions that stood after a scan had reported their paths, each with the host's number."""
        self._faults = any(op.do in ("full", "refuse", "blind") for op in world.scenario.operations)

    def made(self, host: Host, entries: tuple[Entry, ...]) -> None:
        """A node has made versions."""
        (shared,) = host.node.trees.values()
        own = [entry for entry in entries if shared.write_counter.is_own(entry.dot[0])]
        for pointer in own:
            if pointer.is_pointer and not pointer.deleted and pointer.dot not in self._older:
                files = (entry for entry in shared.tree.entries() if entry.kind is Kind.FILE)
                self._older[pointer.dot] = host, [file for file in files if _is_older(file, pointer)]

    def scanned(self, host: Host, event: api.Observed) -> None:
        """A node has got a scan's results. Its small changes must be in a batch now. Raises Violation."""
        ctx, (shared,) = host.node.ctx, host.node.trees.values()
        known = (shared.tree.get(one.path) for one in event.observations)
        new = {(host.number, one.path, one.dot) for one in known if one is not None} - self._reported
        self._reported |= new
        if event.whole or len(event.observations) > 20:
            return
        flying = [one for one in host.node.outgoing_batches.batches.values() if not one.released]
        lane_is_full = sum(one.lane is Lane.EXPRESS for one in flying) >= ctx.settings.batches_in_flight
        can_send = ctx.acquainted() and shared.scanned and shared.paused is None and any(ctx.sharing(shared))
        if lane_is_full or not can_send or ctx.cluster.id == NOID or ctx.cluster.lock_manager.users(shared.name_tag):
            return
        # A new batch would get no lock before an earlier one with the same path, which waits for that itself.
        changed = {path for _, path, _ in new}.difference(*(one.entries.paths for one in flying if not one.locked))
        for entry in (one for one in event.observations if one.path in changed):
            small = entry.kind is Kind.FILE and entry.size <= SMALL and not shared.tree.has_children(entry.path)
            if small and shared.unsent.named.get(entry.path) and not shared.unsent.subtrees.holds(entry.path):
                raise Violation(f"held up: {entry.path!r} waits at {host.name} behind {len(flying)} batches")

    def committed(self, host: Host, event: api.Committed) -> None:
        """A host has put entries in place. Raises Violation."""
        if not host.store.privileged:
            self._refused.update((host.number, path) for path in event.failed)
        for pointer in () if self._faults or self.world.ledger.excused else event.applied:
            origin, files = self._older.get(pointer.dot, (host, ()))
            if origin is host or ".conflict-" in repr(pointer.path) or _closes_first(host, event, pointer):
                continue
            if _only_protects(host, event, pointer) or _holds_older_change(host, event, pointer):
                continue
            for file in files:
                if self._undisturbed(origin, file) and self._is_missing(host, file.path) and self._takes(host, file):
                    raise Violation(f"too early: {host.name} shows {pointer.path!r} without the older {file.path!r}")

    def _undisturbed(self, origin: Host, file: Entry) -> bool:
        versions = self.world.ledger.versions
        written = versions.get(file.path, {}).keys() - self.world.ledger.reissued
        if len(written) != 1 or origin.store.observe(file.path).look() != file.look():
            return False
        return all(one.kind is Kind.DIR for above in ancestors(file.path) for one in versions.get(above, ()))

    def _takes(self, host: Host, file: Entry) -> bool:
        """Whether a host would take a file. One with a set-id bit must have come to it, but may have been refused."""
        return not (file.mode & 0o6000 and (host.number, file.path) in self._refused)

    def _is_missing(self, host: Host, path: TreePath) -> bool:
        """Whether a file is not there, and the host's own users are not in its way."""
        touched = self.world.ledger.farewells.touched[host.number]
        in_the_way = any(place in touched for place in (path, *ancestors(path)) if place)
        return path not in host.store.volume.live and not in_the_way


def _closes_first(host: Host, event: api.Committed, pointer: Entry) -> bool:
    """Whether a standing directory loses permissions before this batch puts content or a conflict copy below it."""
    (shared,) = host.node.trees.values()
    before, batch = shared.tree.get(pointer.path), host.node.incoming_batches.batches.get(event.key)
    if before is None or not (before.kind is pointer.kind is Kind.DIR and before.mode & ~pointer.mode):
        return False
    if (commit := host.node.incoming_batches.commits.running.get(event.key)) is None:
        return False
    copies = frozenset().union(*commit.stages.conflict_copies.values())
    entries = (*batch.relevant, *(record.entry for record in commit.late))
    also_gives = pointer.mode & ~before.mode or (pointer.uid, pointer.gid) != (before.uid, before.gid)
    content = (one.path for one in entries if also_gives and not one.deleted and not one.is_pointer)
    return any(pointer.path in ancestors(path) for path in (*copies, *content))


def _only_protects(host: Host, event: api.Committed, pointer: Entry) -> bool:
    """Whether a directory stood there with the same rights, and has come as the closed ancestor of a change."""
    (shared,) = host.node.trees.values()
    before, batch = shared.tree.get(pointer.path), host.node.incoming_batches.batches.get(event.key)
    if before is None or batch is None or all(one.dot != pointer.dot for one in batch.closed):
        return False
    rights = {(one.kind, one.mode, one.uid, one.gid, one.xattrs) for one in (before, pointer)}
    return len(rights) == 1 and any(pointer.path in ancestors(one.path) for one in batch.entries if not one.is_pointer)


def _holds_older_change(host: Host, event: api.Committed, pointer: Entry) -> bool:
    """Whether a directory has come with an older change in it (docs/limits.md, "Directories")."""
    if (batch := host.node.incoming_batches.batches.get(event.key)) is None or pointer.kind is not Kind.DIR:
        return False
    below = (entry for entry in batch.entries if pointer.path in ancestors(entry.path))
    return any(not entry.deleted and _is_older(entry, pointer) for entry in below)


def _is_older(file: Entry, pointer: Entry) -> bool:
    """Pointers of different origins have no order among themselves."""
    return file.dot[1] < pointer.dot[1] if lineage(file.dot[0]) == lineage(pointer.dot[0]) else not file.is_pointer
