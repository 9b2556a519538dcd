"""`l2sync restore PATH` of kept versions for a `Replica`: the store and the plan are real, the node is not."""

from __future__ import annotations

from l2sync.agent.history.past import Past
from l2sync.agent.history.plan import Plan
from l2sync.agent.history.selection import Selection
from l2sync.modtree import TreePath, to_entry
from l2sync.modtree.access import Access
from l2sync.modtree.acl import mode_of
from l2sync.store.history.kept_content import WantedChunk
from l2sync.store.history.kept_states import Absent
from l2sync.store.history.restore import RestoreResult

from .replica import Replica, chunk_table


def restore_path(
    host: Replica, path: bytes, version: bytes | None = None, absent: Absent | None = None
) -> RestoreResult:
    """Restore by the plan. As the agent does, copy back what that can't commit, and all if the host ``is_held``."""
    history, top = host.store.history, TreePath(path)
    chosen = history.chosen(top, version)
    if host.is_held or (found := history.images(chosen, absent or {})) is None:
        return history.copy_back(chosen, absent or {})
    images, expected = found
    rows = {path: row.packed for path, row in host.store.index.rows(images).items()}
    plan = Plan(Selection(top, only_missing=chosen[0].path != top), Past(0, images), rows, None)
    failed = _commit(host, plan) | {path: step.error for path, step in plan.steps.items() if step.error}
    return expected.with_failures(failed)


def _commit(host: Replica, plan: Plan) -> dict[TreePath, str]:
    entries = []
    for step in plan.pending():
        assert step.wanted is not None, "kept versions delete nothing"
        acl = Access.of(step.wanted).acl
        assert not acl or mode_of(acl) == step.wanted.mode & 0o777, "a scan would never make this entry"
        host.counter += 1
        entries.append(to_entry(step.wanted, step.old, host.store.replica, host.counter, host.name))
    key, entries = host.prepare(entries)
    (table, places), by_path = chunk_table(entries), {entry.path: entry for entry in entries}
    for number in host.missing:
        file, offset = by_path[places[number][0]], places[number][1]
        wanted = WantedChunk(file.path, file.size, file.mtime_ns, offset, table[number].length, table[number].hash)
        (data,) = host.store.history.read_chunks([wanted], False)
        assert data is not None
        host.store.store(key, [(number, data)])
    result = host.commit(key, entries)
    host.unsent += result.applied
    return dict(result.failed)
