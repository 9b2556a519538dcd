"""Opens a directory to more users only when its content is as on the node that sent the opening (decision 135)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count

from l2sync.base.deadlines import earliest
from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, Peer, PeerOffline
from l2sync.frames import Digests
from l2sync.modtree import Entry, Kind, Target, TreePath, ancestors, as_written, merge
from l2sync.modtree.generations import is_deliberate
from l2sync.modtree.merge import supersedes
from l2sync.modtree.opened_directory import FILES, opens, relies_on
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replicas import lineage
from l2sync.node.api import DiskEvent, Observed
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import as_directory, awaited_hosts, is_other_content, note_wait, possible_openers, sessions_of
from .entry_filter import without_held_paths
from .incoming_batch import IncomingBatch
from .merge_plan import MergePlan, is_news, make_plan
from .opener_inquiries import OpenerInquiries
from .opening_check import OpeningCheck
from .pointer_filter import CATCHING_UP, without_early_pointers
from .probe import Probe

_DIRECTORY_OR_GONE = (Kind.DIR, Kind.TOMBSTONE)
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

    def __init__(self, context: Context, resume: Callable[[SharedTree, int], None]) -> None:
        """``resume``: see `OpenerInquiries`."""
        self.ctx = context
        self._numbers = count(1)
        self.inquiries = OpenerInquiries(context, self._numbers, resume)
        self._checks: list[OpeningCheck] = []

    def listed(self, batch: IncomingBatch, now: int) -> None:
        """All entries of a batch are known."""
        for check in self._checks_of(batch.shared):
            if check.session == batch.key[0]:
                check.note_listed(batch.entries)
        self._cover(batch, batch.relevant, now)

    def withheld(self, shared: SharedTree) -> set[TreePath]:
        """The paths whose new entries wait for an opening."""
        pairs = ((path, check.deferred.keys()) for check in self._checks_of(shared) for path in check.withheld)
        return {path for path, deferred in pairs if not deferred.isdisjoint(ancestors(path))}

    def _checks_of(self, shared: SharedTree) -> list[OpeningCheck]:
        return [check for check in self._checks if check.shared is shared]

    def _cover(self, batch: IncomingBatch, entries: Iterable[Entry], now: int) -> dict[TreePath, Entry]:
        """Have a check for each opening among these entries. Returns the openings."""
        shared, checks = batch.shared, self._checks_of(batch.shared)
        listed = PackedEntries.of(entries).unpacking_at({path for check in checks for path in check.openings})
        by_path = {entry.path: entry for entry in listed.exceptions if entry.kind in _DIRECTORY_OR_GONE}
        found = {path: by_path[path] for path in shared.tree.with_children(by_path) if _opens(shared, by_path[path])}
        unchecked = dict(found)
        for check in checks:
            for path in sorted(check.openings.keys() & by_path.keys()):
                known, entry = check.openings[path], by_path[path]
                if supersedes(known, entry):
                    unchecked.pop(path, None)
                elif path in found and not opens(as_directory(known), as_directory(entry)):
                    check.openings[path] = unchecked.pop(path)
                else:  # closed again or opened further, maybe after more was removed
                    _end(check, path)
        if unchecked:
            self._checks.append(self._new_check(batch, unchecked, now))
            self._probe(self._checks[-1], False, now)
        return found

    def _new_check(self, batch: IncomingBatch, openings: dict[TreePath, Entry], now: int) -> OpeningCheck:
        shared = batch.shared
        states = [state for peer, state in self.ctx.sharing(shared) if peer.id == batch.peer]
        sends_only = any(state.state & TreeFlag.SENDS for state in states)
        pairs = [(mine, as_directory(one)) for one in openings.values() if (mine := shared.tree.get(one.path))]
        openers = set[int]().union(*(possible_openers(shared, *pair) for pair in pairs))
        others = set() if sends_only else openers.difference(lineage(state.replica) for state in states)
        lost = {mine.path for mine, one in pairs if shared.withholds(mine.path) or not is_deliberate(mine, one)}
        probe = Probe(batch.key[0], next(self._numbers), [])
        origin = self.ctx.cluster.cluster_state.sessions.get(batch.key[0])
        return OpeningCheck(shared, probe, openings, now, sends_only, others, lost, peer=origin)

    def admit(self, batch: IncomingBatch, entries: Sequence[Entry], now: int) -> Sequence[Entry]:
        """The entries to commit: without the openings that must wait, and with the deferred ones that need no longer.

        What is left out is added to ``batch.put_off``.
        """
        shared = batch.shared
        openings = self._cover(batch, entries, now)
        if not (checks := self._checks_of(shared)):
            return entries
        admitted = [entry for entry in entries if entry.path not in openings]
        for check in checks:
            check.give_up_names(now)
            for path in sorted(check.openings.keys() & openings.keys()):
                if is_news(check.deferred.get(path), openings[path]):
                    check.deferred[path] = openings[path]
            if not _is_behind(batch, check):
                deferred = [one for one in check.deferred.values() if is_news(shared.tree.get(one.path), one)]
                admitted += without_held_paths(batch, deferred)  # a hold may have begun since
        before = None
        while before != len(admitted):  # an opening may have counted on what another one holds back
            before, plan = len(admitted), make_plan(shared.tree, admitted, shared.receives_only)
            for check in checks:
                check.note_conflicts(admitted, plan)
                admitted = _without_blocked(check, batch, admitted, plan, now)
            admitted = list(without_early_pointers(self.ctx, batch, admitted))
        paths = {entry.path for entry in admitted}
        withheld = [one for one in entries if one.path not in paths and any(one.path in c.withheld for c in checks)]
        for check in checks:
            check.note_withheld(withheld if check.session == batch.key[0] else ())
            admitted += (one for one in check.restrictions(now) if one.path not in paths)
            for path, entry in list(check.deferred.items()):
                if path in paths or not is_news(shared.tree.get(path), entry):
                    _end(check, path)
                    if check.withheld:  # later pointers wait for a catch-up, which brings that content
                        shared.caught_up.missed(now)
        self._drop_ended(now)
        return admitted

    def committed(self, batch: IncomingBatch, targets: Sequence[Target], now: int) -> None:
        """A stage of a batch's commit has ended. Its new files may be older than an opening that is being checked."""
        for check in self._checks_of(batch.shared):
            if _is_behind(batch, check):
                check.note_added(one.entry.path for one in targets if is_other_content(one.expected, one.entry))
                self._probe(check, False, now)

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """Compare the files that users have written in a directory since it has lost a conflict, too."""
        for check in self._checks_of(shared):
            if check.lost and isinstance(event, Observed):
                check.note_added(one.path for one in event.observations if one.kind in FILES)
                self._probe(check, False, now)

    def without_replies(self, session: int, shared: SharedTree, message: Digests, now: int) -> Digests:
        """Take the pieces that reply to probes, and return the others. Raises InvalidPath."""
        replies = set[int]()
        for check in (one for one in self._checks_of(shared) if one.session == session):
            if taken := {at for at, piece in enumerate(message.pieces) if check.compare(piece)}:
                replies |= taken
                self._probe(check, False, now)
                check.due = now if check.is_listed else now + _RETRY
        for check in self._checks_of(shared):
            if taken := {at for at, piece in enumerate(message.pieces) if check.link_inquiry.take(session, piece)}:
                replies |= taken
                self._probe_openers(check, False, now)
        replies |= self.inquiries.take_replies(session, shared, message, now)
        return Digests(tuple(piece for at, piece in enumerate(message.pieces) if at not in replies))

    def _probe(self, check: OpeningCheck, again: bool, now: int) -> None:
        for message in check.probe.requests(again):
            if (peer := self._peer(check)) is not None:
                self.ctx.send_about(check.shared, message, now, peer.id)
            check.due = now + _RETRY

    def _probe_openers(self, check: OpeningCheck, again: bool, now: int) -> None:
        peers = {peer.session: peer.id for peer in self.ctx.online()}
        for probe in check.link_inquiry.probes:
            for message in probe.requests(again) if probe.session in peers else ():
                self.ctx.send_about(check.shared, message, now, peers[probe.session])

    def _peer(self, check: OpeningCheck) -> Peer | None:
        """The peer of a check; None if it is offline, or no longer syncs the tree."""
        peer = next((peer for peer in self.ctx.online() if peer.session == check.session), None)
        shares = peer is not None and (not peer.pinged or any(one is peer for one, _ in self.ctx.sharing(check.shared)))
        return peer if shares else None

    def _drop_ended(self, now: int) -> None:
        """Drop the checks that are done or can't go on, so that another peer may bring their openings."""
        self._checks = [one for one in self._checks if one.openings and now - one.began < _LIFETIME and self._peer(one)]

    def handle_timer(self, now: int) -> None:
        """Repeat probes, and ask for what deferred openings wait for."""
        self.inquiries.handle_timer(now)
        self._drop_ended(now)
        for check in self._checks:
            if now < check.due:
                continue
            self._probe(check, True, now)
            check.due = now + max(_RETRY, (now - check.began) // 4)
            if check.is_listed and check.deferred:
                self._ask(check, now)

    def _ask(self, check: OpeningCheck, now: int) -> None:
        """Ask for the differing paths, and for the openings that are free or wait for new content, to get a commit."""
        shared, check.asked_at = check.shared, check.asked_at or now
        blockers = check.blockers(MergePlan(shared.tree))
        wanted = {*check.withheld, *check.unheard(), *(check.deferred.keys() - blockers.keys())}
        if (peer := self._peer(check)) is not None:
            self.ctx.ask_for(shared, ((path, False) for path in sorted(wanted)), now, peer.id)
        links, openers = check.doubtful_links(), check.other_openers
        awaited = awaited_hosts(self.ctx, shared, openers)
        check.link_inquiry.update(links, sessions_of(self.ctx, shared, openers), awaited, self._numbers)
        self._probe_openers(check, True, now)
        waiting = {above: link for link in sorted(links if awaited else ()) for above in ancestors(link)}
        blockers |= waiting
        for path in sorted(check.deferred.keys() & blockers.keys()) if now - check.began >= _REPORT_AFTER else ():
            reason = f"it is not opened to more users until {display_path(blockers[path])} is in sync"
            reason += f": {note_wait(self.ctx, awaited)}" if path in waiting else ""
            shared.path_failures.cannot_apply(path, reason, b"", now)

    def next_deadline(self) -> int | None:
        """When a check or an inquiry has to send something (ns); None if there is none."""
        return earliest((self.inquiries.next_deadline(), *(check.due for check in self._checks)))

    def cluster_reported(self, event: Event, now: int) -> None:
        """Drop the checks with a peer that is offline."""
        if isinstance(event, PeerOffline):
            self._checks = [check for check in self._checks if check.session != event.session]

    def forget(self, shared: SharedTree, now: int) -> None:
        """Drop the checks of a tree."""
        self._checks = [check for check in self._checks if check.shared is not shared]


def _without_blocked(
    check: OpeningCheck, batch: IncomingBatch, entries: list[Entry], plan: MergePlan, now: int
) -> list[Entry]:
    """Leave out a check's openings that must wait, and the new content below those that also keep somebody out.

    That content follows in another commit: this one may fail to close the directory.
    """
    shared = batch.shared
    blocked = {path for path in check.deferred if not (plan.view(path) or check.deferred[path]).deleted}
    closing = {path for path in blocked if opens(as_directory(check.deferred[path]), shared.tree.get(path))}
    below = ((one, top) for one in entries if closing for top in closing.intersection(ancestors(one.path)))
    new = [(one, top) for one, top in below if relies_on(check.deferred[top], shared.tree.get(one.path), one)]
    # An opening needs the subdirectories that close or get a new owner. They go along once nothing else blocks it.
    along = {one.path for one, _ in new if _is_needed(shared.tree.get(one.path), one)}
    withheld = {one.path for one, _ in new if not check.is_listed or one.path not in along}
    if check.is_listed and withheld:
        blocked = set()  # the caller plans again without that content, whose conflicts must not block its opening
    elif check.is_listed and blocked:
        blocked &= check.blockers(plan).keys()
        waiting = blocked | check.blockers(MergePlan(shared.tree), along).keys() if along else blocked
        withheld = {one.path for one, top in new if top in waiting}
    check.withheld.update((one.path, one) for one in entries if one.path in withheld)
    withheld |= check.followers(entries, now)
    # Links may rely on these. They don't wait for an opening that is blocked, which may itself wait for a rename.
    shared.caught_up.skip(sorted(withheld if check.is_listed else withheld | blocked), now)
    left_out = blocked | withheld
    batch.put_off.update((one.path, CATCHING_UP) for one in batch.relevant if one.path in left_out)
    return [one for one in entries if one.path not in left_out]


def _is_needed(mine: Entry | None, theirs: Entry) -> bool:
    return mine is not None and mine.kind is theirs.kind is Kind.DIR and (opens(theirs, mine) or theirs.uid != mine.uid)


def _is_behind(batch: IncomingBatch, check: OpeningCheck) -> bool:
    """Whether a batch's origin lacked one of a check's openings. Its files must be compared before they are shown."""
    openings = ((closed, check.openings.get(closed.path)) for closed in batch.closed)
    return any(opening is not None and opens(closed, as_directory(opening)) for closed, opening in openings)


def _end(check: OpeningCheck, path: TreePath) -> None:
    del check.openings[path]
    check.deferred.pop(path, None)


def _opens(shared: SharedTree, entry: Entry) -> bool:
    """Whether an entry may open a directory that isn't empty."""
    mine = shared.tree.get(entry.path)
    if mine is None or not opens(mine, as_directory(entry)) or not any(shared.tree.undeleted_children(entry.path)):
        return False
    may_yield = shared.withholds(entry.path) or entry.path in shared.local_only.known
    return may_yield or opens(mine, as_directory(merge(as_written(mine), as_written(entry)).winner))
