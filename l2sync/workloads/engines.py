"""The registry of workload engines."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from l2sync.schema.workloads import Engine

from .confinement import Confinement
from .engine import ProcessEngine, WorkloadEngine
from .libvirt_engine import LibvirtEngine
from .systemd_engine import SystemdEngine


def create_engines(names: Iterable[Engine], confinement: Confinement) -> dict[Engine, WorkloadEngine]:
    """Instantiate the named engines."""
    factories: dict[Engine, Callable[[], WorkloadEngine]] = {
        "process": lambda: ProcessEngine(confinement=confinement),
        "systemd": SystemdEngine,
        "libvirt": LibvirtEngine,
    }
    return {name: factories[name]() for name in names}
