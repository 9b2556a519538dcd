"""Carries out `l2sync diff`: compares trees with each peer by calls, and serves the calls of peers (decision 164)."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import trio
from msgspec.structs import replace

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.agent.scheduler.wording import explain
from l2sync.base.display_path import display_path
from l2sync.cluster import Peer
from l2sync.modtree import ROOT, InvalidPath, TreePath
from l2sync.node.peers.excluded_peers import excluded
from l2sync.node.queries.diff_side import CannotCompare, DiffCall, DiffSide, Page, Unscanned
from l2sync.node.queries.diff_walk import DiffWalk, merged
from l2sync.node.queries.path_state import listed
from l2sync.schema.diff import MAX_DIFFERENCES, DiffReport, HostResult
from l2sync.schema.named import Named
from l2sync.schema.requests import DiffQuery
from l2sync.schema.status import AwayInfo, Difference

from .path_names import PathNames, Refusal

SCAN_WAIT_S = 1.0
"""How long a user's comparison waits for the scans that are pending, on each side."""
_POLL_S = 0.02
_MAX_NAMED = 10


class Outcome(NamedTuple):
    """The comparison of one tree with one host. ``is_known``: whether either has anything at the path."""

    result: HostResult
    differences: Sequence[Difference] = ()
    is_known: bool = False


