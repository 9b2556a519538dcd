"""The status shows a gate that should run, and does not."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from l2sync.agent.config.file import Config, parse_config
from l2sync.agent.config.template import configuration_text
from l2sync.agent.control.gate_watch import GRACE_S, GateWatch
from l2sync.cli.status.layout import lay_out
from l2sync.cli.status.tables import render_status
from l2sync.schema.check import Level, judged
from l2sync.schema.status import Status


class Host:
    """An agent's watch, with a directory of units and a clock of its own."""

    def __init__(self, units: Path, engines: list[str], default: str = "l2sync.toml") -> None:
        self.units, self.absent_s, self.now = units, GRACE_S, time.time() + 3600
        self.watch = GateWatch(self.config(engines), lambda: self.absent_s, units / default, units, lambda: self.now)

    def config(self, engines: list[str]) -> Config:
        settings = {"gate": {"workloads": engines}}
        text = configuration_text("web", "/etc/key", "eth0", "web1", [("www", "/srv/www")], settings=settings)
        return parse_config(text, str(self.units / "l2sync.toml"))

    def enable(self, unit: str, target: str = "multi-user") -> Path:
        link = self.units / f"{target}.target.wants" / unit
        link.parent.mkdir()
        link.symlink_to(f"../{unit}")
        return link

    def text(self) -> str:
        return "".join(problem.text for problem in self.watch.problems())


def test_an_enabled_gate_is_missed_unless_it_is_starting(tmp_path: Path) -> None:
    host = Host(tmp_path, [])
    assert not host.text()
    link = host.enable("l2sync-gate.service")
    host.now = link.lstat().st_mtime + 1
    assert not host.text()
    host.now += GRACE_S
    assert "the gate is enabled, but does not run" in host.text() and "l2sync service enable gate" in host.text()
    host.absent_s = 11
    assert not host.text(), "systemd restarts it after 10 s"
    host.absent_s = GRACE_S
    link.unlink()
    assert not host.text()


def test_a_gate_on_demand_is_missed_only_while_workloads_need_it(tmp_path: Path) -> None:
    host = Host(tmp_path, [])
    host.enable("l2sync-gate.socket", "sockets")
    assert not host.text()
    host.watch.configure(host.config(["process"]))
    assert not host.text()
    host.now += GRACE_S
    assert "workloads under [gate] needs one" in host.text()
    host.watch.configure(host.config([]))
    assert not host.text()


def test_an_agent_with_another_configuration_misses_no_gate(tmp_path: Path) -> None:
    host = Host(tmp_path, ["process"], default="other.toml")
    host.enable("l2sync-gate.service")
    assert not host.text()


@pytest.mark.parametrize(
    ("option", "missed"), [("--config /etc/b.toml", False), ("--socket=/run/b", False), ("--wait", True)]
)
def test_the_gate_of_another_agent_is_not_missed(tmp_path: Path, option: str, missed: bool) -> None:
    host = Host(tmp_path, [])
    host.enable("l2sync-gate.service")
    (tmp_path / "l2sync-gate.service.d").mkdir()
    (tmp_path / "l2sync-gate.service.d/own.conf").write_text(f"[Service]\nExecStart=/usr/bin/l2sync gate {option}\n")
    assert bool(host.text()) == missed


def test_it_is_a_warning_near_the_top(tmp_path: Path) -> None:
    status = Status(in_sync=True, problems=tuple(Host(tmp_path, ["process"]).watch.problems()))
    assert judged(status, 3600, 0) is Level.WARNING
    assert "no gate runs" in "".join(text for text, _ in lay_out(render_status(status), 200)[2])
