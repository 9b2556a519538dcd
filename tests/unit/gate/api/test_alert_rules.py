"""The rules and the dashboard in docs/monitoring fit the metrics, as Prometheus' own tool sees them."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest
from prometheus_client import generate_latest

from l2sync.gate.api.metrics import Metrics
from tests.unit.cli.screens import JOINED

from .test_monitoring import QUORUM, STATUS

PLACE = Path(__file__).parents[4] / "docs/monitoring"
RULES = PLACE / "l2sync.rules.yml"
TESTED = """\
rule_files: [{rules}]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {{series: 'l2sync_in_sync{{instance="web1"}}', values: "0x60"}}
      - {{series: 'l2sync_nodes_expected{{instance="web1"}}', values: "2x60"}}
      - {{series: 'l2sync_nodes_online{{instance="web1"}}', values: "1x20 0x40"}}
      - {{series: 'l2sync_tree_held{{instance="web1", tree="www"}}', values: "0x30 1x30"}}
    alert_rule_test:
      - {{eval_time: 20m, alertname: L2syncNotInSync, exp_alerts: []}}
      - eval_time: 31m
        alertname: L2syncNotInSync
        exp_alerts:
          - exp_labels: {{severity: warning, instance: web1}}
            exp_annotations:
              summary: web1 is not in sync for half an hour
              remedy: l2sync status
      - {{eval_time: 25m, alertname: L2syncAlone, exp_alerts: []}}
      - eval_time: 40m
        alertname: L2syncHeld
        exp_alerts:
          - exp_labels: {{severity: critical, instance: web1, tree: www}}
            exp_annotations:
              summary: "www on web1: a mass deletion waits for a decision"
              remedy: l2sync restore www, or l2sync approve www
"""


def promtool(*words: str | Path, given: bytes | None = None) -> str:
    done = subprocess.run(["promtool", *words], input=given, capture_output=True, check=False)
    told = (done.stdout + done.stderr).decode()
    assert done.returncode == 0, told
    return told


@pytest.mark.system
def test_prometheus_takes_the_metrics_and_the_rules() -> None:
    metrics = re.sub(rb"(?m)^(# (HELP|TYPE) )?process_.*\n", b"", generate_latest(Metrics(STATUS, QUORUM, JOINED)))
    assert promtool("check", "metrics", given=metrics) == ""
    assert "rules found" in promtool("check", "rules", RULES)


@pytest.mark.system
def test_an_alert_comes_when_a_state_lasts(tmp_path: Path) -> None:
    file = tmp_path / "test.yml"
    file.write_text(TESTED.format(rules=RULES))
    promtool("test", "rules", file)


@pytest.mark.parametrize("file", ["l2sync.rules.yml", "dashboard.json", "README.md"])
def test_only_metrics_that_exist_are_named(file: str) -> None:
    text = (PLACE / file).read_text()
    if file.endswith(".json"):
        json.loads(text)
    known = {sample.name for metric in Metrics(STATUS, QUORUM, JOINED).collect() for sample in metric.samples}
    assert set(re.findall(r"\bl2sync_[a-z_]+", text)) <= known


def test_each_metric_is_described() -> None:
    known = {sample.name for metric in Metrics(STATUS, QUORUM, JOINED).collect() for sample in metric.samples}
    described = set(re.findall(r"\bl2sync_[a-z_]+", (PLACE / "README.md").read_text()))
    assert {name for name in known if name.startswith("l2sync")} <= described
