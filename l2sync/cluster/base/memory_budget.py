"""A memory limit for incomplete messages and batches: one total for all peers together (decision 56)."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field

from l2sync.base.time_units import SECOND

_HALF_LIFE = 10 * SECOND
"""After this time (ns), the bytes that a session has completed count half in its favour."""


@dataclass(slots=True)
class _Usage:
    """Bytes buffered for one session, by part, and a decaying count of the bytes that it has completed."""

    parts: dict[Hashable, int] = field(default_factory=dict)
    size: int = 0
    finished: float = 0.0
    finished_at: int = 0

    def lately(self, now: int) -> float:
        """Bytes that the session has completed, halved for each `_HALF_LIFE` since then."""
        return float(self.finished * 0.5 ** (max(0, now - self.finished_at) / _HALF_LIFE))


class Budget:
    """Bytes of incomplete input by session. No session is evicted while the total is at most ``most`` bytes.

    Above that, `debtor` names the session to evict: the one whose buffered bytes exceed its recently completed bytes
    by most. A correct peer that sends much also completes much. An attacker that completes nothing is evicted first.
    """

    def __init__(self, most: int) -> None:
        self.most = most
        self.waiting = 0
        """Bytes of complete chunks that wait to be written to disk. They count in the total, but for no session."""
        self.total = 0
        """Bytes of incomplete input of all sessions."""
        self._usage: dict[int, _Usage] = {}
        self._allowed: tuple[int, int] = (-1, 0)

    def allow(self, session: int | None, size: int = 0) -> None:
        """Let one session use so many bytes beyond the total. This replaces any earlier allowance; None ends it."""
        self._allowed = (-1, 0) if session is None else (session, size)

    def allowance(self, session: int) -> int:
        """Bytes that a session may use beyond the total."""
        return self._allowed[1] if session == self._allowed[0] else 0

    def hold(self, session: int, part: Hashable, size: int) -> None:
        """Set how many bytes are buffered for one part of a session's input; 0 removes the part."""
        usage = self._usage.get(session)
        if usage is None:
            if not size:
                return
            usage = self._usage[session] = _Usage()
        change = size - usage.parts.get(part, 0)
        if size:
            usage.parts[part] = size
        else:
            usage.parts.pop(part, None)
        usage.size += change
        self.total += change
        if not usage.parts:
            del self._usage[session]

    def finish(self, session: int, size: int, now: int) -> None:
        """Note that a session has completed messages or chunks of so many bytes."""
        usage = self._usage.get(session)
        if usage is not None:
            usage.finished, usage.finished_at = usage.lately(now) + size, now

    def owed(self, session: int) -> int:
        """Bytes that are buffered for a session."""
        usage = self._usage.get(session)
        return usage.size if usage is not None else 0

    def forget(self, session: int) -> None:
        """Remove a session from the account: nothing is buffered for it any more."""
        usage = self._usage.pop(session, None)
        if usage is not None:
            self.total -= usage.size

    @property
    def exceeded(self) -> bool:
        """Whether the total is above the limit."""
        allowed, size = self._allowed
        spare = min(size, self.owed(allowed))
        return self.total - spare + self.waiting > self.most

    def debtor(self, now: int) -> int | None:
        """The session to evict next; None if the total is within the limit, or nothing is buffered."""
        if not self.exceeded:
            return None
        owing = [(self._excess(session, usage, now), session) for session, usage in self._usage.items() if usage.size]
        return max(owing)[1] if owing else None

    def _excess(self, session: int, usage: _Usage, now: int) -> float:
        return usage.size - self.allowance(session) - usage.lately(now)
