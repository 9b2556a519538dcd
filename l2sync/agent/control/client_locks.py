"""Locks that clients of the control socket hold, as `l2sync lock` does."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial

import structlog
import trio

from l2sync.agent.history.marks import Marks
from l2sync.agent.history.settling import has_settled
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.modtree import TreePath
from l2sync.node import api
from l2sync.schema.requests import Named
from l2sync.store.index.deployment_marks import Mark

from .agent_status import AgentStatus
from .lost_locks import LostLocks
from .path_names import PathNames, Refusal

_SETTLING_S = 2.0
Held = list[tuple[str, int]]
"""A client's locks: the tree, and the number of the request that got it."""


class ClientLocks:
    """Gets and releases locks. Each client has a list of those that it holds."""

    def __init__(
        self,
        driver: Driver,
        watches: Mapping[str, TreeWatch],
        naming: PathNames,
        agent_status: AgentStatus,
        lost: LostLocks,
        marks: Marks,
    ) -> None:
        self._driver = driver
        self._watches = watches
        self._naming = naming
        self._agent_status = agent_status
        self._lost = lost
        self._marks = marks
        self._spans = dict[int, Mark]()
        """By the number of a lock: the mark of its deployment."""
        self._log = structlog.get_logger()

    async def lock(self, paths: Iterable[Named], wait: float | None, held: Held, label: str = "") -> None:
        """Lock these paths, and add the locks to ``held``. Raises Refusal if that takes longer than ``wait`` (s).

        What is written from now on is one deployment, with this label.
        """
        wanted, earlier, name = self._naming.place(paths), len(held), None
        await self._acquire(wanted, wait, held)
        for tree, number in held[earlier:]:
            with suppress(Exception):  # earlier writes then count as the lock's
                await self._catch_up(tree)
            self._spans[number] = mark = self._marks.begin_lock(tree, wanted[tree], label, name)
            name = mark.id

    async def _catch_up(self, tree: str) -> None:
        """Return when all changes up to now have versions. Raises a scan's error."""
        await self._watches[tree].catch_up()
        await has_settled(self._driver.node.trees[tree], _SETTLING_S)

    async def _acquire(self, wanted: Mapping[str, list[TreePath]], wait: float | None, held: Held) -> None:
        taken: Held = []
        try:
            with trio.move_on_after(float("inf") if wait is None else wait):
                await self._lost.wait_for_grace(wanted)
                # All nodes lock trees in the order of their names, so that two clients can't block each other.
                for name in sorted(wanted):
                    request = partial(api.LockRequest, tree=name, paths=tuple(wanted[name]))
                    number, answer = await self._driver.ask(request)
                    if not answer.ok:
                        raise Refusal("failed", answer.detail)
                    taken.append((name, number))
                    self._lost.granted(name)
                held += taken
                taken = []
                return
            raise Refusal("timeout", self._holders(wanted))
        finally:
            self.release(taken)

    async def unlock(self, held: Held) -> None:
        """Release all locks of a client."""
        for name in {name for name, _ in held}:
            # Scan before the lock is released, so that the node knows all that was written under it before another
            # node may write there.
            try:
                await self._catch_up(name)
            except Exception as error:
                self._log.warning("unlocked_unseen", tree=name, reason=str(error))
        for name, lock in list(held):
            if (mark := self._spans.pop(lock, None)) is not None:
                await self._marks.end(name, mark)
        while held:
            name, lock = held.pop()
            self._lost.released(name)
            await self._driver.ask(partial(api.UnlockRequest, lock=lock))

    def release(self, held: Held) -> None:
        """Release the locks of a client that has disconnected."""
        for name, number in held:
            if (mark := self._spans.pop(number, None)) is not None:
                self._marks.abandon(name, mark)
            self._lost.released(name)
            self._driver.cancel(number)
        held.clear()

    def _holders(self, wanted: Iterable[str]) -> list[str]:
        names = set(wanted)
        held = [lock for lock in self._agent_status.take().locks if lock.tree in names and lock.granted]
        lines = [f"{lock.holder} has locked {', '.join(lock.paths[:3])} in {lock.tree}" for lock in held]
        lost = sorted(filter(self._lost.in_grace, names))
        lines += [f"the agent has just restarted, and a command may still run under a lock in {name}" for name in lost]
        lines += self._driver.node.disagreeing()
        return list(dict.fromkeys(lines)) or ["not every online host has granted the lock yet: see l2sync status"]
