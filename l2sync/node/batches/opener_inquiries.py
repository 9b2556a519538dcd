"""Asks those who opened a directory about files that come from a node on which it is still closed (decision 135).

A node may have an opening, but neither a file nor its removal, which came first. Only the opener knows both.
Symbolic links count as files here. They can't be restricted, so they wait for an opener that is away.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from l2sync.base.time_units import SECOND
from l2sync.frames import Digests
from l2sync.modtree import Entry, Kind, TreePath, ancestors, child_path, tree_path
from l2sync.modtree.generations import is_deliberate
from l2sync.modtree.overtaken import is_overtaken
from l2sync.modtree.replicas import lineage
from l2sync.node.api import BatchKey
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import awaited_hosts, is_other_content, note_wait, opened_here, possible_openers, sessions_of
from .incoming_batch import IncomingBatch
from .merge_plan import is_news
from .pointer_filter import CATCHING_UP
from .probe import Probe, digest_in_pieces, place_of

_RETRY = SECOND
_TIMEOUT = 5 * SECOND
"""Without a reply for so long (ns), the batch is committed without the files. Anti-entropy brings them again."""


@dataclass(slots=True)
class _Doubt:
    """The new content and rights of a batch in directories that are closed at its origin, and open here."""

    files: dict[TreePath, Entry] = field(default_factory=dict)
    openers: set[int] = field(default_factory=set)
    """The lineages of the other nodes that may have opened the directories."""
    unopened: set[TreePath] = field(default_factory=set)
    """The files whose directory no user has opened. It has only lost a conflict."""
    stale: set[TreePath] = field(default_factory=set)
    """The files that are overtaken, or that a joining host has from a member and keeps in its own closed directory."""

    def covers(self, other: _Doubt) -> bool:
        return other.openers <= self.openers and other.files.keys() <= self.files.keys()


@dataclass(slots=True)
class _Inquiry:
    """The question about one batch's files. Times are in ns."""

    shared: SharedTree
    doubt: _Doubt
    probes: list[Probe]
    """One for each opener that is online."""
    awaited: list[str]
    """The `awaited_hosts` when the probes were made."""
    replied_at: int
    due: int = 0
    """When requests are repeated."""
    outdated: set[TreePath] = field(default_factory=set)
    """The files of which an opener has another entry."""
    shown: set[TreePath] = field(default_factory=set)
    """The files that an opener has, too."""

    @property
    def is_answered(self) -> bool:
        return all(probe.is_complete for probe in self.probes)

    def is_over(self, now: int) -> bool:
        return self.is_answered or now - self.replied_at >= _TIMEOUT


