"""Commands as children of the gate."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest
import trio

from l2sync.process.boot_clock import boot_time
from l2sync.process.descendants import with_environment
from l2sync.process.output import Output
from l2sync.schema.workloads import Workload
from l2sync.workloads.engine import ProcessEngine
from tests.unit.agent.fakes import until

pytestmark = pytest.mark.slow
SECOND = 1_000_000_000


async def test_a_command_ends_in_time_though_its_guard_stands_still(tmp_path: Path) -> None:
    script = f"setsid sleep 101 & echo $PPID $! $$ >{tmp_path}/new; mv {tmp_path}/new {tmp_path}/pids; sleep 100"
    shop = Workload(name="shop", command=("sh", "-c", script))
    running = await ProcessEngine().start(shop, 7, "/", Output())
    running.end_at(boot_time() + 60 * SECOND, boot_time() + 60 * SECOND)
    with trio.fail_after(30):
        while not (tmp_path / "pids").exists():  # noqa: ASYNC110  a shell writes it
            await trio.sleep(0.02)
    guard, *commands = map(int, (tmp_path / "pids").read_text().split())
    os.kill(guard, signal.SIGSTOP)
    for _ in range(5000):  # more than a pipe takes: the gate must not stand still, too
        running.end_at(boot_time(), boot_time() + SECOND // 2)
    # A process with the same token, as of another cluster on this host
    with subprocess.Popen(["sleep", "100"], env={**os.environ, "L2SYNC_TOKEN": "7"}) as other:  # noqa: ASYNC220
        try:
            with trio.fail_after(30):
                assert await running.wait() == "its guard was ended by signal 9"
            assert not set(commands) & set(with_environment(b"L2SYNC_TOKEN=7")), "their memory is gone already"
            await until(lambda: not any(map(works, commands)), 30)
            assert other.poll() is None
        finally:
            other.kill()


async def test_a_command_that_the_host_does_not_take_says_why() -> None:
    shop = Workload(name="shop", command=("true", "x" * 200_000))
    assert "Argument list too long" in await (await ProcessEngine().start(shop, 7, "/", Output())).wait()


def works(pid: int) -> bool:
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False
