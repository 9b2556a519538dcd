"""The frame filter of a simulated host. It accepts what the kernel's filter would."""

from __future__ import annotations

from l2sync.frames import FROM_ANYBODY, UNHURRIED, cluster_tag
from l2sync.link.ethernet.bpf import Port, Sieve, accepts

STRANGERS_EVERY = 250_000_000
"""The time between two reads of unknown sessions' frames (ns). Only one frame is accepted at each."""


class Ear:
    """The filter of one agent, from its start to its end. It counts the frames that it accepts and drops."""

    def __init__(self, cluster: str = "sim") -> None:
        self._tag = cluster_tag(cluster)
        self._looked_at = -STRANGERS_EVERY
        self.sessions: frozenset[int] | None = None
        self.let_in = self.kept_out = 0

    def lets_in(self, payload: bytes, now: int) -> bool:
        """Whether the agent reads this frame."""
        port = accepts(payload, self._tag, Sieve(UNHURRIED, FROM_ANYBODY, self.sessions))
        if port is Port.STRANGERS:
            port = port if now - self._looked_at >= STRANGERS_EVERY else None
            self._looked_at = now if port is not None else self._looked_at
        self.let_in += port is not None
        self.kept_out += port is None
        return port is not None
