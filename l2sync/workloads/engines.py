"""The engines that a host can offer."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.schema.workloads import Engine

from .engine import ProcessEngine, WorkloadEngine
from .libvirt_engine import LibvirtEngine
from .systemd_engine import SystemdEngine

_ALL: dict[Engine, type[WorkloadEngine]] = {
    "process": ProcessEngine,
    "systemd": SystemdEngine,
    "libvirt": LibvirtEngine,
}


def offered(names: Iterable[Engine]) -> dict[Engine, WorkloadEngine]:
    """The engines with these names."""
    return {name: _ALL[name]() for name in names}
