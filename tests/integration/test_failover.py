"""Workloads that never stop writing fail over. `tools/soak --failover` measures that."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.rig.failover.kills import site

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.alone]


def test_a_log_and_a_database_go_on_elsewhere_when_their_host_is_killed(place: Path) -> None:
    with site(place, ["log", "sqlite"]) as here:
        time.sleep(9)  # until equal trees at the start of the run qualify no host any more
        # The successors check their data, and that they are alone
        assert here.fail(here.await_replicas()).keys() == {"log", "sqlite"}
