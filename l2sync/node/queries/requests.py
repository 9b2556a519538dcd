"""Requests of users: wait until everything is in sync, lock paths, ban and forget nodes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from difflib import get_close_matches

from l2sync.base.ban_order import BY_SETTING, command_to_lift, ordered
from l2sync.base.display_path import display_path, named_path, printable_text
from l2sync.cluster import Event, Granted
from l2sync.frames import NOID, LocalError, Purpose
from l2sync.modtree import ROOT
from l2sync.node.api import (
    Answer,
    BanRequest,
    CancelRequest,
    DiskEvent,
    DismissRequest,
    FlushRequest,
    LockRequest,
    ObeyBansRequest,
    Observed,
    Request,
    Rescan,
    UnlockRequest,
)
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.peers.excluded_peers import excluded
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.path_failures import entries_text
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.status import LackInfo
from l2sync.schema.wording import lack_texts, not_joined_text

from .path_state import listed

MAX_LOCKS = 64
"""The most locks that users of this node can hold at a time. Peers limit the locks of each node, too."""
MAX_LOCK_PATHS = 1000
OTHER_VERSION = "differs from this host"
_MOST_MADE_SURE = 1000
"""The most paths that are scanned again before a flush fails because of them. One that still differs is enough."""


@dataclass(slots=True)
class _Flush:
    request: int
    agreed: dict[str, set[int]] = field(default_factory=dict)
    asked: dict[str, int] = field(default_factory=dict)
    """By tree: the number of the scan that checks its unsent changes before the flush fails because of them."""


_MOST_NAMED = 10
_CANNOT_TELL: dict[int, str] = {TreeReadiness.PAUSED: "paused", TreeReadiness.SCANNING: "being scanned"}
"""States in which a node announces the tree of its index, and can't tell whether its files still equal that."""


def _some(paths: Sequence[bytes]) -> str:
    return listed([display_path(path) or "/" for path in paths], 3)


def _near(name: str, known: Iterable[str]) -> str:
    """A hint at the names that may have been meant: similar ones, else some of all."""
    names = sorted(known)
    if near := get_close_matches(name, names, n=3):
        return f"did you mean {' or '.join(near)}?"
    return f"known names: {listed(names, _MOST_NAMED) or 'none'}"


def not_to_ban(name: str, me: str, registry: Collection[str]) -> str:
    """Why the node ``me`` bans no node of this name; empty if it does. ``registry``: the nodes that it has seen."""
    if name == me:
        return f"{name} is this node: run the command on another one"
    if name not in registry:
        return f"no node named {name} was ever seen here; {_near(name, set(registry) - {me})}"
    return ""


