"""Names the first paths of a difference that lasts, for the status and a failing flush (decision 164).

It has no timer. It learns of differences from the statuses that are taken anyway, and compares once when one has
lasted. After that it compares only for a client that asks.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

import structlog
import trio
from msgspec.structs import replace

from l2sync.base.display_path import named_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import ROOT, TreePath
from l2sync.node.queries.diff_side import IN_TRANSFER
from l2sync.node.queries.diff_walk import merged
from l2sync.node.queries.requests import OTHER_VERSION
from l2sync.schema.status import Difference, LackInfo, Status, TreeInfo
from l2sync.schema.wording import some_names

from .diff_requests import Outcome

LASTING = 10 * SECOND
QUIET = 2 * SECOND
"""Hosts are not compared for so long after a transfer between them was seen (ns): their digests follow it."""
FRESH = 5 * SECOND
"""A younger result (ns) is not renewed."""
STALE = 15 * SECOND
"""An older one is not shown."""
WAIT_S = 1.0
"""The longest time by which a comparison may delay a request."""
TIMEOUT_S = 10.0
MAX_NAMED = 5

Compare = Callable[[str, TreePath, str, int, float, bool], Awaitable[Outcome]]
"""See `DiffRequests.compare`."""


@dataclass(slots=True)
class _Pair:
    """One tree and a host that differs in it. Times are in ns."""

    due_at: int
    compared_at: int | None = None
    is_wanted: bool = False
    """Whether a comparison is queued, or runs."""
    differences: Sequence[Difference] = ()
    more: bool = False
    _lacks: Sequence[LackInfo] = ()
    _advanced_at: int = 0

    def note_transfer(self, lacks: Sequence[LackInfo], now: int) -> None:
        """Postpone comparisons while either host receives something, unless that has stalled for `LASTING`."""
        if lacks != self._lacks:
            self._lacks, self._advanced_at = lacks, now
        if lacks:
            self.due_at = max(self.due_at, min(now + QUIET, self._advanced_at + LASTING))


class LastingDifferences:
    """The trees and hosts that differ from this host, and their first paths. `run` must run."""

    def __init__(self, compare: Compare, clock: Callable[[], int]) -> None:
        self._compare, self._clock = compare, clock
        self._pairs: dict[tuple[str, str], _Pair] = {}
        self._queue, self._queued = trio.open_memory_channel[tuple[str, str, _Pair]](float("inf"))  # one for each pair
        self._ended = trio.Event()

    def completed(self, status: Status) -> Status:
        """Note which hosts differ. Returns the status with the first paths of those that have for long."""
        if status.in_sync:
            self._pairs.clear()
            return status
        self._note(status, self._clock())
        self._request(renew=False)
        trees = tuple(map(self._with_paths, status.trees))
        return replace(status, trees=trees, reasons=tuple(with_paths(status.reasons, trees)))

    async def refresh(self) -> bool:
        """Renew the paths for a client, after `completed`. Returns whether it has waited for any."""
        self._request(renew=True)
        if not (wanted := [pair for pair in self._pairs.values() if pair.is_wanted]):
            return False
        with trio.move_on_after(WAIT_S):
            while any(pair.is_wanted for pair in wanted):
                await self._ended.wait()
        return True

    async def run(self) -> None:
        """Carry out comparisons until cancelled."""
        async with trio.open_nursery() as nursery:
            async for tree, host, pair in self._queued:
                nursery.start_soon(self._update, tree, host, pair)

    def _note(self, status: Status, now: int) -> None:
        pairs = {}
        for tree in status.trees:
            for host in _differing(status, tree):
                pair = pairs[tree.name, host] = self._pairs.get((tree.name, host)) or _Pair(now + LASTING)
                pair.note_transfer([lag for lag in tree.lacks if lag.node in (host, status.node.name)], now)
        self._pairs = pairs

    def _request(self, renew: bool) -> None:
        now = self._clock()
        for (tree, host), pair in self._pairs.items():
            is_outdated = pair.compared_at is None or (renew and now - pair.compared_at >= FRESH)
            if is_outdated and now >= pair.due_at and not pair.is_wanted:
                pair.is_wanted = True
                self._queue.send_nowait((tree, host, pair))

    async def _update(self, tree: str, host: str, pair: _Pair) -> None:
        try:
            outcome = await self._compare(tree, ROOT, host, MAX_NAMED, TIMEOUT_S, False)
            pair.differences = [difference for difference in outcome.differences if difference.causes != (IN_TRANSFER,)]
            pair.more = outcome.result.more
        except Exception as error:  # it must not end the sync (decision 52)
            structlog.get_logger().error("control_request_failed", exc_info=error)
        pair.compared_at, pair.is_wanted = self._clock(), False
        self._ended.set()
        self._ended = trio.Event()

    def _with_paths(self, tree: TreeInfo) -> TreeInfo:
        oldest = self._clock() - STALE
        pairs = (pair for (name, _), pair in self._pairs.items() if name == tree.name and pair.differences)
        recent = [pair for pair in pairs if (pair.compared_at or 0) > oldest]
        if not recent:
            return tree
        found = merged(difference for pair in recent for difference in pair.differences)
        more = len(found) > MAX_NAMED or any(pair.more for pair in recent)
        return replace(tree, differences=tuple(found[:MAX_NAMED]), more_differences=more)


def _differing(status: Status, tree: TreeInfo) -> Iterator[str]:
    """The online hosts whose files may differ from this one's. Changes that are not sent are in no digest."""
    holders = {hold.by for hold in tree.held}
    has_unsent = tree.local_changes or status.node.name in holders
    for peer in status.peers:
        if tree.name in peer.trees and (tree.name not in peer.trees_in_sync or has_unsent or peer.name in holders):
            yield peer.name


def with_paths(reasons: Iterable[str], trees: Iterable[TreeInfo]) -> list[str]:
    """Reasons with a sentence on each tree's differences. It replaces those that only count entries."""
    lines = list(reasons)
    for tree in trees:
        if tree.differences:
            hosts = sorted({host for difference in tree.differences for host in difference.hosts})
            vague = tuple(f"{tree.name}: {host} {OTHER_VERSION}" for host in hosts)
            paths = ", ".join(dict.fromkeys(named_path(difference.path) for difference in tree.differences))
            who = f"{some_names(hosts)} {'differs' if len(hosts) == 1 else 'differ'}"
            text = f"{tree.name}: {who} in {paths}{' and more' * tree.more_differences}; see `l2sync diff {tree.name}`"
            lines = [*(line for line in lines if not line.startswith(vague)), text]
    return lines
