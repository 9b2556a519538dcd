"""The configuration of the demonstration's nodes."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

from l2sync.agent.config.file import load_config
from l2sync.cli.base.gate_settings import read_overlay_settings
from l2sync.cli.demo.nodes import DemoNode


def test_agent_and_gate_can_read_the_configuration_for_several_segments(tmp_path: Path) -> None:
    node = DemoNode("node1", Mock(interface="eth0", address="10.80.0.1"), tmp_path / "n", "rack1")
    node.prepare(tmp_path / "key", ["10.80.1.1:5557"])
    assert load_config(node.folder / "l2sync.toml").cluster.segment == "rack1"
    settings = read_overlay_settings(node.folder / "l2sync.toml")
    assert (settings.listen, settings.overlords) == (("10.80.0.1:5557",), ("10.80.1.1:5557",))
