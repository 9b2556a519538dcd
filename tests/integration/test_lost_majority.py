"""What a survivor says while the quorum loses one member after the other, and gets one back."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.rig.agents import wait

from .test_workloads import site

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]


def test_a_workload_without_a_majority_is_reported_as_stopped(place: Path) -> None:
    with site(place) as here:
        survivor, second, third = here.cluster.agents

        def shows(state: str) -> bool:
            return [one["state"] for one in (survivor.status() or {}).get("workloads", ())] == [state]

        def has(code: str) -> bool:
            return code in [one["code"] for one in (survivor.status() or {}).get("problems", ())]

        here.command("add", "idle", "--host", "web0", "--", "sleep", "600")
        here.cut_power(third)
        assert wait(lambda: has("away") and has("redundancy"))
        assert "web2 is still a member of the quorum" in survivor.ask("forget", "web2").stdout
        survivor.ask_until(["L2SYNC WARNING", "the quorum lacks web2, and loses its majority"], "status", "--check")

        second.end()
        assert wait(lambda: shows("stopped: no majority"))
        checked = survivor.ask("status", "--check")
        assert checked.returncode == 2 and checked.stdout.startswith("L2SYNC CRITICAL - idle stopped: no majority; ")
        assert wait(lambda: "idle is stopped: no majority" in str((survivor.status() or {}).get("latest")))

        second.start()
        assert wait(lambda: shows("running") and not has("majority")), here.logs()
