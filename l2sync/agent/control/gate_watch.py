"""Reports a gate that should run on this host, and does not."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.file import Config
from l2sync.schema.status import ProblemInfo

GRACE_S = 15.0
"""How long a gate may take to start. systemd restarts one that has failed after 10 s."""
_UNIT = "l2sync-gate.service"


class GateWatch:
    """``absent_s`` returns for how long no gate has polled the agent.

    The gate's service belongs to the agent with the configuration ``default``. Any other agent reports nothing.
    """

    def __init__(
        self,
        config: Config,
        absent_s: Callable[[], float],
        default: Path = DEFAULT_CONFIG,
        units: Path = Path("/etc/systemd/system"),
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._absent_s, self._units, self._clock = absent_s, units, clock
        self._is_default = os.path.realpath(config.file) == os.path.realpath(default)
        self._needs = config.gate_needs
        self._needed_since = 0.0

    def configure(self, config: Config) -> None:
        """Take a reloaded configuration."""
        if not self._needs:
            self._needed_since = self._clock()
        self._needs = config.gate_needs

    def problems(self) -> Iterator[ProblemInfo]:
        """The problem ``gate``, if there is one. A socket unit alone is none: its gate starts with a client."""
        if not self._is_default or self._absent_s() < GRACE_S:
            return
        if (enabled_at := self._enabled_at()) is not None and not self._serves_another_agent():
            if self._is_past_grace(enabled_at):
                remedy = "to start it, or see why it fails: l2sync service enable gate"
                yield ProblemInfo("gate", f"the gate is enabled, but does not run or cannot reach the agent; {remedy}")
        elif self._needs and self._is_past_grace(self._needed_since):
            text = f"no gate runs, but {self._needs[0]} under [gate] needs one; to start it: l2sync service enable gate"
            yield ProblemInfo("gate", text)

    def _is_past_grace(self, since: float) -> bool:
        return abs(self._clock() - since) >= GRACE_S  # the clock may have been set back

    def _enabled_at(self) -> float | None:
        link = self._units / "multi-user.target.wants" / _UNIT
        with suppress(OSError):
            return link.lstat().st_mtime
        return None

    def _serves_another_agent(self) -> bool:
        """Whether the administrator has given the gate's service a configuration or socket of its own."""
        for file in (self._units / _UNIT, *(self._units / f"{_UNIT}.d").glob("*.conf")):
            with suppress(OSError):
                found = re.findall(rb"^\s*ExecStart.*--(?:config|socket)[ =](\S+)", file.read_bytes(), re.MULTILINE)
                if any(path != bytes(DEFAULT_CONFIG) for path in found):
                    return True
        return False
