"""The command as a whole: help, version, wrong usage, and no agent."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import click
import pytest

from l2sync import __version__
from l2sync.cli.base import connection
from l2sync.cli.main import command

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
COMMANDS = command.list_commands(click.Context(command))


def test_the_version_is_told(l2sync: Run) -> None:
    assert l2sync("--version") == (0, f"l2sync {__version__}\n", "")


@pytest.mark.parametrize(("typed", "completed"), [("l2sync fl", "flush"), ("l2sync flush --t", "--timeout")])
def test_the_shell_completes_commands_and_their_options(typed: str, completed: str) -> None:
    asked = {"_L2SYNC_COMPLETE": "bash_complete", "COMP_WORDS": typed, "COMP_CWORD": str(typed.count(" "))}
    done = subprocess.run(
        [sys.executable, "-m", "l2sync.cli"], env={**os.environ, **asked}, capture_output=True, text=True, check=True
    )
    assert done.stdout.split() == [f"plain,{completed}"]


def test_a_full_disk_behind_the_output_is_told() -> None:
    with open("/dev/full", "wb") as full:
        done = subprocess.run(
            [sys.executable, "-m", "l2sync.cli", "version"], stdout=full, stderr=subprocess.PIPE, text=True, check=False
        )
    assert (done.returncode, done.stderr) == (1, "l2sync: No space left on device\n")


def test_a_host_that_is_not_set_up_is_told_how_to_begin(
    l2sync: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "DEFAULT_CONFIG", tmp_path / "l2sync.toml")
    monkeypatch.setattr(connection, "DEFAULT_SOCKET", str(tmp_path / "none"))
    status, _, err = l2sync("status")
    assert status == 2 and "to set it up: l2sync init" in err


@pytest.mark.parametrize("fault", ["nonsense = 1", "= no TOML"])
def test_an_agent_is_found_by_a_configuration_that_is_wrong(
    l2sync: Run, agent: FakeAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    monkeypatch.delenv("L2SYNC_SOCKET")
    monkeypatch.setattr(connection, "DEFAULT_CONFIG", tmp_path / "l2sync.toml")
    (tmp_path / "l2sync.toml").write_text(f'[node]\ncontrol_socket = "{agent.path}"\n{fault}\n')
    assert l2sync("reload")[0] == 0


def test_help_names_every_command(l2sync: Run) -> None:
    status, out, _ = l2sync("--help")
    assert status == 0
    assert all(f"  {name} " in out for name in COMMANDS)


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help(l2sync: Run, name: str) -> None:
    status, out, _ = l2sync(name, "--help")
    assert status == 0
    assert out.startswith(f"Usage: l2sync {name}")


@pytest.mark.parametrize("arguments", [["nosuch"], ["status", "--nosuch"], ["status", "--check", "--json"], ["lock"]])
def test_wrong_usage_has_its_own_exit_status(l2sync: Run, arguments: list[str]) -> None:
    status, out, err = l2sync(*arguments)
    assert (status, out) == (64, "")
    assert err.startswith("l2sync") and err.endswith(" --help\n")


@pytest.mark.parametrize("arguments", [["status"], ["flush"], ["rescan"], ["conflicts"], ["lock", "x", "--", "true"]])
def test_without_an_agent_each_command_says_what_to_do(l2sync: Run, tmp_path: Path, arguments: list[str]) -> None:
    where = [arguments[0], "--socket", str(tmp_path / "none"), *arguments[1:]]
    status, out, err = l2sync(*where)
    assert (status, out) == (2, "")
    assert "run l2sync check" in err and "systemctl start l2sync" in err
    assert "Traceback" not in err


def test_a_socket_that_is_none_is_no_agent(l2sync: Run, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert l2sync("status", "--socket", tmp_path / "file")[0] == 2


def test_run_names_every_fault_and_is_not_to_be_restarted(l2sync: Run, tmp_path: Path) -> None:
    config = tmp_path / "l2sync.toml"
    config.write_text('[cluster]\nname = 5\n[node]\nnam = "x"\n')
    status, _, err = l2sync("run", "--config", config)
    assert status == 78
    for key in ("cluster.name", "cluster.key_file", "cluster.interface", "node.nam", "tree"):
        assert f"{config}: {key}: " in err


@pytest.mark.system
@pytest.mark.slow
def test_no_command_needs_the_packages_of_the_gate_to_tell_its_use() -> None:
    """They may be missing on hosts without a gate."""
    program = """
