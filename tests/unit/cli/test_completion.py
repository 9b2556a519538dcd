"""Shell completion, through click's protocol and in an interactive bash."""

from __future__ import annotations

import os
import pty
import select
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.cli.main import run
from l2sync.cli.service.host_files import completion_script
from l2sync.schema.requests import success

from .conftest import STATUS, FakeAgent

Complete = Callable[..., list[str]]


@pytest.fixture
def cluster(agent: FakeAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeAgent:
    """An agent with two trees, and a working directory with two files."""
    for name in ("www/index.html", "www/img/a.png", "www/.l2sync/marker", "www/$(date)", "cwd/etag", "cwd/notes"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path / "cwd")
    status = STATUS | {
        "trees": [{"name": name, "path": f"{tmp_path}/{name}"} for name in ("www", "etc")],
        "attendance": {"away": [{"name": "db1"}, {"name": "$(date)"}]},
        "bans": [{"name": "old1"}],
        "other_trees": [{"name": "media"}],
        "workloads": [{"name": "shop"}],
    }
    agent.answer = lambda query: success(status)
    return agent


@pytest.fixture
def complete(monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> Complete:
    """Ask as a shell does for the last word. FILES stands for the shell's own completion of file names."""

    def ask(line: str, shell: str = "bash") -> list[str]:
        monkeypatch.setenv("_L2SYNC_COMPLETE", f"{shell}_complete")
        monkeypatch.setenv("COMP_WORDS", f"l2sync {line}")
        monkeypatch.setenv("COMP_CWORD", line.split(" ")[-1] if shell == "fish" else str(line.count(" ") + 1))
        with pytest.raises(SystemExit, match="0"):
            run([])
        out, err = capfd.readouterr()
        assert err == ""
        return [row.removeprefix("plain,") if row.startswith("plain,") else "FILES" for row in out.split()]

    return ask


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("flush ", "www etc"),
        ("pause w", "www"),
        ("events --tree ", "www etc"),
        ("events --tree = w", "www"),
        ("approve w", "www"),
        ("tree remove e", "etc"),
        ("tree add ", "media"),
        ("tree add media ", "FILES"),
        ("init --tree w", ""),
        ("why ", "www: etc: etag notes"),
        ("log et", "etc: etag"),
        ("versions w", "www: www:img/ www:index.html"),
        ("restore www : in", "index.html"),
        ("lock www : im", "img/ img/a.png"),
        ("diff www :", "img/ index.html"),
        ("why no", "FILES"),
        ("why /srv/", "FILES"),
        ("why other : a", "FILES"),
        ("restore www : --log-of ", "db1 web1 web2"),
        ("diff --host web", "web1 web2"),
        ("quorum add web1 d", "db1"),
        ("forget ", "db1"),
        ("unban ", "old1"),
        ("workload move ", "shop"),
        ("workload move shop w", "web1 web2"),
        ("config get ", "cluster. gate. log. node. overlay. tree.etc. tree.www."),
        ("config set tree.www.ign", "tree.www.ignore tree.www.ignore_file"),
        ("config unset cluster.max_r", "cluster.max_rate"),
        ("config set tree.www.conflicts ", "beside aside"),
        ("help conf", "conflicts config"),
        ("help config ", "get set unset"),
        ("nosuch zz", ""),
    ],
)
def test_a_parameter_is_completed(cluster: FakeAgent, complete: Complete, line: str, offered: str) -> None:
    assert complete(line) == offered.split()


def test_a_shell_that_does_not_split_at_colons_gets_the_whole_word(cluster: FakeAgent, complete: Complete) -> None:
    assert complete("why www:in", "fish") == ["www:index.html"]


@pytest.mark.parametrize("state", ["missing", "refuses", "hangs"])
def test_without_an_answer_the_configuration_is_used(
    agent: FakeAgent, complete: Complete, tmp_path: Path, state: str
) -> None:
    (config := tmp_path / "l2sync.toml").write_text('[[tree]]\nname = "www"\npath = "/srv/www"\n')
    agent.refuse("starting", "the agent is starting")
    path = agent.path if state == "refuses" else tmp_path / "other.sock"
    with socket.socket(socket.AF_UNIX) as silent:
        if state == "hangs":
            silent.bind(str(path))
            silent.listen()
        assert complete(f"tree remove --socket {path} --config {config} ") == ["www"]
        assert complete(f"tree remove --socket {path} --config {tmp_path}/none ") == []
        began = time.monotonic()
        assert complete(f"ban --socket {path} ") == []
        assert time.monotonic() - began < 5, "other commands wait for 40 s"


@pytest.mark.slow
def test_bash_completes_a_path_in_a_tree_step_by_step(cluster: FakeAgent, tmp_path: Path) -> None:
    (program := tmp_path / "l2sync").write_text(f'#!/bin/sh\nexec {sys.executable} -m l2sync.cli "$@"\n')
    program.chmod(0o755)
    # The function shows what was typed. The completion script uses env, which finds the program instead.
    show = 'l2sync() { echo "<$*>"; }'
    (tmp_path / "rc").write_text(f"PATH={tmp_path}:$PATH\n{completion_script('bash')}\n{show}\n")
    terminal, side = pty.openpty()
    command = ["bash", "--rcfile", str(tmp_path / "rc"), "-i"]
    environment = {**os.environ, "TERM": "dumb", "HISTFILE": "", "INPUTRC": os.devnull}
    with subprocess.Popen(
        command, stdin=side, stdout=side, stderr=side, env=environment, start_new_session=True
    ) as bash:
        try:
            os.write(terminal, b"l2sync restore w\tim\ta\t--log-of d\t\n")
            screen = b""
            while b">\r\n" not in screen and select.select([terminal], (), (), 60)[0]:
                screen += os.read(terminal, 4096)
        finally:
            bash.kill()
            os.close(terminal)
            os.close(side)
    assert b"<restore www:img/a.png --log-of db1>" in screen
