"""The registry of workload engines."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from l2sync.schema.workloads import Engine

from .confinement import Confinement
from .engine import ProcessEngine, WorkloadEngine
from .libvirt_engine import LibvirtEngine
from .systemd_engine import SystemdEngine


def create_engines(
    names: Iterable[Engine], confinement: Confinement, users: tuple[str, ...]
) -> dict[Engine, WorkloadEngine]:
    """Instantiate the named engines. ``users``: as whom the engine ``systemd`` may run commands."""
    factories: dict[Engine, Callable[[], WorkloadEngine]] = {
        "process": lambda: ProcessEngine(confinement=confinement),
        "systemd": lambda: SystemdEngine(users),
        "libvirt": LibvirtEngine,
    }
    return {name: factories[name]() for name in names}
