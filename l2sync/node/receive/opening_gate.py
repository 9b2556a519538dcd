"""Opens a directory to more users only after the removals and narrowings that its sender has (decision 135)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence, Set
from itertools import count

from l2sync.base.deadlines import earliest
from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerOffline
from l2sync.frames import Digests
from l2sync.modtree import Entry, Kind, TreePath, ancestors, as_written, covers, merge, parent
from l2sync.modtree.generations import is_deliberate
from l2sync.modtree.merge import supersedes
from l2sync.modtree.opened_directory import FILES, exposes, opens, relies_on, shows
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import BatchKey
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.base.probe import Probe
from l2sync.node.joining.obsolete_entries import merge_rule
from l2sync.node.tree.merge_plan import MergePlan, is_news, make_plan
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import as_directory
from .entry_filter import without_held_paths
from .incoming_batch import IncomingBatch
from .opening_check import OpeningCheck
from .partial_peers import hidden_from
from .pointer_filter import CATCHING_UP, without_early_pointers

_RETRY = SECOND
_REPORT_AFTER = 2 * SECOND
"""A directory that has to stay closed for so long (ns) is listed among the failures."""
_LIFETIME = 120 * SECOND
"""A check is dropped after this time (ns). Anti-entropy then brings the opening again, maybe from another peer."""


class OpeningGate(Component):
    """Checks the directories that incoming batches open, and defers those that would show an outdated file.

    A check begins when a batch's entries arrive, so it normally ends before the commit. Nothing depends on the order in
    which a sender puts its changes. Invariant: a path is among the openings of at most one check.
    """

    def __init__(self, context: Context, batches: Mapping[BatchKey, IncomingBatch]) -> None:
        self.ctx = context
        self._batches = batches
        self._numbers = count(1)
        self._checks: list[OpeningCheck] = []

    def listed(self, batch: IncomingBatch, now: int) -> None:
        """All entries of a batch are known."""
        self._cover(batch, batch.relevant, now)

    def withheld(self, shared: SharedTree) -> set[TreePath]:
        """The paths whose new entries wait for an opening."""
        return {path for check in self._checks_of(shared) for path in check.withheld}

    def _checks_of(self, shared: SharedTree) -> list[OpeningCheck]:
        return [check for check in self._checks if check.shared is shared]

    def _cover(self, batch: IncomingBatch, entries: Iterable[Entry], now: int) -> dict[TreePath, Entry]:
        """Have a check for each opening among these entries of a batch. Returns the openings."""
        shared, checks = batch.shared, self._checks_of(batch.shared)
        listed = PackedEntries.of(entries).unpacking_at({path for check in checks for path in check.openings})
        by_path = {entry.path: entry for entry in listed.exceptions if entry.kind in (Kind.DIR, Kind.TOMBSTONE)}
        known = {*shared.tree.with_children(by_path), *(path for path, entry in by_path.items() if not entry.deleted)}
        found = {path: entry for path, entry in by_path.items() if path in known and _opens(shared, entry)}
        unchecked = dict(found)
        for check in checks:
            if check.session == batch.key[0]:
                check.note_listed(batch.number, batch.entries)
            for path in sorted(check.openings.keys() & by_path.keys()):
                checked, entry = check.openings[path], by_path[path]
                if supersedes(checked, entry):
                    unchecked.pop(path, None)
                elif path in found and not opens(as_directory(checked), as_directory(entry)):
                    check.openings[path] = unchecked.pop(path)
                else:  # closed again or opened further, maybe after more was removed
                    _end(check, path, now)
        if unchecked and (peer := self.ctx.cluster.cluster_state.sessions.get(batch.key[0])) is not None:
            probe = Probe(peer.session, next(self._numbers), [])
            is_behind = not (shared.caught_up.with_peer(peer, batch.number) or shared.joining)
            overtaken = self._overtaken(batch, unchecked.keys())
            self._checks.append(OpeningCheck(shared, peer, batch.number, probe, unchecked, now, is_behind, overtaken))
            self._probe(self._checks[-1], False, now)
        return found

    def _overtaken(self, batch: IncomingBatch, openings: Set[TreePath]) -> dict[TreePath, list[Entry]]:
        """See `OpeningCheck.overtaken`."""
        found = dict[TreePath, list[Entry]]()
        for other in self._batches.values():
            if other.shared is batch.shared and other.key[0] == batch.key[0] and other.number < batch.number:
                below = {path for path in other.relevant.paths if not openings.isdisjoint(ancestors(path))}
                for entry in other.relevant.unpacking_at(below).exceptions:
                    if entry.path in below and entry.kind in FILES:
                        found.setdefault(entry.path, []).append(entry)
        return found

    def admit(
        self, batch: IncomingBatch, entries: Sequence[Entry], now: int
    ) -> tuple[Sequence[Entry], dict[TreePath, list[TreePath]]]:
        """The entries to commit: without the openings that must wait, and with the deferred ones that need no longer.

        What is left out is added to ``batch.put_off``. The second result is for `confine`.
        """
        shared, unknown = batch.shared, dict[TreePath, list[TreePath]]()
        openings = self._cover(batch, entries, now)
        if not (checks := self._checks_of(shared)) and not openings:
            return entries, unknown
        admitted = [entry for entry in entries if entry.path not in openings]
        for check in checks:
            for path in sorted(check.openings.keys() & openings.keys()):
                if is_news(check.deferred.get(path), openings[path]):
                    check.deferred[path] = openings[path]
            deferred = [entry for entry in check.deferred.values() if is_news(shared.tree.get(entry.path), entry)]
            admitted += without_held_paths(batch, deferred)  # a hold may have begun since
        before, rule = None, merge_rule(shared)
        while before != len(admitted):  # an opening may have counted on what another one holds back
            before, plan = len(admitted), make_plan(shared.tree, admitted, shared.receives_only, rule)
            admitted = _without_blocked(checks, batch, admitted, plan, now)
            admitted = list(without_early_pointers(self.ctx, batch, admitted))
        paths = {entry.path for entry in admitted}
        for check in checks:
            for path, entry in list(check.deferred.items()):
                if path in paths or not is_news(shared.tree.get(path), entry):
                    unknown[path] = _unknown_to_writer(check, entry)
                    _end(check, path, now)
        self._drop_ended(now)
        return admitted, unknown

    def without_replies(self, session: int, shared: SharedTree, message: Digests, now: int) -> Digests:
        """Take the pieces that reply to probes, and return the others. Raises InvalidPath."""
        replies = set[int]()
        for check in self._checks_of(shared):
            pieces = enumerate(message.pieces if check.session == session else ())
            if taken := {at for at, piece in pieces if check.compare(piece)}:
                replies |= taken
                self._probe(check, False, now)
                check.due = now if check.is_listed else now + _RETRY
        return Digests(tuple(piece for at, piece in enumerate(message.pieces) if at not in replies))

    def _probe(self, check: OpeningCheck, again: bool, now: int) -> None:
        for message in check.probe.requests(again):
            if self._can_ask(check):
                self.ctx.send_about(check.shared, message, now, check.peer.id)
            check.due = now + _RETRY

    def _can_ask(self, check: OpeningCheck) -> bool:
        """Whether the peer of a check is online, and still syncs the tree."""
        if not any(peer.session == check.session for peer in self.ctx.online()):
            return False
        return not check.peer.pinged or any(peer is check.peer for peer, _ in self.ctx.sharing(check.shared))

    def _drop_ended(self, now: int) -> None:
        """Drop the checks that are done or can't go on, so that another peer may bring their openings."""
        live = (check for check in self._checks if check.openings and now - check.began < _LIFETIME)
        self._checks = list(filter(self._can_ask, live))

    def handle_timer(self, now: int) -> None:
        """Repeat probes, and ask for what deferred openings wait for."""
        self._drop_ended(now)
        for check in self._checks:
            if now < check.due:
                continue
            self._probe(check, True, now)
            check.due = now + max(_RETRY, (now - check.began) // 4)
            if check.is_listed and check.deferred:
                self._ask(check, now)

    def _ask(self, check: OpeningCheck, now: int) -> None:
        """Ask for the paths that openings wait for, and for the openings themselves, to get another commit."""
        shared = check.shared
        blockers = check.blockers(MergePlan(shared.tree))
        wanted = {*check.unheard(), *(check.deferred.keys() - blockers.keys())}
        self.ctx.ask_for(shared, ((path, False) for path in sorted(wanted)), now, check.peer.id)
        for path in sorted(check.deferred.keys() & blockers.keys()) if now - check.began >= _REPORT_AFTER else ():
            reason = f"it is not opened to more users until {display_path(blockers[path])} is in sync"
            shared.path_failures.cannot_apply(path, reason, b"", now)

    def next_deadline(self) -> int | None:
        """When a check has to send something (ns); None if there is none."""
        return earliest(check.due for check in self._checks)

    def cluster_reported(self, event: Event, now: int) -> None:
        """Drop the checks with a peer that is offline."""
        if isinstance(event, PeerOffline):
            self._checks = [check for check in self._checks if check.session != event.session]

    def forget(self, shared: SharedTree, now: int) -> None:
        """Drop the checks of a tree."""
        self._checks = [check for check in self._checks if check.shared is not shared]


def _without_blocked(
    checks: list[OpeningCheck], batch: IncomingBatch, entries: list[Entry], plan: MergePlan, now: int
) -> list[Entry]:
    """Leave out the openings that must wait, and what waits for those in turn."""
    caught_up, blocked, unlisted = batch.shared.caught_up, set[TreePath](), set[TreePath]()
    had_withheld, withheld = any(check.withheld for check in checks), set[TreePath]()
    for check in checks:
        openings = {path for path, entry in check.deferred.items() if not (plan.view(path) or entry).deleted}
        blocked |= openings & check.blockers(plan).keys() if check.is_listed else openings
        unlisted |= set() if check.is_listed else openings
        relying = _relying(check, batch, entries, openings)
        check.withheld |= relying
        withheld |= relying
    if withheld or had_withheld:
        opened = {path for check in checks for path in check.openings}
        ordered = [entry for entry in entries if entry.path not in opened and must_follow(entry)]
        followers = {entry.path for entry in ordered if not any(check.awaits(entry) for check in checks)}
        withheld |= followers
        if len(followers) < len(ordered) and any(entry.is_pointer for entry in ordered):
            # An opening would wait for itself. So the content goes first after all, under the old rights.
            withheld = {entry.path for entry in ordered if had_withheld}
            for check in checks:
                check.withheld, check.may_withhold = set(), False
            if had_withheld:
                caught_up.missed(now)
    # Links may rely on these. They don't wait for an opening that is blocked, which may itself wait for a rename.
    caught_up.skip(sorted(withheld | unlisted), now)
    left_out = blocked | withheld
    batch.put_off.update((path, CATCHING_UP) for path in batch.relevant.paths if path in left_out)
    return [entry for entry in entries if entry.path not in left_out]


def _relying(check: OpeningCheck, batch: IncomingBatch, entries: list[Entry], openings: Set[TreePath]) -> set[TreePath]:
    """The new content that users would get to whom an opening shuts out, if that can't precede it in this commit."""
    get, relying = check.shared.tree.get, set[TreePath]()
    # A host that lacks the change doesn't rely on it.
    sent = map(as_directory, check.deferred.values()) if batch.key[0] == check.session else batch.closed
    pairs = ((new, get(new.path)) for new in sent if check.may_withhold and new.path in openings)
    closing = {new.path: (new, old) for new, old in pairs if old is not None and opens(new, old)}
    if closing and check.is_listed:
        closing = {path: closing[path] for path in closing.keys() & check.blockers(MergePlan(check.shared.tree))}
    for entry in sorted(entries, key=lambda entry: entry.path) if closing else ():
        mine, above = get(entry.path), (closing[top] for top in closing.keys() & ancestors(entry.path))
        # The owner of a log may see its next line. Else that would hold up all pointers.
        reaches = exposes if mine is not None and mine.kind is Kind.FILE and mine.uid == entry.uid else shows
        is_shown = any(relies_on(new, mine, entry) and reaches(new, old, entry) for new, old in above)
        is_orphan = parent(entry.path) in relying and (mine is None or mine.deleted) and not entry.deleted
        if (is_shown or is_orphan) and not check.awaits(entry):
            relying.add(entry.path)
    return relying


def _unknown_to_writer(check: OpeningCheck, opening: Entry) -> list[TreePath]:
    """The topmost paths below an opening that its writer could not know. A partial host's is never deliberate."""
    shared, mine = check.shared, check.shared.tree.get(opening.path)
    unsent = [path for path in check.unsent if covers(opening.path, path)]
    if opening.host != check.peer.name:  # a relay may still lack what the writer has
        below = (entry for top in unsent for entry in shared.tree.entries(top))
        own = {entry.path for entry in below if shared.write_counter.is_own(entry.dot[0])}
        unsent = [path for path in own if parent(path) not in own]
    rivals = (shared.tree.get(path) for path in check.rivals if covers(opening.path, path))
    unsent += [entry.path for entry in rivals if entry is not None and shared.write_counter.is_own(entry.dot[0])]
    if mine is None or is_deliberate(mine, as_directory(opening)):
        return unsent
    return [*unsent, *hidden_from(shared, check.peer, opening.path)]


def _end(check: OpeningCheck, path: TreePath, now: int) -> None:
    del check.openings[path]
    check.deferred.pop(path, None)
    if released := {below for below in check.withheld if check.deferred.keys().isdisjoint(ancestors(below))}:
        check.withheld -= released
        check.shared.caught_up.missed(now)  # later pointers wait for a catch-up, which brings that content


def _opens(shared: SharedTree, entry: Entry) -> bool:
    """Whether an entry may open a directory."""
    mine = shared.tree.get(entry.path)
    if mine is None or not opens(mine, as_directory(entry)):
        return False
    may_yield = shared.withholds(entry.path) or entry.path in shared.local_only.known
    return may_yield or opens(mine, as_directory(merge(as_written(mine), as_written(entry)).winner))
