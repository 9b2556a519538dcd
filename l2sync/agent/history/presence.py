"""Tells the undo logs when they miss the cluster's changes. A restore to such a time uses another host's."""

from __future__ import annotations

from functools import partial

import outcome

from l2sync.agent.runtime.driver import Driver
from l2sync.store.index.undo_log import RowKind, UndoLog


class Presence:
    """Samples the trees of a node. It wakes their threads only if something has changed."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    def note(self) -> None:
        """Take a sample."""
        ctx = self._driver.node.ctx
        for name, executor in self._driver.tree_executors.items():
            shared, log = ctx.trees[name], executor.store.index.undo_log
            peers = [peer for peer, _ in ctx.sharing(shared)]
            is_in_sync = bool(peers) and shared.paused is None and shared.scanned and ctx.in_step(shared)
            follows = is_in_sync or any(map(shared.caught_up.with_peer, peers))
            if shared.paused is not None:
                presence = RowKind.STOPPED
            else:
                presence = RowKind.PRESENT if follows or (peers and log.presence is RowKind.PRESENT) else RowKind.ALONE
            if executor.in_use.is_set() and (presence != log.presence or (is_in_sync and log.may_be_filling)):
                executor.worker.post(partial(_record, log, presence, is_in_sync), _ignore)


def _record(log: UndoLog, presence: RowKind, is_in_sync: bool) -> None:
    log.set_presence(presence)
    if is_in_sync:
        log.set_filling(False)


def _ignore(result: outcome.Outcome[None]) -> None:
    """After an error, the next sample tries again."""
