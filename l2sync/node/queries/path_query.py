"""Asks all nodes what they have at a path, for ``l2sync why``, and answers when they ask."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from l2sync.base.display_path import display_path
from l2sync.cluster import Event, PeerOffline, PeerState
from l2sync.frames import MOST_BELOW, MOST_NOTES, NOID, Kind, Message, Note, Query, Remark, Report, Standing
from l2sync.modtree import TreePath, tree_path
from l2sync.node.api import Answer, CancelRequest, DiskEvent, Explain, Explained, Request, WhyRequest
from l2sync.node.base.component import Component, Sender
from l2sync.node.base.context import Context
from l2sync.node.peers.excluded_peers import excluded, refusal
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.path_report import Explanation, NodeAccount, RemarkInfo, TroubleInfo

from .path_state import OF_MOUNT, PathState
from .path_version import compare, newest_of, standing, version_info
from .status_builder import StatusBuilder

_MOST_LOOKS_PER_PEER = 16
_MOST_PATIENCE = 600_000_000_000


@dataclass(slots=True)
class _PathQuery:
    """A question of this node. ``waiting``: sessions that have not answered. ``reports``: answers by session."""

    request: int
    shared: SharedTree
    path: TreePath
    deadline: int
    waiting: set[int]
    mine: Report | None = None
    reports: dict[int, Report] = field(default_factory=dict)


@dataclass(slots=True)
class _Look:
    """A path that the disk is looking at, for a question of a peer or of this node.

    ``session`` and ``number`` name the question; ``peer`` is -1 for this node.
    """

    session: int
    peer: int
    number: int
    shared: SharedTree
    path: TreePath


class PathQueries(Component):
    """The questions of this node's users, and those of its peers."""

    messages = (Query, Report)

    def __init__(self, context: Context, path_state: PathState, status_builder: StatusBuilder) -> None:
        self.ctx, self.path_state, self.status_builder = context, path_state, status_builder
        self._open: dict[int, _PathQuery] = {}
        self._looks: dict[int, _Look] = {}
        self._numbers = 0
        self._tokens = 0

    def receive(self, sender: Sender, message: Message, now: int) -> None:
        """A peer asks or answers. Raises InvalidPath."""
        match message:
            case Query():
                self.query(sender.id, sender.session, message, now)
            case Report():
                self.report(sender.session, message, now)

    # --- this node's questions --------------------------------------------------------------------

    def submit(self, request: Request, now: int) -> None:
        """A user asks, or no longer waits for the answer."""
        match request:
            case WhyRequest():
                self.ask(request, now)
            case CancelRequest(number):
                self._open = {key: one for key, one in self._open.items() if one.request != number}

    def ask(self, request: WhyRequest, now: int) -> None:
        """Ask all online nodes and this node's disk. The `Answer` follows when all have reported, or time is up."""
        if (shared := self.ctx.trees.get(request.tree)) is None:
            self.ctx.emit(Answer(request.request, False, f"no tree is named {request.tree!r}"))
            return
        self._numbers = self._numbers % 0xFFFFFFFF + 1
        number, session = self._numbers, self.ctx.cluster.session
        waiting = {peer.session for peer in self.ctx.online()}
        patience = min(max(request.patience, 0), _MOST_PATIENCE)
        self._open[number] = _PathQuery(request.request, shared, request.path, now + patience, waiting)
        if waiting:
            self.ctx.cluster.send(Kind.QUERY, Query(number, shared.tag, request.path).pack(), now)
        self._look(_Look(session, -1, number, shared, request.path))

    def report(self, session: int, report: Report, now: int) -> None:
        """A peer has answered a question."""
        question = self._open.get(report.number)
        if question is not None and session in question.waiting:
            question.waiting.discard(session)
            question.reports[session] = report
            self._conclude(report.number, now)

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer is offline: neither wait for its answer nor answer its questions."""
        if not isinstance(event, PeerOffline):
            return
        self._looks = {token: look for token, look in self._looks.items() if look.session != event.session}
        for number, question in list(self._open.items()):
            if event.session in question.waiting:
                question.waiting.discard(event.session)
                self._conclude(number, now)

    # --- peers' questions -------------------------------------------------------------------------

    def query(self, peer: int, session: int, query: Query, now: int) -> None:
        """A peer asks about a path. Raises InvalidPath."""
        path = tree_path(query.path)
        if (shared := self.ctx.by_tag.get(query.tree)) is None:
            reason = refusal(self.ctx, peer, query.tree)
            remarks = () if reason is None else (Remark(Note.PAUSED, reason),)
            self.ctx.cluster.send(Kind.REPORT, Report(query.number, bool(remarks), None, remarks).pack(), now, peer)
        elif sum(look.session == session for look in self._looks.values()) >= _MOST_LOOKS_PER_PEER:
            self.ctx.counters["queries_refused"] += 1
        else:
            self._look(_Look(session, peer, query.number, shared, path))

    # --- the disk ---------------------------------------------------------------------------------

    def _look(self, look: _Look) -> None:
        self._tokens += 1
        self._looks[self._tokens] = look
        self.ctx.emit(Explain(look.shared.name, self._tokens, look.path))

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The disk has looked at a path, which completes this node's own answer."""
        if not isinstance(event, Explained) or (look := self._looks.pop(event.token, None)) is None:
            return
        ignored = look.shared.ignored
        entry = (ignored.compared if look.path in ignored.leftovers else look.shared.tree).get(look.path)
        below, in_trouble = self.path_state.below(look.shared, look.path)
        report = Report(
            look.number,
            True,
            standing(entry) if entry is not None else None,
            self.path_state.remarks(look.shared, look.path, event, now),
            below,
            in_trouble,
        )
        if look.session == self.ctx.cluster.session:
            if (question := self._open.get(look.number)) is not None:
                question.mine = report
                self._conclude(look.number, now)
            return
        asker = self.ctx.cluster.peers.get(look.peer)
        if asker is not None and asker.session == look.session:
            self.ctx.cluster.send(Kind.REPORT, report.pack(), now, look.peer)

    def forget(self, shared: SharedTree, now: int) -> None:
        """The disk's answers about this tree are dropped from now on, so nothing may wait for them."""
        self._looks = {token: look for token, look in self._looks.items() if look.shared is not shared}

    # --- time and results -------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Answer the questions whose time is up, with what has come."""
        for number, question in list(self._open.items()):
            if question.deadline <= now:
                self._conclude(number, now, late=True)

    def next_deadline(self) -> int | None:
        """When the time of the first question is up (ns); None if there is none."""
        return min(question.deadline for question in self._open.values()) if self._open else None

    def _conclude(self, number: int, now: int, late: bool = False) -> None:
        question = self._open[number]
        if not late and (question.waiting or question.mine is None):
            return
        del self._open[number]
        self.ctx.emit(Answer(question.request, True, data=self._explanation(question, now)))

    def _explanation(self, question: _PathQuery, now: int) -> Explanation:
        reports = [report for report in (question.mine, *question.reports.values()) if report and not _ignores(report)]
        newest = newest_of(report.standing for report in reports if report.standing is not None)
        nodes = [self._own_account(question, newest)]
        nodes += self._accounts(question, newest, now)
        agreeing = "same", "excluded", "ignored", "no tree", "unreachable"
        same = all(node.state in agreeing for node in nodes) or newest is None
        return Explanation(
            question.shared.name,
            display_path(question.path),
            tuple(nodes),
            next((version_info(report) for report in reports if report.standing is newest), None),
            tuple(self.status_builder.locks(question.shared, question.path)),
            same and not any(node.state == "silent" for node in nodes),
        )

    def _own_account(self, question: _PathQuery, newest: Standing | None) -> NodeAccount:
        cluster = self.ctx.cluster
        number = cluster.id if cluster.id != NOID else None
        if (pattern := question.shared.setup.exclude.why(question.path)) is not None:
            return _excluding(self.ctx.name, number, pattern, here=True)
        return _account(self.ctx.name, number, question.mine, newest, here=True)

    def _accounts(self, question: _PathQuery, newest: Standing | None, now: int) -> Iterator[NodeAccount]:
        mismatches = {one.node: one.text for one in excluded(self.ctx, question.shared) if not one.paused}
        for peer in sorted(self.ctx.cluster.peers.values(), key=lambda one: (one.name, one.session)):
            report = question.reports.get(peer.session)
            if report is None and peer.state is not PeerState.ONLINE:
                yield NodeAccount(peer.name, peer.id, False, "unreachable", last_seen_s=(now - peer.last_seen) / 1e9)
            elif peer.name in mismatches:
                remark = RemarkInfo("options", mismatches[peer.name])
                yield NodeAccount(peer.name, peer.id, False, "other options", remarks=(remark,))
            elif (pattern := question.shared.parts.excluded_by(peer).why(question.path)) is not None:
                yield _excluding(peer.name, peer.id, pattern)
            else:
                yield _account(peer.name, peer.id, report, newest)


