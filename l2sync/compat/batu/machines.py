"""Conversion between workloads and batu's VM records."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from l2sync.schema.workloads import UNIT, Workload, WorkloadInfo

from .arguments import BatuError, split_command
from .responses import timestamp

_GIB = 1 << 30
_TEXTS = ("nickname", "start_command")
_CORES = ("cpu_core", "cpu_physical_core")
_NUMBERS = (*_CORES, "cpu_virtual_core", "main_memory", "disk_memory")
_MAX_NUMBER = 1_000_000


def to_machine(workload: Workload) -> dict[str, Any]:
    """A workload as a VM record, with the fields of all batu versions. Units are GiB and CPUs."""
    cores, extra = _int_if_whole(workload.cpu), workload.extra
    return {
        "id": workload.number,
        "nickname": extra.get("nickname", workload.name),
        "cpu_core": cores,
        "cpu_physical_core": cores,
        "cpu_virtual_core": extra.get("cpu_virtual_core", cores),
        "main_memory": _int_if_whole(workload.memory / _GIB),
        "disk_memory": extra.get("disk_memory", 0),
        "start_command": _command_of(workload),
        "createdAt": timestamp(int(workload.created_at * 1000)),
        "updatedAt": timestamp(int(workload.updated_at * 1000)),
    }


def to_stats(info: WorkloadInfo) -> dict[str, Any]:
    """A VM's state and resource usage, in CPUs and GiB. None: unknown on this host."""
    memory = info.memory_used
    return {
        "id": info.workload.number,
        "nickname": info.workload.extra.get("nickname", info.workload.name),
        "state": info.state,
        "host": info.host or None,
        "since": timestamp(int(info.since * 1000)) if info.since else None,
        "restarts": info.restarts,
        "cpu_used": info.cpu_used,
        "memory_used": None if memory is None else round(memory / _GIB, 3),
        "in_sync": info.in_sync,
        "why": info.why,
    }


def to_workload(data: Any, name: str, tree: str) -> Workload:
    """The workload, initially stopped, for a VM record. ``name`` and ``tree`` are defaults. Raises BatuError."""
    fields = _required_fields(data)
    texts = {key: str(fields[key]) for key in _TEXTS}
    numbers = {key: _number(key, fields[key]) for key in _NUMBERS if fields.get(key)}
    cores = numbers.get("cpu_core") or numbers["cpu_physical_core"]
    extra: dict[str, int | float | str] = {"nickname": texts["nickname"], "disk_memory": numbers["disk_memory"]}
    if "cpu_virtual_core" in numbers:
        extra["cpu_virtual_core"] = numbers["cpu_virtual_core"]
    workload = Workload(
        name=name,
        tree=str(fields.get("tree", tree)),
        wanted="stopped",
        cpu=float(cores),
        memory=int(numbers["main_memory"] * _GIB),
        extra=extra,
    )
    return _with_command(workload, texts["start_command"])


def _required_fields(data: Any) -> Mapping[str, Any]:
    """The fields, if all are there that a VM needs. Raises Refusal."""
    fields = data if isinstance(data, dict) else {}
    filled = all(map(fields.get, ("main_memory", "disk_memory"))) and any(map(fields.get, _CORES))
    if not filled or not all(isinstance(fields.get(key) or None, str | int | float) for key in _TEXTS):
        raise BatuError("not fill data field")
    return fields


def _number(name: str, value: Any) -> int | float:
    """Parse a positive number, which may be given as a string. Raises BatuError."""
    try:
        number = float(value)
    except (TypeError, ValueError, OverflowError):
        number = 0
    if not 0 < number <= _MAX_NUMBER:
        raise BatuError(f"{name} is no number from 1 to {_MAX_NUMBER}")
    return _int_if_whole(number)


def _int_if_whole(number: float) -> int | float:
    """The number as an integer if it is one, because clients compare it with what they have sent."""
    return int(number) if number == int(number) else number


# --- commands --------------------------------------------------------------------------------------


def _with_command(workload: Workload, text: str) -> Workload:
    """The workload with this command. ``virsh start`` and ``systemctl start`` name a VM and a unit. Raises Refusal.

    Such a command ends at once, while what it has started goes on. So it can't be the workload itself.
    """
    words = split_command(text)
    match words:
        case ["virsh", "start", name]:
            return replace(workload, engine="libvirt", unit=name)
        case ["systemctl", "start", unit] if unit.startswith(UNIT):
            return replace(workload, engine="systemd", unit=unit.removeprefix(UNIT).removesuffix(".service"))
    return replace(workload, engine="process", command=tuple(words))


def _command_of(workload: Workload) -> str:
    name = workload.unit or workload.name
    match workload.engine:
        case "libvirt":
            return shlex.join(["virsh", "start", name])
        case "systemd":
            return shlex.join(["systemctl", "start", UNIT + name])
    return shlex.join(workload.command)
