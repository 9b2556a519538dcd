"""A real gate beside the agent of a virtual host."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from .agents import PATIENCE_S, Agent, wait

PORT = 10000


class Gate:
    """A gate on its host's loopback address. As a context manager, it runs meanwhile."""

    def __init__(self, agent: Agent, settings: str = "") -> None:
        """``settings``: lines for the section [gate] of the agent's configuration."""
        self.agent, self.url = agent, f"http://127.0.0.1:{PORT}"
        self.log = agent.place / "gate.log"
        self.settings = settings
        self.process: subprocess.Popen[Any] | None = None

    def __enter__(self) -> Self:
        self.start()
        assert wait(self.answers), self.log.read_text()[-2000:]
        return self

    def start(self) -> None:
        """Start it, without waiting until it answers."""
        config: Path = self.agent.place / "gate.toml"
        config.write_text(f"{self.agent.config.read_text()}\n[gate]\n{self.settings}")
        run = [sys.executable, "-m", "l2sync.cli", "gate", "--config", str(config), "--socket", str(self.agent.socket)]
        with open(self.log, "ab") as log:
            self.process = self.agent.host.popen(run, stdout=log, stderr=subprocess.STDOUT)

    def end(self, how: int = signal.SIGTERM) -> int:
        """Send it a signal, and wait for its end; returns its exit status."""
        assert self.process is not None
        process, self.process = self.process, None
        process.send_signal(how)
        return process.wait(PATIENCE_S)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self.process is not None:
            self.end()

    def answers(self) -> bool:
        """Whether the gate answers, and its agent behind it."""
        try:
            return bool(self.get("/l2sync/v1/status"))
        except OSError:
            return False

    def get(self, place: str) -> Any:
        """The JSON at a path. Raises OSError if the answer is an error."""
        with self.agent.host.entered(), urllib.request.urlopen(f"{self.url}{place}", timeout=PATIENCE_S) as answer:
            return json.load(answer)
