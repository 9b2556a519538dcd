"""The comparisons that precede the openings of directories: has the peer removed or narrowed anything below?"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from typing import TypeAlias

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerOffline
from l2sync.frames import Digests
from l2sync.modtree import Entry, Kind, TreePath, ancestors, as_written, covers, merge, parent
from l2sync.modtree.attribute_clock import is_deliberate
from l2sync.modtree.merge import supersedes
from l2sync.modtree.opened_directory import FILES, as_directory, opens
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import BatchKey
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.base.subtree_query import SubtreeQuery
from l2sync.node.joining.obsolete_entries import merge_rule
from l2sync.node.tree.merge_plan import MergePlan, is_news, make_plan
from l2sync.node.tree.pending_set import Record
from l2sync.node.tree.shared_tree import SharedTree

from .opening_check import OpeningCheck, Verdict

_Closings: TypeAlias = Mapping[TreePath, list[Entry]]
_RETRY = SECOND
_REPORT_AFTER = 2 * SECOND
"""A directory that has to stay closed for so long (ns) is listed among the failures."""
_MAX_AGE = 120 * SECOND
"""An older check (ns) is made anew: another peer may do better."""
_MAX_UNHEARD = 30 * SECOND
"""So is one that lacks a path's entry so long (ns) after its comparison: the peer may have forgotten the path."""


