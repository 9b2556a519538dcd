"""The start of the command: frequent commands import little, and long ones collect their garbage."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from l2sync.cli.base.connection import control_socket

from .conftest import FakeAgent

_PROGRAM = """
import gc, sys
before = set(sys.modules)
from l2sync.cli.__main__ import start
try:
    start()
except SystemExit as end:
    print(end.code, gc.isenabled(), *(set(sys.modules) - before), file=sys.stderr)
"""
_SLOW = {"asyncio", "dataclasses", "difflib", "json", "logging", "random", "sqlite3", "subprocess", "tomllib"}
"""Modules of the standard library that take milliseconds to import."""
_DECODING = {"click", "msgspec", "typing_extensions"}


def started(agent: FakeAgent, *words: str) -> tuple[bool, set[str]]:
    """Run the command; returns whether garbage was collected at its end, and the modules that it has imported."""
    environment = {**os.environ, "L2SYNC_SOCKET": str(agent.path)}
    done = subprocess.run(
        [sys.executable, "-c", _PROGRAM, *words], env=environment, capture_output=True, text=True, check=True
    )
    status, collecting, *modules = done.stderr.split()
    assert status == "0"
    return collecting == "True", set(modules)


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "libraries", "max_own"),
    [("--help", {"click"}, 11), ("flush", _DECODING, 36), ("status", _DECODING, 45), ("status --json", _DECODING, 45)],
)
def test_frequent_commands_import_little(agent: FakeAgent, words: str, libraries: set[str], max_own: int) -> None:
    _, modules = started(agent, *words.split())
    packages = {name.partition(".")[0] for name in modules}
    assert packages - sys.stdlib_module_names <= {"l2sync", *libraries}
    assert not packages & _SLOW
    assert len([name for name in modules if name.startswith("l2sync")]) <= max_own


@pytest.mark.slow
def test_garbage_is_collected_while_a_command_runs(agent: FakeAgent) -> None:
    assert started(agent, "flush")[0]


@pytest.mark.parametrize(
    ("text", "socket"),
    [
        ('[node]\ncontrol_socket = "/a"', "/a"),
        ('node.control_socket = "/a\\u0062"', "/ab"),
        ('node = {name = "#1", control_socket = "/a"}', "/a"),
        ('[node]\n#control_socket = "/a"', "/run/l2sync/control.sock"),
        ('[node]\ncontrol_socket = "a"', "/run/l2sync/control.sock"),
        ("[node]\ncontrol_socket = 1", "/run/l2sync/control.sock"),
        ('\ufeffnode.control_socket\xa0= "/a"\r', "/a"),
        ("node.control_socket = " + "[" * 600, "/run/l2sync/control.sock"),
        ('node = "control_socket"', "/run/l2sync/control.sock"),
    ],
)
def test_the_socket_is_found_without_checking_the_configuration(tmp_path: Path, text: str, socket: str) -> None:
    (tmp_path / "l2sync.toml").write_text(text)
    assert control_socket(None, tmp_path / "l2sync.toml") == Path(socket)


@pytest.mark.system
def test_names_are_utf8_in_an_ascii_locale(tmp_path: Path) -> None:
    tree, config = tmp_path / "grüß", tmp_path / "l2sync.toml"
    cluster = f'[cluster]\nname = "test"\ninterface = "eth0"\nkey_file = "{tmp_path}/key"\n'
    config.write_text(f'{cluster}[node]\nstate_dir = "{tmp_path}/state"\n[[tree]]\nname = "www"\npath = "{tree}"\n')
    environment = {**os.environ, "LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0"}
    command = [sys.executable, "-m", "l2sync.cli", "check", "--config", str(config)]
    done = subprocess.run(command, env=environment, capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 1 and "Traceback" not in done.stderr
    assert f"mkdir -p '{tree}'" in done.stderr
