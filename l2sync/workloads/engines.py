"""The registry of workload engines."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.schema.workloads import Engine

from .engine import ProcessEngine, WorkloadEngine
from .libvirt_engine import LibvirtEngine
from .systemd_engine import SystemdEngine

_ENGINE_TYPES: dict[Engine, type[WorkloadEngine]] = {
    "process": ProcessEngine,
    "systemd": SystemdEngine,
    "libvirt": LibvirtEngine,
}


def create_engines(names: Iterable[Engine]) -> dict[Engine, WorkloadEngine]:
    """Instantiate the named engines."""
    return {name: _ENGINE_TYPES[name]() for name in names}
