"""Probes that find out whether a foreign member can acknowledge changes."""

from __future__ import annotations

from dataclasses import dataclass

from .messages import Accept, Changes

PROBE = Accept(0, 0, Changes((bytes(range(256)),)))
"""A change of arbitrary bytes. No master has ballot 0, so each member decodes it and then refuses it."""
MAX_PROBES = 5
"""A member has failed if it answers heartbeats, but none of so many probes in a row."""


@dataclass(slots=True)
class _Unanswered:
    count: int
    next_at: int


class ChangeProbes:
    """Which foreign members can decode our changes, by address. ``interval``: the least time between probes (ns).

    A foreign program decodes changes with code of its own. If that fails, it still votes and answers heartbeats, but
    acknowledges no entry. A log entry would be no safe test: if the majority needs that member, it blocks the log.
    """

    def __init__(self, interval: int) -> None:
        self._interval = interval
        self._passed: set[str] = set()
        self._unanswered: dict[str, _Unanswered] = {}

    def has_passed(self, address: str) -> bool:
        """Whether it has answered a probe, and has not failed since."""
        return address in self._passed

    def has_failed(self, address: str) -> bool:
        """Whether too many probes are unanswered."""
        return address in self._unanswered and self._unanswered[address].count > MAX_PROBES

    def is_due(self, address: str, now: int, restarted: bool) -> bool:
        """Whether to probe a member that has just answered something else. If so, the probe counts as sent.

        ``restarted``: it has no state, so it may be another program now.
        """
        if address in self._passed and address not in self._unanswered and not restarted:
            return False
        unanswered = self._unanswered.setdefault(address, _Unanswered(0, now))
        if now < unanswered.next_at:
            return False
        unanswered.count += 1
        unanswered.next_at = now + self._interval
        if self.has_failed(address):
            self._passed.discard(address)
        return True

    def handle_reply(self, address: str) -> None:
        """Note the reply to a probe."""
        if self._unanswered.pop(address, None):
            self._passed.add(address)

    def forget(self, address: str) -> None:
        """Drop what is known of an address."""
        self._passed.discard(address)
        self._unanswered.pop(address, None)
