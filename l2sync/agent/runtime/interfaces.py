"""The interface of the link that the driver uses."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from l2sync.link import Link, ReceivedRun


class SocketLink(Link, Protocol):
    """A link that has a file descriptor to wait for."""

    queue_full: bool

    @property
    def interface(self) -> str:
        """The names of its interfaces, for people."""

    def receive_runs(self, limit: int = 64) -> Sequence[ReceivedRun]:
        """As `receive`, but frames that were sealed together may come as one run, valid until the next call."""

    def fileno(self) -> int:
        """The file descriptor. It changes with `reopen()`."""
