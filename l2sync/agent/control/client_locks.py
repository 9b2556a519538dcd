"""Locks that clients of the control socket hold, as `l2sync lock` does."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial

import structlog
import trio

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.node import api
from l2sync.schema.requests import Named

from .agent_status import AgentStatus
from .lost_locks import LostLocks
from .path_names import PathNames, Refusal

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
    ) -> None:
        self._driver = driver
        self._watches = watches
        self._naming = naming
        self._agent_status = agent_status
        self._lost = lost
        self._log = structlog.get_logger()

    async def lock(self, paths: Iterable[Named], wait: float | None, held: Held) -> None:
        """Lock these paths, and add the locks to ``held``. Raises Refusal if that takes longer than ``wait`` (s)."""
        wanted = self._naming.place(paths)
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
                await self._watches[name].catch_up()
            except Exception as error:
                self._log.warning("unlocked_unseen", tree=name, reason=str(error))
        while held:
            name, lock = held.pop()
            self._lost.released(name)
            await self._driver.ask(partial(api.UnlockRequest, lock=lock))

    def release(self, held: Held) -> None:
        """Release the locks of a client that has disconnected."""
        for name, number in held:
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
        return list(dict.fromkeys(lines)) or ["not every online node has agreed yet"]
