"""The status tells a bridge from a host with another release."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from l2sync.frames import CROSSED, VERSION
from l2sync.node.peers.version_mismatch import VersionMismatches


@pytest.mark.parametrize(("version", "remedy"), [(VERSION | CROSSED, "set `segment`"), (VERSION + 1, "same release")])
def test_a_frame_that_is_refused_for_its_version_gets_the_remedy_that_fits(version: int, remedy: str) -> None:
    logged = []
    mismatches = VersionMismatches(SimpleNamespace(notify=lambda *_, **told: logged.append(told["remedy"])))
    for now in range(2):
        mismatches.hear(b"L2" + bytes([version]), bytes(6), now)
    assert [remedy in text for text in (*logged, *mismatches.status_texts(2))] == [True, True]
