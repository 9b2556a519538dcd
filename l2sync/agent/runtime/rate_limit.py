"""The highest rate at which this node sends data: the lower one of its own limit and the cluster's."""

from __future__ import annotations

from collections.abc import Callable


class RateLimit:
    """``apply`` sets the limit (bytes per second; None: there is none)."""

    def __init__(self, apply: Callable[[int | None], None], own: int | None) -> None:
        self._apply = apply
        self._own = own
        self._common: int | None = None

    def set_own(self, rate: int | None) -> None:
        """Set the limit of this node's configuration."""
        self._own = rate
        self._renew()

    def set_common(self, rate: int | None) -> bool:
        """Set the limit that all nodes of the cluster obey. Returns whether it is another one than before."""
        before, self._common = self._common, rate
        self._renew()
        return rate != before

    def rate(self) -> int | None:
        """The limit in force."""
        return min((rate for rate in (self._own, self._common) if rate is not None), default=None)

    def _renew(self) -> None:
        self._apply(self.rate())
