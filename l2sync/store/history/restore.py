"""Copies kept versions into the tree, as a user would: a scan then finds them. The versions stay kept.

This undoes a mass deletion. Other restores are committed by their plan, unless the result can't be synced.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass, field

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath, name
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import make
from l2sync.store.root.root_guard import pausing
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Raced, Swapper

from .kept import Kept
from .kept_states import KeptState, KeptStates
from .restore_directories import CannotRestore
from .versions import Keeping

_LABEL = "restore"


@dataclass(slots=True)
class RestoreResult:
    """The result of a restore.

    ``changed``: the paths to be scanned. ``failed``: those that were not restored, with the reason. ``narrowed``: those
    that came back for their owner only, with the reason and the remedy.
    """

    changed: list[TreePath] = field(default_factory=list)
    failed: dict[TreePath, str] = field(default_factory=dict)
    narrowed: dict[TreePath, str] = field(default_factory=dict)

    def summary(self) -> str:
        """One line on the paths that did not come back as they were; empty if there are none."""
        reasons = self.failed or self.narrowed
        if not reasons:
            return ""
        counts = ((len(self.failed), "refused"), (len(self.narrowed), "restored for the owner only"))
        path = min(reasons)
        totals = ", ".join(f"{count:,} {what}" for count, what in counts if count)
        return f"{totals}; {display_path(path)}: {reasons[path]}"

    def with_failures(self, failed: dict[TreePath, str]) -> RestoreResult:
        """This expected result, after further paths have failed."""
        narrowed = {path: reason for path, reason in self.narrowed.items() if path not in failed}
        return RestoreResult([path for path in self.changed if path not in failed], self.failed | failed, narrowed)


def for_each_state(states: KeptStates, result: RestoreResult, use: Callable[[KeptState], None]) -> None:
    """Call ``use`` for each version that may come back, and note all failures and narrowed versions in the result.

    Raises OSError if the whole tree has a problem.
    """
    for kept in states.versions:
        try:
            use(state := states.of(kept))
        except CannotRestore as error:
            result.failed[kept.path] = str(error)
        except OSError as error:
            if pausing(error, states.beneath.home.private):
                raise
            result.failed[kept.path] = error.strerror or str(error)
        else:
            if state.narrowed:
                result.narrowed[kept.path] = state.narrowed


def copy_back(states: KeptStates, swapper: Swapper, keeping: Keeping) -> RestoreResult:
    """Put copies of versions in place. What stands there becomes a kept version. Raises OSError."""
    batch, result = StagedBatch(swapper.beneath, _LABEL), RestoreResult()

    def put(state: KeptState) -> None:
        path = state.kept.path
        if state.standing is not None and keeping.too_large(state.standing):
            raise CannotRestore("the file there is larger than keep_versions_size: move it away first")
        for level in state.levels:
            if level.missing is not None:
                states.above.make(level, swapper, batch)
                result.changed.append(level.path)
        if state.entry is not None:
            directory, staged = states.above.checked.enter_for(path), _stage(state.entry, state.kept, batch)
            try:
                swapper.put(staged, batch.at(path), name(path), directory, state.standing, keeping.of(path, _LABEL))
            except Raced:
                raise CannotRestore("it is being changed at this moment: try again") from None
            os.fsync(directory)
            result.changed.append(path)

    try:
        for_each_state(states, result, put)
        states.above.end()
        keeping.sync()
    finally:
        batch.close()
    return result


def _stage(entry: Entry, kept: Kept, batch: StagedBatch) -> bytes:
    """Stage a copy of a kept file or link. Returns its name."""
    if entry.kind is Kind.LINK:
        make(entry, staged := batch.fresh_name(), batch.at(entry.path), batch.beneath.system(entry.path).xattrs)
        return staged
    with opened(batch.beneath.open(kept.place, READ)) as source:
        staged = batch.copy_open(entry, source, entry.size).name
    batch.sync()
    return staged
