"""Generates docs/reference/api.md from the types and docstrings of the gate's operations."""

from __future__ import annotations

from pathlib import Path

from l2sync.client.queue_receiver import QueueReceiver
from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.operation import Operation
from l2sync.gate.api.operations.queues import Queues
from l2sync.gate.api.operations.workloads import Workloads
from l2sync.gate.api.routes import Api
from l2sync.workloads.supervisor import Supervisor

from . import notice

INTRODUCTION = """\
# API operations

All paths are below `/l2sync/v1`. [HTTP API](../api.md) has the conventions, and
[Access control](../gate.md#access-control) the roles. `GET /l2sync/v1/openapi.json` describes every field."""


def operations() -> list[Operation]:
    """All operations of a gate."""
    nowhere = Path("/nowhere")
    link = TrioClient(nowhere)
    workloads = Workloads(link, Supervisor(link, {}))
    return Api(nowhere, [workloads, Queues(link, QueueReceiver(nowhere))]).operations()


def rows() -> str:
    """The table."""
    lines = ["| operation | role | takes | does |", "| --- | --- | --- | --- |"]
    for one in sorted(operations(), key=lambda one: one.path):
        takes = ", ".join(f"`{field}`" for field in one.takes.__struct_fields__ if field not in one.in_path)
        text = " ".join(one.text.partition("\n\n")[0].split()).rstrip(".")
        lines.append(f"| `{one.method} {one.path}` | {one.role.name.lower()} | {takes} | {text} |")
    return "\n".join(lines) + "\n"


def pages() -> dict[str, str]:
    """The page, by its path."""
    return {"docs/reference/api.md": "\n\n".join([notice("the operations in l2sync/gate"), INTRODUCTION, rows()])}
