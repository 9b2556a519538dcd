"""Notices frames of another protocol version. They are refused, so status and log name their sender."""

from __future__ import annotations

from l2sync.frames import CROSSED, VERSION
from l2sync.node.base.context import Context

_REPORTED = 60_000_000_000
"""ns for which status mentions such a frame."""
_LOGGED = 3600_000_000_000
"""ns before the log mentions the same version again."""
_VERSION_AT = 2


class VersionMismatches:
    """The other protocol versions that were heard. Such frames prove nothing: anybody can send them."""

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._heard: tuple[int, int, str] | None = None
        """The last such frame: time (ns), version and MAC address."""
        self._logged: dict[int, int] = {}

    def hear(self, frame: bytes, source: bytes | None, now: int) -> None:
        """A frame of another protocol version has arrived."""
        version = frame[_VERSION_AT]
        address = source.hex(":") if source else "an unknown address"
        self._heard = (now, version, address)
        logged = self._logged.get(version)
        if logged is not None and now - logged < _LOGGED:
            return
        self._logged[version] = now
        if version == VERSION | CROSSED:
            self.ctx.notify("segment_not_named", "warning", address=address, remedy=_NAME_SEGMENT)
        else:
            self.ctx.notify(
                "another_version", "warning", version=version, ours=VERSION, address=address, remedy=_REMEDY
            )

    def heard_lately(self, now: int) -> bool:
        """Whether a host with an incompatible release was heard lately."""
        return bool(self.status_texts(now)) and self._heard is not None and self._heard[1] != VERSION | CROSSED

    def status_texts(self, now: int) -> tuple[str, ...]:
        """Sentences on this for the status; empty if nothing was heard lately."""
        if self._heard is None or now - self._heard[0] > _REPORTED:
            return ()
        _, version, address = self._heard
        if version == VERSION | CROSSED:
            return (f"the host at {address} forwards frames from other segments; {_NAME_SEGMENT}",)
        return (f"the host at {address} uses protocol version {version}, this one uses {VERSION}; {_REMEDY}",)


_REMEDY = "they cannot sync: install the same release of l2sync on all hosts"
_NAME_SEGMENT = "if the cluster has several, set `segment` under [cluster] on this host, too"