class DiffRequests:
    """Answers `DiffQuery` and `DiffCall`. It starts no scan, and changes nothing."""

    def __init__(
        self, driver: Driver, watches: Mapping[str, TreeWatch], naming: PathNames, clock: Callable[[], int]
    ) -> None:
        self._driver, self._node = driver, driver.node
        self._watches, self._naming, self._clock = watches, naming, clock
        driver.peer_calls.serve(DiffCall, self._serve)

    async def answer(self, query: DiffQuery, away: Sequence[AwayInfo]) -> DiffReport:
        """Compare with the online hosts. ``away``: the other expected ones. Raises Refusal."""
        trees, top = self._place(query.where)
        hosts, outcomes = self._hosts(query.host, away), list[Outcome]()
        known_trees = {absent.name: absent.trees for absent in away if absent.trees}

        async def compare(tree: str, host: str) -> None:
            if tree in known_trees.get(host, trees):
                outcomes.append(await self.compare(tree, top, host, MAX_DIFFERENCES, query.timeout_s, waits=True))

        async with trio.open_nursery() as nursery:
            for tree in trees:
                for host in hosts:
                    nursery.start_soon(compare, tree, host)
        results = sorted((outcome.result for outcome in outcomes), key=lambda result: (result.tree, result.node))
        result = _overall({result.state for result in results})
        if result == "same" and top and not any(outcome.is_known for outcome in outcomes):
            raise Refusal("not_found", f"no host syncs {trees[0]}:{display_path(top)}: see l2sync why")
        differences = merged(difference for outcome in outcomes for difference in outcome.differences)
        return DiffReport(self._node.ctx.name, result, tuple(differences), tuple(results))

    def _place(self, where: Named | None) -> tuple[list[str], TreePath]:
        """The trees and the path that an argument means. Links above the path are followed. Raises Refusal."""
        if where is None:
            return self._naming.trees(None), ROOT
        if where.real and self._naming.means_path(Named(where.real)):
            where = replace(where, path=where.real)
        tree, top = self._naming.tree_or_path(where)
        if (pattern := self._node.trees[tree].setup.exclude.why(top)) is not None:
            raise Refusal("not_found", f"this host excludes {pattern} from {tree}: run the command on another one")
        return [tree], top

    def _hosts(self, wanted: str | None, away: Iterable[AwayInfo]) -> list[str]:
        """The hosts to compare with. Raises Refusal."""
        ctx = self._node.ctx
        hosts = sorted({peer.name for peer in ctx.online()} | {absent.name for absent in away})
        if wanted == ctx.name:
            raise Refusal("unknown_host", f"{wanted} is this host: name another one")
        if wanted is not None and wanted not in hosts and wanted not in ctx.absent():
            others = listed(hosts, _MAX_NAMED) or "none"
            raise Refusal("unknown_host", f"no host is named {wanted!r}; the other hosts are: {others}")
        return hosts if wanted is None else [wanted]

    async def compare(self, tree: str, top: TreePath, host: str, limit: int, timeout_s: float, waits: bool) -> Outcome:
        """Find up to ``limit`` differences from one host. ``waits``: see `SCAN_WAIT_S`."""
        if (obstacle := self._obstacle(tree, top, host)) is not None:
            return Outcome(HostResult(tree, host, *obstacle))
        walk = DiffWalk(tree, self._node.trees[tree].tag, self._node.ctx.name, host, top, limit)
        failure: str | None = f"the comparison did not end within {timeout_s:g} s"
        with trio.move_on_after(timeout_s):
            failure = await self._walk(walk, waits)
        differences = walk.differences()
        if failure is None and walk.more and not differences:
            failure = "too much has changed: name a directory"
        if failure is not None:
            return Outcome(HostResult(tree, host, "not compared", failure, bool(differences)), differences)
        state = "differs" if differences else "unsure" if walk.unscanned else "same"
        return Outcome(HostResult(tree, host, state, "; ".join(walk.unscanned), walk.more), differences, walk.is_known)

    def _peer(self, host: str) -> Peer | None:
        return next((peer for peer in self._node.ctx.online() if peer.name == host), None)

    def _obstacle(self, tree: str, top: TreePath, host: str) -> tuple[str, str] | None:
        """State and text of the result, if the pings show that a host can't be compared."""
        shared, peer = self._node.trees[tree], self._peer(host)
        if peer is None or not peer.pinged:
            return "not compared", "it is offline" if peer is None else "it has not announced its trees yet"
        if all(state.tree != shared.name_tag for state in peer.trees):
            return "absent", "it does not have the tree"
        for exclusion in excluded(self._node.ctx, shared):
            if exclusion.node == host and not exclusion.paused:
                return "not compared", exclusion.text
        pattern = shared.parts.excluded_by(peer).why(top)
        return None if pattern is None else ("absent", f"it excludes {pattern}")

    async def _walk(self, walk: DiffWalk, waits: bool) -> str | None:
        """Walk to the end. Returns why that is impossible; None if it was done."""
        if waits:
            await self._await_scans(walk.tag)
        while (call := walk.next_call()) is not None:
            try:
                page = await self._driver.peer_calls.call(walk.peer, replace(call, waits=waits), Page, math.inf)
            except CallFailed as error:
                return "; ".join([str(error), *self._last_announced(walk)])
            try:
                side = self._side(walk.tag, walk.peer)
            except CannotCompare as error:
                return f"{walk.own}: {error}"
            try:
                walk.take(page, side)
            except CannotCompare as error:
                return str(error)
        return None

    def _last_announced(self, walk: DiffWalk) -> Iterator[str]:
        """What the pings say of a host that can't be asked, such as one of an earlier release."""
        shared = self._node.trees[walk.tree]
        for peer, state in self._node.ctx.comparable(shared):
            if peer.name == walk.peer:
                yield f"by its last report, its tree {'is the same' if state.digest == shared.digest else 'differs'}"

    async def _serve(self, call: DiffCall) -> Page:
        if call.waits and call.top is not None:
            await self._await_scans(call.tag)
        try:
            return self._side(call.tag, call.caller).page(call)
        except (CannotCompare, InvalidPath) as error:
            raise CallFailed(str(error)) from None

    def _watch(self, tag: int) -> TreeWatch | None:
        shared = self._node.ctx.by_tag.get(tag)
        return None if shared is None or shared.paused is not None else self._watches[shared.name]

    async def _await_scans(self, tag: int) -> None:
        with trio.move_on_after(SCAN_WAIT_S):
            while (watch := self._watch(tag)) is not None and watch.owed() is not None:  # noqa: ASYNC110
                await trio.sleep(_POLL_S)

    def _side(self, tag: int, peer: str) -> DiffSide:
        """Raises CannotCompare."""
        node, unscanned = self._node, Unscanned()
        if (watch := self._watch(tag)) is not None and (summary := watch.owed()) is not None:
            scheduler, now = watch.scheduler, self._clock()
            paths = {path: explain(scheduler, path, now) or "being scanned" for path in scheduler.pending.deferrals()}
            unscanned = Unscanned(summary, paths)
        return DiffSide(node.ctx, (node.outgoing_batches, node.incoming_batches), tag, peer, unscanned)


def _overall(states: set[str]) -> str:
    """`DiffReport.result`. As for diff(1), trouble outweighs a difference."""
    if "not compared" in states:
        return "incomplete"
    if "differs" in states:
        return "differs"
    return "same" if states - {"absent"} == {"same"} else "incomplete"