class OpeningChecks(Component):
    """Compares the directories that peers open to more users, and gives the planner its verdicts (decision 135).

    A check begins when a batch's entries arrive, so it normally ends before the commit. Nothing depends on the order in
    which a sender puts its changes. Invariant: a path is among the openings of at most one check.
    ``earlier``: gives the new entries of the uncommitted batches that an origin has sent before this one.
    """

    def __init__(self, context: Context, earlier: Callable[[SharedTree, BatchKey], Iterable[PackedEntries]]) -> None:
        self.ctx = context
        self._earlier = earlier
        self._last_number = 0
        self._checks: list[OpeningCheck] = []

    def of(self, shared: SharedTree) -> list[OpeningCheck]:
        """The checks of a tree."""
        return [check for check in self._checks if check.shared is shared]

    def listed(self, shared: SharedTree, key: BatchKey, entries: PackedEntries, news: PackedEntries, now: int) -> None:
        """All ``entries`` of a batch are known: have a check for each opening among its ``news``."""
        checks = self.of(shared)
        listed = news.unpacking_at({path for check in checks for path in check.openings}).exceptions
        by_path = {entry.path: entry for entry in listed if entry.kind in (Kind.DIR, Kind.TOMBSTONE)}
        # What opens only a closing to come gets its check at the commit, if it overtakes that. Few do.
        unchecked = {entry.path: entry for entry in _openings_among(shared, by_path.values(), {})}
        closings = self._closings_to_come(shared, key, by_path.values()) if checks else {}
        found = {*unchecked, *closings}
        self.note_entries(shared, key, entries)
        for check in checks:
            for path in sorted(check.openings.keys() & by_path.keys()):
                checked, entry = check.openings[path], by_path[path]
                if supersedes(checked, entry):
                    unchecked.pop(path, None)
                elif path in found and _holds_for(checked, entry) and not _was_closed_since(shared, checked, closings):
                    check.openings[path] = unchecked.pop(path, entry)
                else:  # closed again or opened further, maybe after more was removed
                    del check.openings[path]
        self._begin(shared, key, unchecked, now)

    def note_entries(self, shared: SharedTree, key: BatchKey, entries: PackedEntries) -> None:
        """Learn from a batch what the peer has at the paths that differ. Those may be found only after its arrival."""
        for check in self.of(shared):
            if check.session == key[0]:
                check.note_listed(key[1], entries)
                shared.pending.changes += 1

    def _begin(self, shared: SharedTree, key: BatchKey, openings: dict[TreePath, Entry], now: int) -> None:
        if not openings or (peer := self.ctx.cluster.cluster_state.sessions.get(key[0])) is None:
            return
        self._last_number += 1
        query = SubtreeQuery(peer.session, self._last_number, [])
        is_behind = not (shared.caught_up.with_peer(peer, key[1]) or shared.joining)
        overtaken = dict[TreePath, list[Entry]]()
        for entry in self._files_to_come(shared, key, openings.keys()):
            overtaken.setdefault(entry.path, []).append(entry)
        closings = self._closings_to_come(shared, key, openings.values())
        self._checks.append(OpeningCheck(shared, peer, key[1], query, openings, now, is_behind, overtaken, closings))
        self._send_query(self._checks[-1], False, now)

    def _files_to_come(self, shared: SharedTree, key: BatchKey, openings: Set[TreePath]) -> Iterator[Entry]:
        """See `OpeningCheck.overtaken`."""
        pending = PackedEntries.of([record.entry for record, _ in shared.pending.waiting()])
        for entries in (*self._earlier(shared, key), pending):
            below = {path for path in entries.paths if not openings.isdisjoint(ancestors(path))}
            unpacked = entries.unpacking_at(below).exceptions
            yield from (entry for entry in unpacked if entry.path in below and entry.kind in FILES)

    def _closings_to_come(self, shared: SharedTree, key: BatchKey, entries: Iterable[Entry]) -> _Closings:
        """See `OpeningCheck.closings`. ``entries``: those of the batch with this key."""
        directories = {entry.path: entry for entry in entries if entry.kind is Kind.DIR}
        closings = dict[TreePath, list[Entry]]()
        for earlier in self._earlier(shared, key) if directories else ():
            for old in earlier.exceptions:
                if opens(old, directories.get(old.path)) and is_news(shared.tree.get(old.path), old):
                    closings.setdefault(old.path, []).append(old)
        return closings

    def verdicts(self, shared: SharedTree, candidates: Sequence[Record], now: int) -> dict[Record, Verdict]:
        """The candidates of a commit that open a directory. Begins a check for those that have none."""
        opening = set[int]()
        for key, some in _by_batch(candidates).items():
            closings = self._closings_to_come(shared, key, some)
            for entry in _openings_among(shared, some, closings):
                opening.add(id(entry))
                for check in self.of(shared):
                    if entry.path in check.openings and _was_closed_since(shared, check.openings[entry.path], closings):
                        del check.openings[entry.path]
        if not (records := [record for record in candidates if id(record.entry) in opening]):
            return {}
        self._begin_lacking(shared, records, now)
        verdicts = dict.fromkeys(records, Verdict(is_compared=False))
        checks = [check for check in self.of(shared) if check.is_listed]
        if not checks and not any(record.entry.deleted for record in records):
            return verdicts
        entries = [record.entry for record in candidates]
        trial = make_plan(shared.tree, entries, shared.receives_only, merge_rule(shared))
        for check in checks:
            verdicts |= _verdicts(check, records, entries, trial)
        return verdicts | _of_removed_directories(records, entries, trial)

    def _begin_lacking(self, shared: SharedTree, records: Iterable[Record], now: int) -> None:
        checked = {path for check in self.of(shared) for path in check.openings}
        lacking = dict[TreePath, Record]()
        for record in records:
            if record.path not in checked:
                lacking.setdefault(record.path, record)
        for key, openings in _by_batch(lacking.values()).items():
            self._begin(shared, key, {entry.path: entry for entry in openings}, now)

    def end(self, shared: SharedTree, openings: Iterable[Entry]) -> dict[TreePath, list[TreePath]]:
        """These openings are being committed. The result is for `confine`."""
        checks, unknown = self.of(shared), dict[TreePath, list[TreePath]]()
        for entry in openings:
            for check in checks:
                if check.openings.pop(entry.path, None) is not None:
                    unknown[entry.path] = _unknown_to_writer(check, entry, self.ctx.name)
        self._checks = [check for check in self._checks if check.openings]
        return unknown

    def without_replies(self, session: int, shared: SharedTree, message: Digests, now: int) -> Digests:
        """Take the pieces that reply to queries, and return the others. Raises InvalidPath."""
        replies = set[int]()
        for check in self.of(shared):
            pieces = enumerate(message.pieces if check.session == session else ())
            if taken := {at for at, piece in pieces if check.compare(piece)}:
                replies |= taken
                self._send_query(check, False, now)
                check.due = now if check.is_listed else now + _RETRY
                check.last_reply = now
                shared.pending.changes += check.is_listed
        return Digests(tuple(piece for at, piece in enumerate(message.pieces) if at not in replies))

    def _send_query(self, check: OpeningCheck, again: bool, now: int) -> None:
        for message in check.query.requests(again):
            if self._can_ask(check):
                self.ctx.send_about(check.shared, message, now, check.peer.id)
            check.due = now + _RETRY

    def _can_ask(self, check: OpeningCheck) -> bool:
        return self.ctx.is_syncing_with(check.shared, check.session)

    def handle_timer(self, now: int) -> None:
        """Repeat queries, and ask for the entries that pending openings wait for."""
        for check in list(self._checks):
            if now >= check.due:
                get = check.shared.tree.get
                check.openings = {path: entry for path, entry in check.openings.items() if is_news(get(path), entry)}
            if not check.openings or _is_outdated(check, now) or not self._can_ask(check):
                self._checks.remove(check)
                check.shared.pending.changes += 1
            elif now >= check.due:
                self._repeat(check, now)

    def _repeat(self, check: OpeningCheck, now: int) -> None:
        shared = check.shared
        self._send_query(check, True, now)
        check.due = now + max(_RETRY, (now - check.began) // 4)
        records = [record for path in check.openings for record in shared.pending.at(path)]
        wanted = check.unheard()
        if now - check.began >= _REPORT_AFTER:
            wanted += check.unreceived()
            for record in records:
                record.is_overdue = True
        if check.is_listed and records:
            self.ctx.ask_for(shared, ((path, False) for path in sorted(wanted)), now, check.peer.id)

    def next_deadline(self) -> int | None:
        """When a check has to send something (ns); None if there is none."""
        return earliest(check.due for check in self._checks)

    def cluster_reported(self, event: Event, now: int) -> None:
        """Drop the checks with a peer that is offline."""
        if isinstance(event, PeerOffline):
            for check in [check for check in self._checks if check.session == event.session]:
                self._checks.remove(check)
                check.shared.pending.changes += 1

    def forget(self, shared: SharedTree, now: int) -> None:
        """Drop the checks of a tree."""
        self._checks = [check for check in self._checks if check.shared is not shared]


def _by_batch(records: Iterable[Record]) -> dict[BatchKey, list[Entry]]:
    entries = dict[BatchKey, list[Entry]]()
    for record in records:
        entries.setdefault((record.source.session, record.source.batch), []).append(record.entry)
    return entries


def _is_outdated(check: OpeningCheck, now: int) -> bool:
    if now - check.began >= _MAX_AGE:
        return True
    return now - check.last_reply >= _MAX_UNHEARD and now >= check.due and check.is_listed and bool(check.unheard())


def _verdicts(
    check: OpeningCheck, openings: Iterable[Record], entries: Iterable[Entry], trial: MergePlan
) -> dict[Record, Verdict]:
    """The verdicts on those openings that a complete check covers. ``trial``: the merge of all candidate entries."""
    blockers, awaited = check.blockers(trial), dict[TreePath, set[TreePath]]()
    for entry in entries:
        for path in check.awaiting(entry):
            awaited.setdefault(path, set()).add(entry.path)
    return {
        record: Verdict(True, blockers.get(record.path), awaited.get(record.path, frozenset()))
        for record in openings
        if record.path in check.openings and _holds_for(check.openings[record.path], record.entry)
    }


def _of_removed_directories(
    openings: Iterable[Record], entries: Iterable[Entry], trial: MergePlan
) -> dict[Record, Verdict]:
    """A directory that goes with all its content shows nothing. It needs no comparison, only that content's removal."""
    removed = [record for record in openings if (trial.view(record.path) or record.entry).deleted]
    below = {record.path: set[TreePath]() for record in removed}
    for entry in entries if removed else ():
        for path in below.keys() & ancestors(entry.path):
            below[path].add(entry.path)
    return {record: Verdict(True, None, below[record.path]) for record in removed}


def _holds_for(checked: Entry, entry: Entry) -> bool:
    """Whether the check of one version of a directory is also one of another."""
    return supersedes(checked, entry) or not opens(as_directory(checked), as_directory(entry))


def _was_closed_since(shared: SharedTree, checked: Entry, closings: _Closings) -> bool:
    """Whether a later version stands or is to come. The next opening then needs a new check: more may have gone."""
    versions = shared.tree.get(checked.path), *closings.get(checked.path, ())
    return any(other is not None and supersedes(other, checked) for other in versions)


def _unknown_to_writer(check: OpeningCheck, opening: Entry, own_name: str) -> list[TreePath]:
    """The topmost paths below an opening that its writer could not know. A partial host's is never deliberate."""
    shared, mine = check.shared, check.shared.tree.get(opening.path)
    unsent = [path for path in check.unsent if covers(opening.path, path)]
    is_relayed = opening.host != check.peer.name
    if is_relayed or shared.joining:  # the peer may lack a member's file only because that is under way
        below = [entry for top in unsent for entry in shared.tree.entries(top)]
        own = {entry.path for entry in below if shared.write_counter.is_own(entry.dot[0])}
        if not is_relayed:  # a conflict copy has a dot of its own, and a seeded file that of another host
            own.update(entry.path for entry in below if entry.host == own_name or not shared.may_send(entry.path))
        unsent = [path for path in own if parent(path) not in own]
    rivals = (shared.tree.get(path) for path in check.rivals if covers(opening.path, path))
    unsent += [entry.path for entry in rivals if entry is not None and shared.write_counter.is_own(entry.dot[0])]
    if mine is None or is_deliberate(mine, as_directory(opening)):
        return unsent
    return [*unsent, *shared.parts.hidden_from(check.peer, opening.path)]


def _openings_among(shared: SharedTree, entries: Collection[Entry], closings: _Closings) -> list[Entry]:
    """The entries that may open a directory. A tombstone can if the directory has content, since it lingers then."""
    filled = set(shared.tree.with_children([entry.path for entry in entries if entry.deleted]))
    directories = (entry for entry in entries if entry.kind is Kind.DIR or entry.path in filled)
    return [entry for entry in directories if entry.path in closings or _opens(shared, entry)]


def _opens(shared: SharedTree, entry: Entry) -> bool:
    mine = shared.tree.get(entry.path)
    if mine is None or not opens(mine, as_directory(entry)):
        return False
    may_yield = shared.withholds(entry.path) or entry.path in shared.local_only.known
    return may_yield or opens(mine, as_directory(merge(as_written(mine), as_written(entry)).winner))
