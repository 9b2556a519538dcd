"""What a running agent says of itself to everybody."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from l2sync.agent.control.health import judge
from l2sync.agent.node_runtime import NodeRuntime
from l2sync.schema.status import AttendanceInfo, FailureInfo, NodeInfo, ProgressInfo, Status, TreeInfo

SECRET = "payroll"


@pytest.mark.parametrize("progress", [None, ProgressInfo(1, 2, 3, 4)])
def test_no_path_is_in_what_systemd_shows_to_every_user(progress: ProgressInfo | None) -> None:
    # Given a tree of which each text names a path that only some may see
    reason = f"www: a mass deletion is held here: {SECRET}/2026 (700 entries)"
    failing = (FailureInfo(f"{SECRET}/x", f"{SECRET} is locked", "read", None),)
    tree = TreeInfo("www", "/srv/www", "held", 3, 1, "", 1, reason, 0, failing=failing, progress=progress)
    attendance = AttendanceInfo(1, 1)
    status = judge(Status(NodeInfo(0, "web1", "0", "0"), (), (tree,), False, (reason,), (), {}, attendance=attendance))
    control_service = SimpleNamespace(status=lambda: status)
    # When the agent describes itself for systemd
    told = NodeRuntime.describe(cast(Any, SimpleNamespace(control_service=control_service)))
    # Then it says how things stand, and names none
    assert told.startswith("NOT IN SYNC, 2 of 2 hosts online: www ") and SECRET not in told
