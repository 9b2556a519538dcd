"""The demonstration's sample of files, the errors that it finds in a log, and its refusals."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from l2sync.cli.demo import source
from l2sync.cli.demo.play import data_path_lines
from l2sync.cli.demo.report import MAX_LOG_LINES, log_errors
from l2sync.cli.demo.web import GATE_PORT
from l2sync.cli.main import run
from l2sync.gate.http.settings import GateSettings


def test_a_sample_has_the_directories_that_fit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "MAX_ENTRIES", 5)
    monkeypatch.setattr(source, "MAX_BYTES", 10)
    for name, sizes in {"a": [4], "big": [7], "many": [0, 0, 0], "z": [3, 3]}.items():
        (tmp_path / "doc" / name).mkdir(parents=True)
        for number, size in enumerate(sizes):
            (tmp_path / "doc" / name / str(number)).write_bytes(bytes(size))
    (tmp_path / "doc" / "file").touch()
    (tmp_path / "copy").mkdir()
    sample = source.sample(tmp_path / "doc")
    sample.copy(tmp_path / "copy", owners=False)
    assert sample.size == 10
    assert sorted(path.name for path in (tmp_path / "copy").iterdir()) == ["a", "z"]


def test_without_the_default_tree_the_sample_is_empty(tmp_path: Path) -> None:
    source.sample(tmp_path / "missing").copy(tmp_path, owners=False)
    assert [*tmp_path.iterdir()] == []


def test_the_errors_of_a_log_have_their_cause_and_are_not_repeated() -> None:
    failed = {"level": "error", "event": "it_broke", "exception": "Traceback:\n  here\nAttributeError: no such call"}
    lines = [json.dumps({**failed, "timestamp": str(time)}) for time in range(50)]
    first, second = log_errors([json.dumps({"level": "info", "event": "fine"}), *lines, "Segmentation fault"])
    assert first.startswith("error: ") and first.endswith("AttributeError: no such call")
    assert second == "Segmentation fault"
    assert len(log_errors(map(str, range(100)))) == MAX_LOG_LINES


def test_the_port_that_the_demo_avoids_is_the_gates() -> None:
    assert GateSettings().listen == (f"127.0.0.1:{GATE_PORT}",)


@pytest.mark.parametrize(
    ("words", "reason"), [(["--port", "8123"], "needs --web"), (["--web", "--port", str(GATE_PORT)], "real gate")]
)
def test_a_wrong_port_is_refused(words: list[str], reason: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["demo", *words]) == 64
    assert reason in capsys.readouterr().err


def test_the_slow_data_path_is_named_with_its_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("L2SYNC_DATA_PATH", raising=False)
    assert data_path_lines({"compiled"}) == ["the agents' data path: compiled"]
    first, slow, *remedy = data_path_lines({"python"})
    assert first == "the agents' data path: python" and "slower" in slow
    assert remedy[-1].strip() == "sudo apt install build-essential python3-dev libssl-dev libisal-dev"
    monkeypatch.setenv("L2SYNC_DATA_PATH", "python")
    assert "unset L2SYNC_DATA_PATH" in data_path_lines({"python"})[-1]
