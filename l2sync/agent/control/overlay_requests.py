"""Tells the gate what it needs to join segments, and users what the gate knows of them."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable

import msgspec
import trio
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from msgspec.structs import replace

from l2sync.base.display_path import printable
from l2sync.schema.overlay import (
    BridgeInfo,
    BridgeQuery,
    OverlayQuery,
    OverlaySecret,
    SegmentsInfo,
    SegmentsQuery,
    TellSegmentsQuery,
)
from l2sync.schema.status import ProblemInfo, Status

from .known_segments import KnownSegments
from .path_names import Refusal

SILENT_NS = 30_000_000_000
"""A gate that has told nothing for so long does not join the segments."""
_LONGEST_PROBLEM = 500
_NO_GATE = "no gate runs on this host to join its segment to others: l2sync service enable gate"


class OverlayRequests:
    """``info``: what the gate gets to know, but for version and secrets. Without a segment there are none."""

    def __init__(
        self,
        info: BridgeInfo,
        keys: Iterable[bytes],
        status: Callable[[], Status],
        hears_far_nodes: Callable[[], bool],
        clock: Callable[[], int],
    ) -> None:
        """``keys``: the cluster's, the one in use first. ``hears_far_nodes``: whether a bridge brings any."""
        self._status, self._hears_far_nodes = status, hears_far_nodes
        self._known = KnownSegments()
        self._clock = clock
        self._told = SegmentsInfo()
        self._told_at: int | None = None
        self._since = clock()
        self._changed = trio.Event()
        self._info = info
        self.renew(keys)

    def renew(self, keys: Iterable[bytes]) -> None:
        """The cluster has other keys now."""
        secrets = tuple(secret_of(key, self._info.cluster) for key in keys) if self._info.segment else ()
        info = replace(self._info, secrets=secrets, version="")
        self._info = replace(info, version=hashlib.sha256(msgspec.json.encode(info)).hexdigest()[:16])
        self._changed.set()
        self._changed = trio.Event()

    async def answer(self, query: OverlayQuery) -> object:
        """Carry out a request. Raises Refusal."""
        match query:
            case BridgeQuery(known, wait_s):
                with trio.move_on_after(wait_s):
                    while known == self._info.version:
                        await self._changed.wait()
                return self._info
            case TellSegmentsQuery(told):
                self._told = replace(told, problem=printable(told.problem[:_LONGEST_PROBLEM]))
                self._told_at = self._clock()
                self._known.note(self._told, self._info.segment)
                return None
            case SegmentsQuery():
                if not self._info.segment:
                    raise Refusal("failed", "this host knows one segment only: `segment` is not set under [cluster]")
                if self._silent():
                    raise Refusal("failed", _NO_GATE)
                return self._known.checked(self._told, self._info.segment, self._info.node, self._status())

    def completed(self, status: Status) -> Status:
        """The same status with the segments of far nodes, and with the problems of this room."""
        peers = tuple(replace(peer, segment=self._known.segment_of(peer.name)) for peer in status.peers)
        return replace(status, peers=peers, problems=(*status.problems, *self.problems()))

    def problems(self) -> Iterable[ProblemInfo]:
        """Why this segment is not joined to the others. The sync on the segment does not depend on it."""
        if self._info.segment and self._silent() and self._clock() - self._since > SILENT_NS:
            # A host needs no gate while another one is the bridge. But a gate that has ended is missed.
            if self._told_at is not None or not self._hears_far_nodes():
                yield ProblemInfo("segments", _NO_GATE)
        elif self._info.segment and not self._silent() and self._told.problem:
            yield ProblemInfo("segments", self._told.problem)

    def _silent(self) -> bool:
        return self._told_at is None or self._clock() - self._told_at > SILENT_NS


def secret_of(key: bytes, cluster: str) -> OverlaySecret:
    """The secrets of the wide links under a cluster key. Whoever has them can't derive the key, nor open a frame."""
    return OverlaySecret(_derived(key, "server", cluster), _derived(key, "client", cluster))


def _derived(key: bytes, label: str, cluster: str) -> bytes:
    info = f"l2sync wide link {label} {cluster}".encode()
    return HKDF(algorithm=SHA256(), length=32, salt=None, info=info).derive(key)
