"""Bugs planted on purpose, to see that the swarm bites: see docs/testing.md."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from typing import Any
from unittest.mock import patch

import msgspec

from l2sync.cluster.base import state
from l2sync.cluster.delivery import messenger
from l2sync.cluster.lock import lock_manager, stand_ins
from l2sync.frames import Feature, Header, Purpose
from l2sync.frames import Kind as FrameKind
from l2sync.modtree import Entry, Order, Resolution, conflict_path
from l2sync.node.base import context
from l2sync.node.deletions import deletion_guard
from l2sync.node.joining import obsolete_entries
from l2sync.node.order import caught_up
from l2sync.node.receive import commit_stages
from l2sync.node.send import batch_composer
from l2sync.node.tree import merge_plan, shared_tree, write_counter

from . import applying, store

_merging = import_module("l2sync.modtree.merge")  # (the package's name for it is its function's)


@dataclass(frozen=True)
class Plant:
    """A bug: what it is, and which value stands where in place of the right one."""

    about: str
    where: object
    name: str
    wrong: Any


def _unheard(self: lock_manager.LockManager, *_: object) -> None:
    for claim in self.own():
        claim.waiting.clear()
    _check_grants(self)


def _unanswered(self: lock_manager.LockManager, peer: object) -> None:
    for claim in self.own():
        claim.ack_barrier.update((session, 0) for session in claim.waiting)
    self.dirty = True


def _no_grace_behind_a_batch(self: lock_manager.LockManager, peer: Any, now: int) -> None:
    if any(entry.session == peer.session and entry.purpose == Purpose.BATCH for entry in self.table):
        self.table.release(peer.session, 0)
    _left(self, peer, now)


def _view_at_once(self: lock_manager.LockManager, peer: Any, serial: int, view: int | None, stream: int) -> None:
    _hear_view(self, peer, serial, view, 0)


def _only_deletions_disturb(self: applying.Applying, entry: Entry, there: tuple[object, ...]) -> bool:
    stands = self.store.volume.live.get(entry.path)
    return (stands is not None and stands.kind is entry.kind) or _undisturbed(self, entry, there)


def _skip_last_chunk(self: store.Staged, number: int, data: bytes) -> None:
    _write_chunk(self, number, data if len(self.wanted) > 1 else b"")


def _owe_no_claim(self: messenger.Messenger, peer: Any, serial: int, kind: int, now: int) -> None:
    if kind != FrameKind.LOCK:
        _owe_ack(self, peer, serial, kind, now)


def _seen_strictly(one: Entry, other: Entry) -> bool:
    replica, counter = one.dot
    return one.dot != other.dot and 0 < counter < other.version.counter(replica)


def _observe_forgetting(self: shared_tree.SharedTree, *given: Any) -> list[Entry]:
    made = _observe(self, *given)
    for entry in made:
        if entry.deleted:
            self.tree.remove(entry.path)
    return made


def _in_one_round(given: merge_plan.MergePlan) -> commit_stages.CommitStages:
    given.unpack()
    return commit_stages.CommitStages([given.as_targets()], {})


def _mine_wins(mine: Entry | None, theirs: Entry) -> Resolution:
    if mine is None or theirs.version.compare(mine.version) is Order.AFTER:
        return Resolution(theirs, ())
    return Resolution(mine, ())


def _as_its_original(loser: Entry) -> Entry:
    return msgspec.structs.replace(loser, path=conflict_path(loser), link_group=b"")


_check_grants = lock_manager.LockManager.check
_left = lock_manager.LockManager.left
_hear_view = lock_manager.LockManager.hear_view
_undisturbed = applying.Applying.undisturbed
_write_chunk = store.Staged.write
_observe = shared_tree.SharedTree.observe
_supports = context.Context.supports
_owe_ack = messenger.Messenger.owe_ack


def _retired(self: state.ClusterState, header: Header, now: int) -> bool:
    return header.session in self.retired


def _has_group(self: object, shared: shared_tree.SharedTree, flying: object) -> bool:
    return bool(shared.unsent.pointers.group)


def _nothing(*_: object, **__: object) -> None:
    return None


def _close_journals(self: store.Store, batches: Iterable[str] | None = None) -> list[Entry]:
    for label in (None,) if batches is None else batches:
        self.index.close_journal(label)
    return []


def _cannot_withdraw(self: context.Context, peer: Any, feature: Feature) -> bool:
    return feature is not Feature.WITHDRAW_ENTRIES and _supports(self, peer, feature)


def _same_id(replica: int, random: bytes) -> int:
    return replica


def _no(*_: object) -> bool:
    return False


def _yes(*_: object) -> bool:
    return True


PLANTS: dict[str, Plant] = {
    "grant-unheard": Plant("a lock is held without anybody's answer", lock_manager.LockManager, "check", _unheard),
    "count-any-ack": Plant(
        "an ack of anything answers every lock request", lock_manager.LockManager, "answered", _unanswered
    ),
    "skip-grace": Plant(
        "a lock has no grace if its node vanishes during a batch",
        lock_manager.LockManager,
        "left",
        _no_grace_behind_a_batch,
    ),
    "no-stand-ins": Plant("new nodes are not told of a lock in its grace", stand_ins.StandIns, "add", _nothing),
    "views-overtake": Plant(
        "a peer's view counts before its stand-ins have come", lock_manager.LockManager, "hear_view", _view_at_once
    ),
    "drop-acks": Plant("lock requests are never acknowledged", messenger.Messenger, "owe_ack", _owe_no_claim),
    "less-for-less-or-equal": Plant("a write is seen by < instead of <=", _merging, "_seen", _seen_strictly),
    "forget-deletions": Plant(
        "no tombstone is kept of what a user deleted", shared_tree.SharedTree, "observe", _observe_forgetting
    ),
    "no-copies": Plant("what loses leaves no conflict copy", _merging, "_worth_keeping", _no),
    "copies-share-dots": Plant("a conflict copy is versioned as what it copies", _merging, "copy_of", _as_its_original),
    "copies-too-late": Plant(
        "a winner is put in place along with its copies", commit_stages.CommitStages, "of", _in_one_round
    ),
    "mine-wins": Plant("of concurrent versions each node keeps its own", obsolete_entries, "merge_stamped", _mine_wins),
    "no-graves": Plant("a beaten deletion leaves no grave", _merging, "_buried_more", _no),
    "trust-old-state": Plant("each run writes under the same replica id", write_counter, "successor", _same_id),
    "overwrite": Plant(
        "what a user saved meanwhile is replaced", applying.Applying, "undisturbed", _only_deletions_disturb
    ),
    "show-unfinished": Plant("a file is shown without its last chunk", store.Staged, "write", _skip_last_chunk),
    "names-not-synced": Plant("names are not durable before the index", applying.Applying, "sync_names", _nothing),
    "bytes-not-synced": Plant("bytes are not durable before their names", applying.Applying, "sync_content", _nothing),
    "tell-first": Plant("changes are told of before they are durable", store.Store, "make_durable", _nothing),
    "retired-for-good": Plant(
        "a session that was taken for over is never heard again", state.ClusterState, "over", _retired
    ),
    "pointers-first": Plant(
        "pointers wait for no older change", batch_composer.BatchComposer, "_group_is_free", _has_group
    ),
    "never-behind": Plant("a node takes pointers whatever it has missed", caught_up.CaughtUp, "with_peer", _yes),
    "no-overtaking": Plant("small changes wait their turn", batch_composer.BatchComposer, "_would_wait", _no),
    "adopt-nothing": Plant("what a crash cut short is not adopted", store.Store, "_adopt", _close_journals),
    "hold-nothing": Plant("no deletion is too large", deletion_guard.DeletionGuard, "judge", _nothing),
    "hold-work-files": Plant("work files are losses", deletion_guard.DeletionGuard, "_beginning", lambda *_: 0),
    "keep-no-bytes": Plant("the hashed bytes of a busy file are not kept", store.Store, "keep_bytes", _nothing),
    "give-up-batches": Plant("a file that changes ends its whole batch", context.Context, "supports", _cannot_withdraw),
}
"""`PROVOCATIONS` has a scenario for each, and names the judge that finds it."""


@contextmanager
def planted(name: str) -> Iterator[None]:
    """Have the bug in the code for a while. Raises KeyError."""
    plant = PLANTS[name]
    with patch.object(plant.where, plant.name, plant.wrong):
        yield