import sys
sys.modules |= dict.fromkeys(("starlette", "hypercorn", "httpx2", "prometheus_client"))
from l2sync.cli.main import command, run
for name in command.list_commands(None):
    assert run([name, "--help"]) == 0, name
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.stderr == ""


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("statsu",), "l2sync: unknown command 'statsu'; did you mean status?\nFor help: l2sync --help\n"),
        (("zzz",), "l2sync: unknown command 'zzz'\nFor help: l2sync --help\n"),
        (
            ("status", "--jsn"),
            "l2sync status: no such option '--jsn'. Did you mean '--json'?\nFor help: l2sync status --help\n",
        ),
        (
            ("flush", "--timeout", "x"),
            "l2sync flush: invalid value for '--timeout': 'x' is not a duration such as 30s, 1h30m or 2d\n"
            "For help: l2sync flush --help\n",
        ),
        (
            ("flush", "--timeout", "-1"),
            "l2sync flush: invalid value for '--timeout': -1 is less than 0s\nFor help: l2sync flush --help\n",
        ),
        (
            ("demo", "--nodes", "40"),
            "l2sync demo: invalid value for '--nodes': 40 is not between 2 and 32\nFor help: l2sync demo --help\n",
        ),
        (
            ("resolve", "x"),
            "l2sync resolve: missing option '--keep': ours, theirs, newest, this, both\n"
            "For help: l2sync resolve --help\n",
        ),
    ],
)
def test_wrong_usage_is_told_in_a_line(l2sync: Run, words: tuple[str, ...], said: str) -> None:
    assert l2sync(*words) == (64, "", said)


def test_help_opens_with_the_everyday_commands_and_the_web_ui(l2sync: Run) -> None:
    _, _, _, everyday, web_ui, *_ = l2sync("--help")[1].split("\n\n")
    title, *rows = everyday.splitlines()
    assert title == "Everyday commands:" and rows[0].split()[0] == "status" and len(rows) <= 10
    assert web_ui.startswith("Web UI:") and "l2sync service enable gate" in web_ui


@pytest.mark.parametrize("words", ["", "status", "lock", "config set", "service enable gate"])
def test_the_help_command_prints_what_the_option_does(l2sync: Run, words: str) -> None:
    assert l2sync("help", *words.split()) == (0, l2sync(*words.split(), "--help")[1], "")


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("rollback", "did you mean undo?" if "undo" in COMMANDS else "did you mean restore?"),
        ("history", "did you mean log?"),
        ("histroy", "did you mean log?"),
        ("Hosts", "did you mean status?"),
        ("rotate", "did you mean key?"),
        ("sync", "did you mean flush?"),
        ("ui", "l2sync service enable gate"),
        ("start", "systemctl start l2sync"),
        ("ignore", "tree.NAME.ignore"),
        ("help peers", "did you mean status?"),
        ("help config nosuch", "l2sync config: no such command 'nosuch'"),
        ("help status all", "l2sync status: it has no subcommands"),
    ],
)
def test_another_word_for_a_command_leads_to_it(l2sync: Run, words: str, advice: str) -> None:
    status, out, err = l2sync(*words.split())
    assert (status, out) == (64, "") and advice in err


def test_help_tells_of_each_command_without_loading_any(l2sync: Run) -> None:
    status, out, _ = l2sync("--help")
    assert status == 0 and "..." not in out.partition("Commands:")[2]
