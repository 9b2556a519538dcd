"""`l2sync hooks --list` and `--once`, and what `l2sync status` says of hooks."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.schema.requests import success
from tests.own_user import own_name

from .conftest import STATUS, FakeAgent

Run = Callable[..., tuple[int, str, str]]
ME = own_name()


@pytest.fixture
def config(tmp_path: Path) -> Path:
    file = tmp_path / "l2sync.toml"
    file.write_text(
        '[cluster]\nname = "c"\nkey_file = "/k"\ninterface = "eth0"\n'
        f'[node]\nstate_dir = "{tmp_path}/state"\n[[tree]]\nname = "www"\npath = "/srv/www"\n'
        f'[[hook]]\nname = "good"\ntree = "www"\nuser = "{ME}"\n'
        'run = ["sh", "-c", "printf \'a\\\\033[0m \'; echo $L2SYNC_ROOT $L2SYNC_EVENT $L2SYNC_ALL_PATHS"]\n'
        f'[[hook]]\nname = "bad"\nuser = "{ME}"\nrun = ["false"]\n'
    )
    return file


def test_list_has_all_hooks_with_what_the_agent_knows(agent: FakeAgent, l2sync: Run, config: Path) -> None:
    told = [{"name": "bad", "state": "failing", "failures": 2, "reason": "status 1", "retry_at": 1}]
    agent.answer = lambda query: success({**STATUS, "hooks": told})
    status, out, _ = l2sync("hooks", "--config", config, "--list")
    assert status == 0
    good, bad, *_, reason = out.splitlines()[1:]
    assert good.split() == ["good", "not", "running", "never"] and bad.split()[:3] == ["bad", "failing", "never"]
    assert reason == "bad: status 1"


def test_list_without_an_agent_claims_nothing(l2sync: Run, config: Path, tmp_path: Path) -> None:
    status, out, err = l2sync("hooks", "--config", config, "--socket", tmp_path / "none", "--list")
    assert status == 0 and [line.split() for line in out.splitlines()[1:]] == [["good", "unknown"], ["bad", "unknown"]]
    assert "the state of the hooks is unknown: no agent answers" in err


@pytest.mark.slow
def test_once_runs_a_hook_as_the_service_would(l2sync: Run, config: Path) -> None:
    assert l2sync("hooks", "--config", config, "--once", "good") == (0, "a\\x1b[0m /srv/www batch 1\n", "")
    status, _, err = l2sync("hooks", "--config", config, "--once", "bad")
    assert (status, err) == (1, "l2sync: the hook has failed: it has ended with status 1\n")


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("how", ["Ctrl-C", "head -1"])
def test_who_has_seen_enough_of_a_run_gets_no_traceback(config: Path, how: str) -> None:
    config.write_text(
        config.read_text().replace('["false"]', '["sh", "-c", "echo begun; while sleep 0.1; do echo x; done"]')
    )
    command = [sys.executable, "-m", "l2sync.cli", "hooks", "--config", config, "--once", "bad"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as running:
        assert running.stdout is not None and running.stderr is not None
        assert running.stdout.readline() == b"begun\n"
        if how == "Ctrl-C":
            running.send_signal(signal.SIGINT)
        else:
            running.stdout.close()
        assert (running.wait(30), running.stderr.read()) == (130 if how == "Ctrl-C" else 0, b"")


def test_a_shell_completes_the_name_of_a_hook(
    l2sync: Run, config: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    config.write_text(config.read_text().replace('"good"', '"good one"'))
    monkeypatch.setenv("_L2SYNC_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", f"l2sync hooks --config {config} --once g")
    monkeypatch.setenv("COMP_CWORD", "5")
    with pytest.raises(SystemExit):
        l2sync()
    assert capfd.readouterr().out == "plain,'good one'\n"


def test_a_hook_that_does_not_exist_is_told(l2sync: Run, config: Path) -> None:
    status, _, err = l2sync("hooks", "--config", config, "--once", "other")
    assert status == 64 and "there is no hook other; hooks in" in err and "good, bad" in err


def test_a_configuration_of_others_runs_nothing(l2sync: Run, config: Path) -> None:
    config.chmod(0o666)
    for options in ([], ["--list"], ["--once", "good"]):
        status, _, err = l2sync("hooks", "--config", config, *options)
        assert status == 78 and "every user can change it" in err


def test_without_hooks_there_is_nothing_to_do(l2sync: Run, config: Path) -> None:
    config.write_text(config.read_text().partition("[[hook]]")[0])
    status, _, err = l2sync("hooks", "--config", config)
    assert status == 0 and "no_hooks" in err


def test_status_names_hooks_that_fail(agent: FakeAgent, l2sync: Run) -> None:
    problem = {"code": "hook", "text": "the hook nginx has failed: status 1"}
    agent.answer = lambda query: success({**STATUS, "problems": [problem]})
    assert "hooks  the hook nginx has failed: status 1" in l2sync("status")[1]
    status, out, _ = l2sync("status", "--check")
    assert status == 1 and "the hook nginx has failed: status 1" in out
