"""How a command stops: it gets all its time, and a kill shows in the exit reason."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from l2sync.base.time_units import SECOND
from l2sync.process.boot_clock import boot_time
from l2sync.process.guard import GRACE_PERIOD
from l2sync.process.output import Output
from l2sync.schema.workloads import Workload
from l2sync.workloads.engine import KILL_REASONS, ProcessEngine
from tests.unit.agent.fakes import until

pytestmark = pytest.mark.slow


async def stop_below_a_wrapper(place: Path, on_term: str, grace: int) -> str:
    """Stop a program whose parent dies of SIGTERM at once; returns the exit reason."""
    (place / "program").write_text(f"trap '{on_term}' TERM; : >ready; while :; do sleep 0.1; done")
    shop = Workload(name="shop", command=("sh", "-c", "sh program; true"))
    running = await ProcessEngine().start(shop, 7, str(place), Output())
    running.end_at(boot_time() + 100 * SECOND, boot_time() + 100 * SECOND)
    await until((place / "ready").exists, 60)
    running.end_at(boot_time(), boot_time() + grace)
    with trio.fail_after(100):
        return await running.wait()


@pytest.mark.system
async def test_a_program_below_a_wrapper_gets_the_whole_stop_timeout(tmp_path: Path) -> None:
    save = f"sleep {GRACE_PERIOD // SECOND + 1}; : >saved; exit"
    assert await stop_below_a_wrapper(tmp_path, save, 60 * SECOND) not in KILL_REASONS
    assert (tmp_path / "saved").exists()


async def test_a_kill_below_a_wrapper_is_a_kill(tmp_path: Path) -> None:
    assert await stop_below_a_wrapper(tmp_path, "", SECOND // 2) in KILL_REASONS