class OpenerInquiries:
    """The inquiries of the batches that wait for their commits. ``numbers`` yields those of their probes."""

    def __init__(self, context: Context, numbers: Iterator[int], resume: Callable[[SharedTree, int], None]) -> None:
        """``resume`` is called with a tree and the time when one of its inquiries is over."""
        self.ctx = context
        self._numbers = numbers
        self._resume = resume
        self._inquiries: dict[BatchKey, _Inquiry] = {}

    def holds(self, batch: IncomingBatch, now: int) -> bool:
        """Whether a batch must wait for replies. This begins its inquiry, if it needs one."""
        if not (doubt := _doubt_about(self.ctx, batch)).files:
            self.forget(batch.key)
            return False
        inquiry = self._inquiries.get(batch.key)
        if inquiry is None or not inquiry.doubt.covers(doubt):
            sessions = sessions_of(self.ctx, batch.shared, doubt.openers)
            probes = [Probe(session, next(self._numbers), list(map(place_of, doubt.files))) for session in sessions]
            awaited = awaited_hosts(self.ctx, batch.shared, doubt.openers)
            inquiry = self._inquiries[batch.key] = _Inquiry(batch.shared, doubt, probes, awaited, now)
            self._request(inquiry, False, now)
        return not inquiry.is_over(now)

    def has_doubt(self, batch: IncomingBatch) -> bool:
        """Whether a batch needs an inquiry."""
        return bool(_doubt_about(self.ctx, batch).files)

    def admit(self, batch: IncomingBatch, entries: Sequence[Entry], now: int) -> tuple[Sequence[Entry], set[TreePath]]:
        """End a batch's inquiry. Returns the entries to commit, and the files among them that must be restricted.

        What is left out is added to ``batch.put_off``.
        """
        if (inquiry := self._inquiries.pop(batch.key, None)) is None:
            return entries, set()
        doubt = _doubt_about(self.ctx, batch)
        files = doubt.files.keys()
        is_one_away = len(inquiry.probes) < len(inquiry.doubt.openers)
        # A reply doesn't tell whether the directory is open there, or that node is behind, too. Its own batch will.
        unproven = doubt.stale | (files - doubt.unopened if is_one_away else set())
        from_opener = inquiry.outdated | (inquiry.shown & unproven)
        left_out = files & from_opener if inquiry.is_answered else set(files)
        batch.put_off.update(dict.fromkeys(sorted(left_out), CATCHING_UP))
        for path in sorted(files - left_out) if inquiry.awaited else ():
            if doubt.files[path].kind is Kind.LINK:
                left_out.add(path)
                batch.put_off[path] = note_wait(self.ctx, inquiry.awaited)
                batch.shared.path_failures.cannot_apply(path, batch.put_off[path], b"", now)
        batch.shared.caught_up.skip(sorted(left_out), now)
        unconfirmed = set(files) if is_one_away else doubt.unopened
        return [entry for entry in entries if entry.path not in left_out], unconfirmed

    def take_replies(self, session: int, shared: SharedTree, message: Digests, now: int) -> set[int]:
        """Returns the indexes of the pieces that are replies. Raises InvalidPath."""
        replies, answered = set[int](), False
        for inquiry in self._inquiries.values():
            for probe in inquiry.probes if inquiry.shared is shared else ():
                taken = {at for at, one in enumerate(message.pieces) if probe.session == session and probe.take(one)}
                for piece in (message.pieces[at] for at in taken):
                    for child, digest, _ in piece.names:
                        _compare(inquiry, child_path(tree_path(piece.path), child), digest)
                if taken:
                    replies |= taken
                    inquiry.replied_at, answered = now, answered or inquiry.is_answered
                    self._request(inquiry, False, now)
        if answered:
            self._resume(shared, now)
        return replies

    def _request(self, inquiry: _Inquiry, again: bool, now: int) -> None:
        inquiry.due = now + _RETRY
        peers = {peer.session: peer.id for peer in self.ctx.online()}
        for probe in inquiry.probes:
            for message in probe.requests(again) if probe.session in peers else ():
                self.ctx.send_about(inquiry.shared, message, now, peers[probe.session])

    def handle_timer(self, now: int) -> None:
        """Repeat requests, and resume the commits whose inquiries have timed out."""
        for inquiry in [one for one in self._inquiries.values() if not one.is_answered and now >= one.due]:
            self._request(inquiry, True, now)
            if inquiry.is_over(now):
                self._resume(inquiry.shared, now)

    def next_deadline(self) -> int | None:
        """When a request is repeated next (ns); None if no reply is missing."""
        return min((one.due for one in self._inquiries.values() if not one.is_answered), default=None)

    def forget(self, key: BatchKey) -> None:
        """Drop the inquiry of a batch."""
        self._inquiries.pop(key, None)


def _doubt_about(ctx: Context, batch: IncomingBatch) -> _Doubt:
    shared, doubt = batch.shared, _Doubt()
    pairs = [(closed, mine) for closed in batch.closed if (mine := opened_here(shared, closed))]
    openers = {closed.path: possible_openers(shared, closed, mine) for closed, mine in pairs}
    lost = {closed.path for closed, mine in pairs if not is_deliberate(closed, mine)}
    written = {closed.path for closed, _ in pairs if closed.version.dots}
    sender = next((state.replica for peer, state in ctx.sharing(shared) if peer.id == batch.peer), 0) if pairs else 0
    for entry in batch.relevant if pairs else ():
        above, mine = openers.keys() & ancestors(entry.path), shared.tree.get(entry.path)
        overtaken = is_overtaken(mine, entry, [pair for pair in pairs if pair[0].path in above], sender)
        # A sender that is a possible opener confirms its own file. If it is joining or was rolled back, it sends no
        # newer batch, so the file can only wait for a writer that is online.
        confirms_itself = any(lineage(sender) in openers[path] for path in above)
        if overtaken and confirms_itself:
            overtaken = bool(sessions_of(ctx, shared, {lineage(entry.dot[0])}))
        if above and (overtaken or is_other_content(mine, entry)) and is_news(mine, entry):
            doubt.files[entry.path] = entry
            doubt.openers.update(*(openers[path] for path in above))
            if above & lost:
                doubt.unopened.add(entry.path)
            is_relayed = bool(above & lost) and not entry.found and written.isdisjoint(above & lost)
            if overtaken or (is_relayed and not confirms_itself):
                doubt.stale.add(entry.path)
    return doubt


def _compare(inquiry: _Inquiry, path: TreePath, digest: bytes) -> None:
    """An opener has an entry with this digest. One that this node has as well says nothing new."""
    if (file := inquiry.doubt.files.get(path)) is None or not any(digest):
        return
    if digest == digest_in_pieces(file):
        inquiry.shown.add(path)
    elif (mine := inquiry.shared.tree.get(path)) is None or digest != digest_in_pieces(mine):
        inquiry.outdated.add(path)
