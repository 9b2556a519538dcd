"""The interface of `MixedGroup`: its requests, effects and settings.

Members ask each other, and each request has one answer, as over HTTP. Addresses are URLs. `Changes` alone are a
submit. Without any change, they are a ping: only a master says yes to it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol, TypeAlias

from l2sync.base.time_units import SECOND
from l2sync.consensus.messages import Accept, Accepted, Changes, Prepare, Promise, Start, Submitted

GroupRequest: TypeAlias = Prepare | Accept | Start | Changes
GroupReply: TypeAlias = Promise | Accepted | Submitted


@dataclass(frozen=True, slots=True)
class GroupSettings:
    """Times (ns) and bounds of a member."""

    ping_interval: int = SECOND
    """The interval at which the master is asked whether it is one, and at which a master of ours confirms itself."""
    retry_interval: int = SECOND // 4
    """The interval at which a request that had no answer is sent again."""
    failures: int = 3
    """After so many failed requests in a row, the master counts as gone."""
    lease: int = 5 * SECOND
    """A master of ours that has not heard a majority for this long steps down."""
    patience: int = 5 * SECOND // 2
    """How long another member's change waits for a majority. The other program gives up after 3 s."""
    behind_patience: int = 30 * SECOND
    """A member that has missed changes stands for election only after this time without a master."""
    log_entries: int = 256
    """The entries that a master keeps for slower members. A member that lacks older ones gets the whole state."""
    log_bytes: int = 4 << 20
    """If the kept entries have more bytes of changes than this, fewer are kept."""
    entry_bytes: int = 1 << 20
    """An entry with this many bytes gets no further changes."""


@dataclass(frozen=True, slots=True)
class Call:
    """Post this to a member, and pass the answer to `MixedGroup.answered`, or None if there is none within 3 s."""

    number: int
    address: str
    request: GroupRequest


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer to a request that was passed to `take` or `submit` with this number."""

    number: int
    reply: GroupReply


GroupEffect: TypeAlias = Call | Answer


class GroupState(Protocol):
    """The state that the changes drive. Other programs send them, so they may have any form."""

    def apply(self, change: bytes) -> None:
        """Make a change. If this raises, the member must not be used any more."""

    def snapshot(self) -> bytes:
        """The whole state."""

    def install(self, snapshot: bytes) -> None:
        """Replace the whole state. Raises ValueError if it can't be decoded. Then nothing is replaced."""

    def removals(self) -> tuple[bytes, ...]:
        """Changes that remove what was removed lately. Made twice, they do nothing the second time."""


@dataclass(frozen=True, slots=True)
class GroupStatus:
    """The group as one member sees it."""

    role: str
    """``master``, ``member``, or ``none``: no master has added this host yet."""
    address: str
    """The URL at which the others know this host."""
    instance: int
    master: str
    """The URL of the master; empty: there is none, or it is not known."""
    members: tuple[str, ...]
    behind: bool
    """Whether this host has missed changes, and waits for the whole state."""
