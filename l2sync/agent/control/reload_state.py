"""What the last reloads did not apply."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from l2sync.schema.status import ProblemInfo
from l2sync.schema.wording import count


@dataclass(slots=True)
class ReloadState:
    """The differences between the files and the running agent. It outlasts sessions, and ends with the process."""

    faults: tuple[str, ...] = ()
    """Why the last reload was refused; empty if it wasn't."""
    restart_keys: tuple[str, ...] = ()
    """The settings that have changed in the file, and that only a restart applies."""
    group_fault: str = ""
    """Why only root can use the sockets, although a control group is set."""

    def restart_text(self) -> str:
        """The settings that wait for a restart, and what to do; empty if there are none."""
        if not self.restart_keys:
            return ""
        keys = ", ".join(self.restart_keys)
        return f"not applied until a restart: {keys}; run l2sync check, then systemctl restart l2sync"

    def problems(self) -> Iterator[ProblemInfo]:
        """The problems for the status."""
        if self.faults:
            more = f" (and {count(len(self.faults) - 1, 'more fault')})" if self.faults[1:] else ""
            failed = "the last reload failed, and the former settings stay in force until l2sync reload succeeds"
            yield ProblemInfo("reload", f"{failed}: {self.faults[0]}{more}")
        if self.group_fault:
            yield ProblemInfo("group", f"only root can use the control socket yet: {self.group_fault}")
        if self.restart_keys:
            yield ProblemInfo("restart", self.restart_text())
