"""Faults of a configuration or a host, each with its remedy."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from l2sync.base.display_path import printable
from l2sync.system.late import NotYet


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault: its file and key, the reason, and the remedy. If it isn't ``fatal``, the agent runs all the same."""

    file: str
    key: str
    reason: str
    remedy: str
    fatal: bool = True

    def __str__(self) -> str:
        where = f"{self.file}: {self.key}" if self.key else self.file
        return printable(f"{where}: {self.reason}; {self.remedy}")


class LateFault(Fault):
    """A fault that may end without a change of the settings. A service waits for that."""


class ConfigError(Exception):
    """The agent can't run with this configuration. ``faults`` has all faults that were found, not only the first."""

    def __init__(self, faults: Iterable[Fault]) -> None:
        self.faults = tuple(faults)
        self.lines = [str(fault) for fault in self.faults]
        super().__init__("\n".join(self.lines))
        if self.faults and all(isinstance(fault, LateFault) for fault in self.faults):
            self.__cause__ = NotYet(str(self))
