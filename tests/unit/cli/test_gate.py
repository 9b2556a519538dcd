"""`l2sync gate`: what it says when it can't run, and how it ends."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import IO

import pytest

from .conftest import FakeAgent
from .unprivileged import COMMAND as UNPRIVILEGED

Run = Callable[..., tuple[int, str, str]]


def configured(tmp_path: Path, text: str) -> Path:
    file = tmp_path / "l2sync.toml"
    file.write_text(f"[gate]\n{text}\n")
    return file


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ('tokenfile = "x"', 'gate.tokenfile: this key is unknown; did you mean "token_file"?'),
        ('listen = "0.0.0.0:1"', "gate.listen: expected array, got str; give a list"),
        ('listen = ["localhost"]', "gate.listen: localhost is not an IP address with a port; give a list"),
        ('ca = "/c"', "gate.certificate: it is missing, and ca needs it; give the path"),
        ('groups = ["a/b"]', "gate.groups: 'a/b' can't be a group's name"),
        ('token_file = "/none"', "/none: No such file or directory"),
        ("listen", "it is not TOML"),
    ],
)
def test_wrong_settings_are_told_with_their_remedy(
    text: str, told: str, tmp_path: Path, l2sync: Run, agent: FakeAgent
) -> None:
    code, _, error = l2sync("gate", "--config", configured(tmp_path, text), "--socket", agent.path)
    assert code == 78 and told in error


@pytest.mark.sampled
@pytest.mark.parametrize("package", ["hypercorn.config", "starlette.requests", "httpx2", "prometheus_client"])
def test_a_missing_package_is_named(package: str, agent: FakeAgent) -> None:
    """An agent does without the gate's packages, so they may be missing."""
    program = "import sys; sys.modules[sys.argv.pop(1)] = None; from l2sync.cli.main import main; main()"
    command = [sys.executable, "-c", program, package, "gate", "--socket", str(agent.path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    name = package.partition(".")[0]
    reason, remedy = done.stderr.splitlines()
    assert done.returncode == 78 and reason.startswith(f"l2sync: the package {name} is not installed; ")
    assert sys.executable in remedy and Path(remedy.split()[-1]).name == "requirements-gate.lock"


def test_without_an_agent_it_ends_as_all_commands_do(tmp_path: Path, l2sync: Run) -> None:
    code, _, error = l2sync("gate", "--config", configured(tmp_path, ""), "--socket", tmp_path / "none")
    assert code == 2 and "no agent answers at" in error


def test_a_second_gate_is_told_that_the_port_is_in_use(tmp_path: Path, l2sync: Run, agent: FakeAgent) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        file = configured(tmp_path, f'listen = ["{address}"]')
        code, _, error = l2sync("gate", "--config", file, "--socket", agent.path)
    assert (code, error) == (78, f"l2sync: {address} is in use by another program, or by another gate\n")


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_it_without_a_complaint(how: int, tmp_path: Path, agent: FakeAgent) -> None:
    file = configured(tmp_path, 'listen = ["127.0.0.1:0"]')
    command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", file, "--socket", agent.path]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as gate:
        assert gate.stderr is not None
        lines = [gate.stderr.readline()]
        while "gate_started" not in lines[-1]:
            assert lines[-1], lines
            lines.append(gate.stderr.readline())
        gate.send_signal(how)
        rest = gate.stderr.read()
    assert gate.returncode == 0 and "Traceback" not in rest


@pytest.mark.system
@pytest.mark.slow
def test_a_reload_takes_new_settings_and_refuses_wrong_ones(tmp_path: Path, agent: FakeAgent) -> None:
    """Given a gate, when its section has a fault at a reload, then it goes on; when that is right again, it changes."""
    file = configured(tmp_path, 'listen = ["127.0.0.1:0"]')
    command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", file, "--socket", agent.path]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as gate:
        assert gate.stderr is not None
        try:
            _read_until(gate.stderr, "gate_started")
            configured(tmp_path, 'listen = ["localhost"]')
            gate.send_signal(signal.SIGHUP)
            assert "gate.listen: localhost is not an IP address" in _read_until(gate.stderr, "not_reloaded")
            configured(tmp_path, 'listen = ["127.0.0.1:0", "[::1]:0"]')
            gate.send_signal(signal.SIGHUP)
            assert "http://[::1]:" in _read_until(gate.stderr, "gate_started")
        finally:
            gate.terminate()
        assert "Traceback" not in gate.stderr.read()
    assert gate.returncode == 0


def _read_until(lines: IO[str], word: str) -> str:
    """The first line with this word."""
    for line in lines:
        if word in line:
            return line
    raise AssertionError(f"no {word}")


@pytest.mark.root
@pytest.mark.slow
def test_a_configuration_that_the_gate_may_not_read_is_told(tmp_path: Path) -> None:
    file = configured(tmp_path, "")
    file.chmod(0o600)
    os.chown(file, 5, 5)
    done = subprocess.run([*UNPRIVILEGED, "gate", "--config", file], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (78, "")
    assert "Permission denied; make it readable for the user who runs this" in done.stderr


@pytest.mark.system
@pytest.mark.slow
def test_a_port_that_is_taken_costs_only_the_broker(tmp_path: Path, agent: FakeAgent) -> None:
    """It is told, with what to do. When the settings name another port, its clients are served."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        file = configured(tmp_path, f'listen = ["127.0.0.1:0"]\nbroker = ["{address}"]')
        command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", file, "--socket", agent.path]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as gate:
            assert gate.stderr is not None
            try:
                told = _read_until(gate.stderr, "no_broker")
                assert f"{address} is in use" in told and "set broker under [gate]" in told
                assert _read_until(gate.stderr, "gate_started").count("http://") == 1
                configured(tmp_path, 'listen = ["127.0.0.1:0"]\nbroker = ["127.0.0.1:0"]')
                gate.send_signal(signal.SIGHUP)
                assert _read_until(gate.stderr, "gate_started").count("http://") == 2
            finally:
                gate.terminate()


@pytest.mark.system
@pytest.mark.slow
def test_a_gate_that_waits_for_its_agent_outlives_a_reload(tmp_path: Path) -> None:
    config, path = configured(tmp_path, 'token_file = "/none"'), tmp_path / "late"
    command = [sys.executable, "-m", "l2sync.cli", "gate", "--wait", "--config", str(config), "--socket", str(path)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as gate, socket.socket(socket.AF_UNIX) as agent:
        try:
            assert gate.stderr is not None and gate.stderr.readline() == f"waiting for the agent at {path}\n"
            gate.send_signal(signal.SIGHUP)
            agent.bind(str(path))
            agent.listen()
            # It goes on to its token, which it reads before it opens a port.
            assert gate.wait(60) == 78 and "/none" in gate.stderr.read()
        finally:
            gate.kill()
