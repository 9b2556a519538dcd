"""`version`, `check` and `status --verbose` say which version and which data path run."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync import __version__, native
from l2sync.cli.setup import check, host_checks
from l2sync.schema.requests import success

from .conftest import STATUS, FakeAgent

Run = Callable[..., tuple[int, str, str]]
MISSING = "it was installed without the C module"


def install(monkeypatch: pytest.MonkeyPatch, slow_reason: str | None) -> None:
    monkeypatch.delenv("L2SYNC_DATA_PATH", raising=False)
    monkeypatch.setattr(native, "SLOW_REASON", slow_reason)
    monkeypatch.setattr(native, "DATA_PATH", "python" if slow_reason else "compiled")


@pytest.mark.parametrize(("reason", "shown"), [(None, "compiled"), (MISSING, f"python (slow: {MISSING})")])
def test_version_names_the_installed_path(
    l2sync: Run, monkeypatch: pytest.MonkeyPatch, reason: str | None, shown: str
) -> None:
    install(monkeypatch, reason)
    assert l2sync("version", "--socket", "/none") == (0, f"l2sync {__version__}\ndata path: {shown}\n", "")


@pytest.mark.parametrize(
    ("node", "shown"),
    [
        ({"version": __version__, "data_path": "python"}, "the agent's data path: python"),
        ({"version": "0.0.9"}, "the agent runs 0.0.9; to update it: systemctl restart l2sync"),
    ],
)
def test_version_says_what_the_agent_runs(l2sync: Run, agent: FakeAgent, node: dict[str, str], shown: str) -> None:
    agent.answer = lambda query: success({**STATUS, "node": node})
    status, out, _ = l2sync("version")
    assert (status, out.splitlines()[2:]) == (0, [shown])


@pytest.mark.parametrize(
    ("node", "shown"),
    [
        ({"data_path": "compiled"}, ["data path: compiled"]),
        ({"data_path": "python"}, ["data path: python (slow; see l2sync check)"]),
        ({}, []),
    ],
)
def test_the_verbose_status_names_the_agents_path_if_it_reports_one(
    l2sync: Run, agent: FakeAgent, node: dict[str, str], shown: list[str]
) -> None:
    agent.answer = lambda query: success({**STATUS, "node": node})
    assert [line for line in l2sync("status", "--verbose")[1].splitlines() if "data path" in line] == shown
    assert "data path" not in l2sync("status")[1]


@pytest.fixture
def config(l2sync: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A configuration on a host that can have no fault but that of the data path."""
    monkeypatch.setattr(
        check, "host_faults", lambda config: [f for f in host_checks.host_faults(config) if f.key == "data path"]
    )
    (tmp_path / "www").mkdir()
    files = ["--config", tmp_path / "l2sync.toml", "--key-file", tmp_path / "key"]
    assert l2sync("init", *files, "--cluster", "web", "--interface", "lo", "--tree", f"www={tmp_path}/www")[0] == 0
    return tmp_path / "l2sync.toml"


def test_check_warns_of_the_python_path_and_succeeds(
    l2sync: Run, config: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install(monkeypatch, MISSING)
    status, _, err = l2sync("check", "--config", config)
    assert status == 0
    assert err.startswith("warning: l2sync: data path: it runs in Python")
    assert MISSING in err and "build-essential python3-dev libssl-dev libisal-dev" in err
    assert json.loads(l2sync("check", "--json", "--config", config)[1])["ok"]
    monkeypatch.setenv("L2SYNC_DATA_PATH", "python")
    assert l2sync("check", "--config", config)[2].endswith("; unset L2SYNC_DATA_PATH\n")


def test_check_names_the_compiled_path(l2sync: Run, config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(monkeypatch, None)
    status, out, err = l2sync("check", "--config", config)
    assert (status, err) == (0, "")
    assert out.splitlines()[-1] == "  data path: compiled"
