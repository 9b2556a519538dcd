"""Asks those who opened a directory about files that come from a node on which it is still closed (decision 135).

A node may have an opening, but neither a file nor its removal, which came first. Only the opener knows both.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from l2sync.base.time_units import SECOND
from l2sync.frames import Digests, Kind, pack_updtree
from l2sync.modtree import Entry, TreePath, ancestors, child_path, tree_path
from l2sync.modtree.replicas import lineage
from l2sync.node.api import BatchKey
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import is_other_file, opened_here, possible_openers
from .incoming_batch import IncomingBatch
from .merge_plan import is_news
from .pointer_filter import CATCHING_UP
from .probe import Probe, digest_in_pieces, place_of

_RETRY = SECOND
_TIMEOUT = 5 * SECOND
"""Without a reply for so long (ns), the batch is committed without the files. Anti-entropy brings them again."""


@dataclass(slots=True)
class _Inquiry:
    """The question about one batch's files. ``openers``: lineages. Times are in ns."""

    shared: SharedTree
    files: dict[TreePath, Entry]
    openers: set[int]
    probes: list[Probe]
    """One for each opener that is online."""
    replied_at: int
    due: int = 0
    """When requests are repeated."""
    outdated: set[TreePath] = field(default_factory=set)
    """The files of which an opener has another entry."""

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
        files, openers = _in_doubt(batch)
        if not files:
            self.forget(batch.key)
            return False
        inquiry = self._inquiries.get(batch.key)
        if inquiry is None or not openers <= inquiry.openers or not files.keys() <= inquiry.files.keys():
            online = {lineage(state.replica): peer.session for peer, state in self.ctx.sharing(batch.shared)}
            sessions = (online[one] for one in sorted(openers & online.keys()))
            probes = [Probe(session, next(self._numbers), list(map(place_of, files))) for session in sessions]
            inquiry = self._inquiries[batch.key] = _Inquiry(batch.shared, files, openers, probes, now)
            self._request(inquiry, False, now)
        return not inquiry.is_over(now)

    def admit(self, batch: IncomingBatch, entries: list[Entry], now: int) -> tuple[list[Entry], set[TreePath]]:
        """End a batch's inquiry. Returns the entries to commit, and the files of which an absent opener may know more.

        What is left out is added to ``batch.put_off``.
        """
        if (inquiry := self._inquiries.pop(batch.key, None)) is None:
            return entries, set()
        files = _in_doubt(batch)[0].keys()
        left_out = files & inquiry.outdated if inquiry.is_answered else set(files)
        batch.put_off.update(dict.fromkeys(sorted(left_out), CATCHING_UP))
        batch.shared.caught_up.skip(sorted(left_out), now)
        unconfirmed = files - left_out if len(inquiry.probes) < len(inquiry.openers) else set()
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
                payload = pack_updtree(inquiry.shared.tag, 0, message)
                self.ctx.cluster.send(Kind.UPDTREE, payload, now, peers[probe.session])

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


def _in_doubt(batch: IncomingBatch) -> tuple[dict[TreePath, Entry], set[int]]:
    """The new content of a batch in directories that other nodes have opened, and those nodes' lineages."""
    shared = batch.shared
    opened = {
        closed.path: lineages
        for closed in batch.closed
        if (mine := opened_here(shared, closed)) and (lineages := possible_openers(shared, closed, mine))
    }
    files, openers = dict[TreePath, Entry](), set[int]()
    for entry in batch.relevant if opened else ():
        above = opened.keys() & ancestors(entry.path)
        if above and is_other_file(mine := shared.tree.get(entry.path), entry) and is_news(mine, entry):
            files[entry.path] = entry
            openers.update(*(opened[path] for path in above))
    return files, openers


def _compare(inquiry: _Inquiry, path: TreePath, digest: bytes) -> None:
    """An opener has an entry with this digest. One that this node has as well says nothing new."""
    if (file := inquiry.files.get(path)) is None:
        return
    known = (digest_in_pieces(one) for one in (file, inquiry.shared.tree.get(path)) if one is not None)
    if any(digest) and digest not in known:
        inquiry.outdated.add(path)
