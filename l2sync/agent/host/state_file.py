"""A small, versioned JSON file in the state directory."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Generic, TypeVar

import structlog

from l2sync.agent.config.errors import Fault
from l2sync.base.formats import JsonFormat, LaterFormat
from l2sync.system.replace_file import replace_file

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class StateFile(Generic[T]):
    """The name, format and mode of a state file. Each method takes the directory that it is in."""

    name: str
    format: JsonFormat[T]
    mode: int = 0o644

    def load(self, directory: Path) -> T | None:
        """The content; None if there is no file. Raises LaterFormat, OSError, and ValueError if it is damaged."""
        try:
            return self.format.decode((directory / self.name).read_bytes())
        except FileNotFoundError:
            return None

    def load_or_warn(self, directory: Path, consequence: str) -> T | None:
        """As `load`, for content that can be rebuilt: an unreadable file is logged, and gives None.

        Raises LaterFormat.
        """
        try:
            return self.load(directory)
        except LaterFormat:
            raise
        except (OSError, ValueError) as error:
            warn_unreadable(directory / self.name, str(error), consequence)
            return None

    def check_version(self, directory: Path) -> None:
        """Raise LaterFormat if a later release wrote the file. All other errors are left to `load`."""
        try:
            self.load(directory)
        except LaterFormat:
            raise
        except OSError, ValueError:
            return

    def save(self, directory: Path, content: T) -> None:
        """Write the file durably. A crash leaves either the old content or the new one. Raises OSError."""
        replace_file(directory / self.name, self.format.encode(content), self.mode)


def later_format_fault(file: Path, error: LaterFormat) -> Fault:
    """The fault with which a service refuses to start on a file of a later release."""
    return Fault(str(file), "", error.reason, f"{error.remedy}, or move the file away and lose what it holds")


def warn_unreadable(file: Path | str, reason: str, consequence: str) -> None:
    """Log that stored state can't be read, and what follows from that."""
    structlog.get_logger().warning("state_unreadable", file=str(file), reason=reason, consequence=consequence)
