"""The wait for room on a link. It has a limit, because a card's queue may never drain."""

from __future__ import annotations

import math
from collections.abc import Callable

import trio

from l2sync.link import LinkDown

from .interfaces import SocketLink

_QUEUE_FULL_S = 0.0005
_RETRY_S = 0.25
"""A socket is writable only when half of its buffer is free. On a slow link, it takes a frame long before that."""
_MAX_WAIT_S = 1.0
_MAX_QUEUE_WAIT_S = 0.5
"""The limit if the interface's queue refuses. A veth reports a frame that its peer drops in the same way."""
_NO_RETRY_S = 1.0
"""For so long after that, refused frames are dropped at once, also between taken ones: pings get their turn."""


class Backpressure:
    """Holds up a sender while its link is full. While the link has long taken nothing, nobody waits for it."""

    def __init__(self, link: SocketLink, on_full: Callable[[], None] | None) -> None:
        """``on_full`` is called before each wait. None: no pacer feeds this link."""
        self.refused_for = 0.0
        """The time from the first to the last refusal since the link has taken a frame (s)."""
        self._link, self._on_full = link, on_full
        self._refused_since: float | None = None
        self._no_retry_until = -math.inf

    def reset(self) -> None:
        """The link has taken a frame, or is down."""
        self._refused_since, self.refused_for = None, 0.0

    async def wait(self) -> bool:
        """Wait after a refusal. Returns whether to try again; if not, the frames are lost, as on any segment."""
        if self._on_full is not None:
            self._on_full()
        now = trio.current_time()
        if self._refused_since is None:
            self._refused_since = now
        self.refused_for = now - self._refused_since
        if self._link.queue_full:
            if self.refused_for >= _MAX_QUEUE_WAIT_S:
                self._no_retry_until = now + _NO_RETRY_S
            if now >= self._no_retry_until:
                await trio.sleep(_QUEUE_FULL_S)
                return True
        elif self.refused_for < _MAX_WAIT_S:
            try:
                with trio.move_on_after(_RETRY_S):
                    await trio.lowlevel.wait_writable(self._link.fileno())
                return True
            except LinkDown, trio.ClosedResourceError:
                pass
        await trio.lowlevel.checkpoint()
        return False
