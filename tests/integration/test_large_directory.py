"""Real agents with very many files in one directory."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.rig.agents import Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.deep]
FILES = 20_000


def test_no_host_drops_another_while_a_large_directory_is_synced(cluster: Callable[[int], Cluster]) -> None:
    made = cluster(2)
    made.start()
    made.settle()
    sender, receiver = made.agents
    (sender.tree / "big").mkdir()
    for number in range(FILES):
        (sender.tree / "big" / f"{number:05}").write_text(str(number))
    assert wait((receiver.tree / "big" / f"{FILES - 1:05}").exists, 600)
    made.settle(600)
    made.judge()
    for agent in made.agents:
        log = (agent.place / "log").read_text()
        assert "peer_online" in log and "peer_offline" not in log
