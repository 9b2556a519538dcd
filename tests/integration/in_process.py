"""Runs `l2sync` commands in the test's own process, for polling: a new interpreter each time would keep a core busy."""

from __future__ import annotations

import io
import subprocess
from contextlib import redirect_stderr, redirect_stdout

from l2sync.cli.main import run
from tests.rig.agents import Agent


def call(*words: str) -> subprocess.CompletedProcess[str]:
    """Run a command that starts no program and handles no signal. There is no time-out."""
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
        status = run(words)
    return subprocess.CompletedProcess(words, status, out.getvalue(), err.getvalue())


def poll(agent: Agent, *words: str) -> subprocess.CompletedProcess[str]:
    """Run such a command against an agent, which must not be stopped."""
    return call(*words, "--socket", str(agent.socket))
