"""The incident that no host could record: a kill because the lease ended while the workload was stopping."""

from __future__ import annotations

from l2sync.schema.events import Incident
from l2sync.schema.workloads import Run, Workload


def last_incident(workload: Workload, run: Run) -> Incident | None:
    """The last forced end of a workload. ``run``: its record, read after that run's lock had ended."""
    asked_to_stop = workload.wanted == "stopped" or (workload.generation != run.generation and not workload.forced)
    if not run.token or run.ended_at or not asked_to_stop:
        return run.incident
    text = f"{workload.name} may have been killed on {run.host}: that host lost the lock before it had recorded a stop"
    return Incident("killed", workload.updated_at, text)
