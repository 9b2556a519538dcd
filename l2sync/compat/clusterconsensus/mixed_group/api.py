"""The interface of `MixedGroup`: its requests, effects and settings.

Each request between members has one reply, as over HTTP. Addresses are URLs. `Changes` alone are a
submit. Without any change, they are a ping: only a master accepts it.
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
    """A member's timeouts (ns) and limits."""

    ping_interval: int = SECOND
    """The interval between a follower's pings, and between an l2sync master's heartbeats."""
    retry_interval: int = SECOND // 4
    """The delay before an unanswered request is retried."""
    failures: int = 3
    """After so many failed requests in a row, the master counts as gone."""
    lease: int = 5 * SECOND
    """An l2sync master steps down after this long without a majority."""
    submit_timeout: int = 5 * SECOND // 2
    """How long another member's change waits for a majority. clusterconsensus gives up after 3 s."""
    catch_up_timeout: int = 30 * SECOND
    """A member that has missed changes becomes a candidate only after this long without a master."""
    log_entries: int = 256
    """The entries that a master keeps for slower members. A member that lacks older ones gets the whole state."""
    log_bytes: int = 4 << 20
    """If the kept entries have more bytes of changes than this, fewer are kept."""
    entry_bytes: int = 1 << 20
    """An entry with this many bytes gets no further changes."""


@dataclass(frozen=True, slots=True)
class SendRequest:
    """Effect: post a request, and pass the reply to `MixedGroup.handle_reply`, or None after 3 s without one."""

    number: int
    address: str
    request: GroupRequest


@dataclass(frozen=True, slots=True)
class SendReply:
    """Effect: reply to the request that `handle_request` or `submit` got with this number."""

    number: int
    reply: GroupReply


GroupEffect: TypeAlias = SendRequest | SendReply


class GroupState(Protocol):
    """The replicated state machine. Changes come from other programs, so they may be malformed."""

    def apply(self, change: bytes) -> None:
        """Apply a change. If this raises, the member must not be used any more."""

    def snapshot(self) -> bytes:
        """The whole state."""

    def install(self, snapshot: bytes) -> None:
        """Replace the whole state. Raises ValueError if it can't be decoded. Then nothing is replaced."""

    def removals(self) -> tuple[bytes, ...]:
        """Idempotent changes that repeat the recent deletions."""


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