class Requests(Component):
    """Requests that wait: flushes until all nodes are in sync, locks until they are granted."""

    def __init__(self, context: Context, outgoing_batches: OutgoingBatches) -> None:
        self.ctx, self.outgoing_batches = context, outgoing_batches
        self._flushes: dict[int, _Flush] = {}
        self._locks: dict[int, int] = {}
        self._scans = 0
        """The number of the last scan that a flush has asked for."""
        self._scanned: dict[str, int] = {}
        """By tree: the number of the last of these scans that has ended."""

    @property
    def waiting(self) -> bool:
        """Whether a flush waits."""
        return bool(self._flushes)

    def submit(self, request: Request, now: int) -> None:
        """Take a request. Its `Answer` follows at once or later."""
        match request:
            case FlushRequest(number, tree):
                if tree is not None and tree not in self.ctx.trees:
                    self.ctx.emit(Answer(number, False, f"no tree is named {tree!r}"))
                    return
                names = [tree] if tree is not None else list(self.ctx.trees)
                self._flushes[number] = _Flush(number, {name: set() for name in names})
            case LockRequest(number):
                if (refusal := self._lock(request, now)) is not None:
                    self.ctx.emit(Answer(number, False, refusal))
            case UnlockRequest(number, lock):
                known = self._unlock(lock, now)
                self.ctx.emit(Answer(number, known, "" if known else "no such lock"))
            case BanRequest(number, name, banned):
                detail = self._ban(name, banned, now)
                self.ctx.emit(Answer(number, not detail, detail))
            case ObeyBansRequest(number, names):
                self.ctx.cluster.obey_bans(names, now)
                self.ctx.emit(Answer(number, True))
            case DismissRequest(number, name):
                self.ctx.cluster.dismiss(name, now)
                self.ctx.emit(Answer(number, True))
            case CancelRequest(number):
                self._flushes.pop(number, None)
                self._unlock(number, now)

    def _lock(self, request: LockRequest, now: int) -> str | None:
        """Request a lock. Returns why that is impossible; None if the answer follows when the lock is granted."""
        if (shared := self.ctx.trees.get(request.tree)) is None:
            return f"no tree is named {request.tree!r}"
        if len(self._locks) >= MAX_LOCKS or len(request.paths) > MAX_LOCK_PATHS:
            return f"at most {MAX_LOCKS} locks at a time, of {MAX_LOCK_PATHS} paths each"
        try:
            self._locks[request.request] = self.ctx.cluster.lock(shared.name_tag, request.paths, Purpose.USER, now)
        except LocalError as error:
            return str(error)
        return None

    def _unlock(self, request: int, now: int) -> bool:
        """Release the lock that this request got, or withdraw it. Returns False if there is none."""
        if (number := self._locks.pop(request, None)) is not None:
            self.ctx.cluster.unlock(number, True, now)
        return number is not None

    def _ban(self, name: str, banned: bool, now: int) -> str:
        """Ban a node or lift its ban (empty name: all bans). Returns why that is impossible; empty if it was done."""
        cluster_state = self.ctx.cluster.cluster_state
        if not name and not banned:
            return self._lift_all(now)
        if banned and (reason := not_to_ban(name, self.ctx.name, cluster_state.registry)):
            return reason
        record = cluster_state.bans.get(name)
        if (record is not None and record.banned) == banned:
            return f"{name} is {'already' if banned else 'not'} banned"
        if record is not None and record.banned and record.by == BY_SETTING:
            lift = f"{command_to_lift(name, record.by)}; if there is no quorum any more: l2sync unban --all"
            return f"{name} is banned {ordered(name, record.by)}; to lift the ban: {lift}"
        if not self.ctx.cluster.ban(name, banned, now):
            return f"another host has just banned or unbanned {name}: try again"
        return ""

    def _lift_all(self, now: int) -> str:
        names = [record.name for record in self.ctx.cluster.cluster_state.bans.records() if record.banned]
        if not names:
            return "no node is banned here"
        left = [name for name in names if not self.ctx.cluster.ban(name, False, now)]
        return f"still banned: {', '.join(left)}; try again" if left else ""

    def cluster_reported(self, event: Event, now: int) -> None:
        """Answer the user whose lock was granted."""
        if isinstance(event, Granted):
            for number, known in self._locks.items():
                if known == event.number:
                    self.ctx.emit(Answer(number, True))

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """Take note of the scans that flushes have asked for."""
        if isinstance(event, Observed):
            self._scanned[shared.name] = max(self._scanned.get(shared.name, 0), event.number)

    def settle(self, now: int) -> None:
        """Answer the flushes that are done: since the request, every online node has had what this node has."""
        if not self._flushes or self.ctx.cluster.id == NOID:
            return  # nobody waits, or who is online is not known yet
        for flush in list(self._flushes.values()):
            if untold := [line for name in flush.agreed if (line := self._untold(self.ctx.trees[name], flush))]:
                del self._flushes[flush.request]
                self.ctx.emit(Answer(flush.request, False, printable_text(untold)))
                continue
            if all(self._flushed(self.ctx.trees[name], agreed) for name, agreed in flush.agreed.items()):
                del self._flushes[flush.request]
                left_out = [line for name in flush.agreed for line in self._excluded(self.ctx.trees[name])]
                self.ctx.emit(Answer(flush.request, not left_out, printable_text(left_out)))

    def _excluded(self, shared: SharedTree) -> list[str]:
        """Sentences on the online peers with which a tree is not synced. A flush waits for the others, then fails."""
        return [f"{shared.name}: {one.text}" for one in excluded(self.ctx, shared)]

    def _flushed(self, shared: SharedTree, agreed: set[int]) -> bool:
        if shared.paused is not None or not shared.scanned or shared.holds.deletions is not None:
            return False
        if shared.joining or shared.local_only.count(shared.tree) or shared.path_failures.unreadable:
            return False
        if shared.found:  # the digest lacks these changes, so an equal one proves nothing
            return False
        mine = shared.digest
        online = {peer.id: state for peer, state in self.ctx.comparable(shared)}
        pending = self.outgoing_batches.pending(shared)
        agreed |= {peer for peer, state in online.items() if state.digest == mine}
        agreed |= {peer for peer in online if not pending and self.outgoing_batches.has_all(shared, peer)}
        return all(peer.pinged for peer in self.ctx.online()) and not pending and agreed >= set(online)

    def lacking(self, tree: str | None, measured: Mapping[str, Sequence[LackInfo]] | None = None) -> list[str]:
        """Sentences on what is not in sync: which node lacks what, and why. ``measured``: by tree, if it is known."""
        if self.ctx.cluster.id == NOID:
            lines = ["still joining the cluster"]
        else:
            silent = [peer.name for peer in self.ctx.online() if not peer.pinged]
            lines = [f"{name} has not announced its trees yet" for name in silent] + self.disagreeing()
        for shared in self.ctx.trees.values():
            if tree is not None and shared.name != tree:
                continue
            if shared.holds.paused_until is not None:
                lines.append(f"{shared.name}: {shared.paused}")
            elif shared.paused is not None:
                lines.append(f"{shared.name}: paused here: {shared.paused}")
            elif (text := shared.question or shared.holds.waits) is not None:
                lines.append(f"{shared.name}: {text}")
            elif not shared.scanned:
                lines.append(f"{shared.name}: being scanned")
            elif shared.joining:
                lines.append(_not_joined(shared))
            elif shared.holds.deletions is not None:
                lines.append(f"{shared.name}: many files are being deleted here; waiting until that has ended")
            if shared.receives_only and (line := self._unsent_changes(shared)):
                lines.append(line)
            lines += self._excluded(shared) + self._behind_locks(shared) + _not_applied(shared)
            lines += self.waiting_paths(shared.name)
            lacks = measured[shared.name] if measured else ()
            lines += [f"{shared.name}: {text}" for text in lack_texts(lacks)]
            explained = {name for one in lacks for name in (one.node, one.source)}
            for peer, state in self.ctx.comparable(shared):
                if state.digest != shared.digest:
                    if peer.name not in explained or self.outgoing_batches.refused_paths.of(shared, peer.id):
                        lines.append(f"{shared.name}: {peer.name} {self._what(shared, peer.id, state.entries)}")
                elif (unsure := _CANNOT_TELL.get(readiness(state))) is not None:
                    lines.append(f"{shared.name}: {unsure} on {peer.name}")
        return lines

    def _untold(self, shared: SharedTree, flush: _Flush) -> str | None:
        """Why a flush must fail: changes of the tree that are not sent. A new scan has to confirm them first.

        An older scan may have reported local changes that were undone since. It can arrive late, because scans run
        while requests of the node still wait for the index. Unreadable files are scanned again as well.
        """
        line = self._unsent_changes(shared)
        if line is None and not shared.path_failures.unreadable:
            flush.asked.pop(shared.name, None)
            return None
        if shared.name not in flush.asked:
            self._scans += 1
            flush.asked[shared.name] = self._scans
            paths = (shared.local_only.below(ROOT) or list(shared.path_failures.unreadable))[:_MOST_MADE_SURE]
            self.ctx.emit(Rescan(shared.name, tuple(paths), self._scans))
        return line if self._scanned.get(shared.name, 0) >= flush.asked[shared.name] else None

    def unread(self, tree: str | None) -> list[str]:
        """Sentences that name the files which can't be sent because they can't be read."""
        trees = (shared for shared in self.ctx.trees.values() if tree in (None, shared.name))
        return [line for shared in trees if (line := _unread(shared))]

    def waiting_paths(self, tree: str | None) -> list[str]:
        """Sentences that name the paths which wait for a file to be closed, here or on a peer."""
        lines = []
        for shared in (shared for shared in self.ctx.trees.values() if tree in (None, shared.name)):
            failures = shared.path_failures
            found = [("here", failures.waiting_here())]
            for peer, state in self.ctx.comparable(shared) if failures.waiting_elsewhere else ():
                if state.digest != shared.digest:
                    found.append((f"on {peer.name}", failures.waiting_elsewhere.get(peer.session)))
            lines += [f"{shared.name}: {waiting.sentence(where)}" for where, waiting in found if waiting is not None]
        return lines

    def _behind_locks(self, shared: SharedTree) -> list[str]:
        """Sentences that name the locks for which changes of this node wait."""
        lock_manager = self.ctx.cluster.lock_manager
        waiting = [batch.number for batch in self.outgoing_batches.batches.values() if batch.shared is shared]
        found = {entry.key: entry for number in waiting if (entry := lock_manager.held_up(number)) is not None}
        return [
            f"{shared.name}: {self.ctx.holder(entry)} has locked {_some(entry.paths)}; changes there wait"
            for entry in found.values()
        ]

    def disagreeing(self) -> list[str]:
        """Sentences that name the peers which know other nodes than this one does, so that locks have to wait."""
        if not self.ctx.cluster.lock_manager.unagreed:
            return []
        return [
            f"{peer.name} and {self.ctx.name} disagree on which hosts are online; locks wait until they agree"
            for peer in self.ctx.cluster.lock_manager.dissenting()
        ]

    def _unsent_changes(self, shared: SharedTree) -> str | None:
        if not shared.receives_only:
            asks = shared.holds.deletions is not None and shared.holds.deletions.asks
            return f"{shared.name}: {shared.question}" if asks else None
        count = shared.local_only.count(shared.tree)
        what = "1 local change is" if count == 1 else f"{count} local changes are"
        told = f"{shared.name}: {what} not sent to other hosts (direction = receive): l2sync local {shared.name}"
        return told if count else None

    def _what(self, shared: SharedTree, peer: int, entries: int) -> str:
        missing = sum(
            len(batch.entries)
            for batch in self.outgoing_batches.batches.values()
            if batch.shared is shared and peer in batch.lacking()
        )
        if missing and not shared.unsent:
            return f"lacks {entries_text(missing)} that {'is' if missing == 1 else 'are'} being sent"
        if self.outgoing_batches.pending(shared):
            return f"lacks {entries_text(self.outgoing_batches.pending(shared))} still to be sent"
        flags = next((state.state for other, state in self.ctx.comparable(shared) if other.id == peer), 0)
        if flags & TreeFlag.SENDS:
            return "accepts no changes from other hosts (direction = send)"
        if refused := self.outgoing_batches.refused_paths.first(shared, peer):
            path, reason, count = refused
            # A peer's reply names only the first paths that have failed in a batch.
            which = named_path(path) + (f" and at least {count - 1} more" if count > 1 else "")
            return f"could not update {which}: {reason}"
        if shared.sends_only:
            return "has changes that this host does not accept (direction = send)"
        sizes = f"{entries_text(entries)} there, {shared.ignored.compared.alive:,} here"
        return f"{OTHER_VERSION} ({sizes}); `l2sync diff {shared.name}` lists the paths"


def _not_applied(shared: SharedTree) -> list[str]:
    """A sentence on the received entries that wait without a fault, by the oldest."""
    if not (waiting := shared.pending.delayed()):
        return []
    first, wait = min(waiting, key=lambda pair: (pair[0].since, pair[0].path))
    more = f" and {len(waiting) - 1:,} more" if len(waiting) > 1 else ""
    return [f"{shared.name}: not applied here yet: {named_path(first.path)}{more}; {wait.text}"]


def _not_joined(shared: SharedTree) -> str:
    if shared.awaits_members:
        return f"{shared.name}: {not_joined_text(shared.name)}"
    return f"{shared.name}: being compared with the cluster's tree for the first time"


def _unread(shared: SharedTree) -> str | None:
    for path, failure in shared.path_failures.unreadable.items():
        more = len(shared.path_failures.unreadable) - 1
        which = named_path(path) + (f" and {more} more" if more else "")
        return f"{shared.name}: {which} cannot be read here: {failure.reason}"
    return None
