"""Encodes hosts and bridge candidates as names of quorum locks, and decodes them."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.schema.quorum import LeaseInfo
from l2sync.schema.segment_locks import BRIDGE, CANDIDATE, HOST

from .base import HostRecord
from .registry import Candidate

_decode_host: Callable[[bytes], HostRecord] = json_decoder(HostRecord)


def host_lock(record: HostRecord) -> tuple[str, ...]:
    """The names of the lock that registers a host."""
    return (HOST + msgspec.json.encode(record).decode(),)


def bridge_lock(record: HostRecord) -> tuple[str, ...]:
    """The names of the lock that makes this host the bridge of its segment."""
    return BRIDGE + record.segment, CANDIDATE + record.name


def record_of(lock: LeaseInfo) -> HostRecord | None:
    """The host that a lock registers; None if it is another lock."""
    text = _name(lock, HOST)
    try:
        return None if text is None else _decode_host(text.encode())
    except msgspec.DecodeError:  # from a later version, or from somebody who lies
        return None


def candidate_of(lock: LeaseInfo) -> Candidate | None:
    """The bridge candidate that a lock stands for; None if it is another lock."""
    segment, host = _name(lock, BRIDGE), _name(lock, CANDIDATE)
    return None if segment is None or host is None else Candidate(segment, host, lock.token, lock.held)


def _name(lock: LeaseInfo, prefix: str) -> str | None:
    start = f"name {prefix}"
    return next((one[len(start) :] for one in lock.resources if one.startswith(start)), None)