def _excluding(name: str, number: int | None, pattern: str, here: bool = False) -> NodeAccount:
    return NodeAccount(name, number, here, "excluded", remarks=(RemarkInfo("excluded", pattern),))


def _account(
    name: str, number: int | None, report: Report | None, newest: Standing | None, here: bool = False
) -> NodeAccount:
    if report is None:
        return NodeAccount(name, number, here, "silent")
    if not report.known:
        return NodeAccount(name, number, here, "no tree")
    state = "none"
    if _ignores(report):
        state = "ignored"
    elif report.standing is not None and newest is not None:
        state = compare(report.standing, newest)
    return NodeAccount(
        name,
        number,
        here,
        state,
        version_info(report),
        tuple(
            RemarkInfo(_subject(remark), remark.text, remark.again_s if remark.again_s >= 0 else None)
            for remark in report.remarks[:MOST_NOTES]
            if remark.about is not Note.OWNER
        ),
        tuple(
            TroubleInfo(display_path(one.path), one.about.name.lower(), one.text) for one in report.below[:MOST_BELOW]
        ),
        report.in_trouble,
    )


def _ignores(report: Report) -> bool:
    """Whether a node ignores the path. One of 0.3.0 then reports a version that its disk need not have."""
    return any(remark.about is Note.IGNORED for remark in report.remarks)


def _subject(remark: Remark) -> str:
    return "mounted" if remark.again_s == OF_MOUNT else remark.about.name.lower()
