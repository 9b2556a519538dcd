"""Conversion between workloads and batu's VM records."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from l2sync.schema.workloads import Workload, WorkloadInfo

from .arguments import BatuError
from .responses import timestamp
from .start_command import command_of, with_command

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
        "cpu_physical_core": extra.get("cpu_physical_core", cores),
        "cpu_virtual_core": extra.get("cpu_virtual_core", cores),
        "main_memory": extra.get("main_memory", _int_if_whole(workload.memory / _GIB)),
        "disk_memory": extra.get("disk_memory", 0),
        "start_command": command_of(workload),
        **({"tree": workload.tree} if workload.tree else {}),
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


def with_record(workload: Workload, data: Any) -> Workload:
    """The workload with the fields of a VM record. All that batu does not know stays as it is. Raises BatuError."""
    fields = _required_fields(data)
    numbers = {key: _number(key, fields[key]) for key in _NUMBERS if fields.get(key)}
    cores = numbers.get("cpu_core") or numbers["cpu_physical_core"]
    memory = int(numbers["main_memory"] * _GIB)
    # ``extra`` keeps what was sent wherever the workload's own fields would not give it back.
    implied = {"cpu_core": cores, "cpu_physical_core": cores, "main_memory": memory / _GIB}
    zeros = {key: 0 for key in ("cpu_physical_core", "cpu_virtual_core") if fields.get(key) == 0}
    extra = {key: value for key, value in workload.extra.items() if key not in _NUMBERS}
    extra |= {key: value for key, value in (numbers | zeros).items() if value != implied.get(key)}
    extra["nickname"] = str(fields["nickname"])
    tree = str(fields.get("tree", workload.tree))
    workload = replace(workload, tree=tree, cpu=float(cores), memory=memory, extra=extra)
    return with_command(workload, str(fields["start_command"]))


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
    except TypeError, ValueError, OverflowError:
        number = 0
    if not 0 < number <= _MAX_NUMBER:
        raise BatuError(f"{name} is no number from 1 to {_MAX_NUMBER}")
    return _int_if_whole(number)


def _int_if_whole(number: float) -> int | float:
    """The number as an integer if it is one, because clients compare it with what they have sent."""
    return int(number) if number == int(number) else number
