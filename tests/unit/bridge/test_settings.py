"""The settings of the links to other segments."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.bridge.settings import OverlaySettings
from l2sync.cli.base.gate_settings import gate_faults, read_overlay_settings
from tests.rig.full_config import FULL_CONFIG


@pytest.mark.parametrize(
    ("settings", "key", "reason"),
    [
        (OverlaySettings(listen=("web1:5557",)), "listen", "web1:5557 is not an IP address with a port"),
        (OverlaySettings(overlords=("10.0.0.1",)), "overlords", "not an IP address with a port"),
        (OverlaySettings(coordinator="zookeeper"), "zookeeper", "the coordinator needs it"),
        (OverlaySettings(zookeeper_root="dimint"), "zookeeper_root", "not a ZooKeeper path"),
        (OverlaySettings(zookeeper_user="u"), "zookeeper_password_file", "it is missing"),
        (OverlaySettings(max_rate="50"), "max_rate", "'50' is not a rate"),
    ],
)
def test_what_can_not_work_is_told_with_its_key(settings: OverlaySettings, key: str, reason: str) -> None:
    ((found, told),) = settings.faults()
    assert found == key and reason in told


def test_a_section_with_all_keys_is_read(tmp_path: Path) -> None:
    file = tmp_path / "c"
    file.write_text(FULL_CONFIG)
    assert read_overlay_settings(file).max_rate_bytes() == 6_250_000


def test_a_fault_is_a_warning_because_the_agent_runs_all_the_same(tmp_path: Path) -> None:
    file = tmp_path / "c"
    file.write_text('[overlay]\nsession_s = 1\nlisten = ["web1"]\n')
    (session,) = gate_faults(file)
    assert session.key == "overlay.session_s" and not session.fatal
    file.write_text('[overlay]\nlisten = ["web1"]\n')
    (listen,) = gate_faults(file)
    assert "10.0.1.5:5557" in listen.remedy
