"""Reads the quorum's locks on segments."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.schema.quorum import LeaseInfo
from l2sync.schema.segment_locks import BRIDGE, CANDIDATE, HOST

from .base import Place
from .registry import Candidate

_place: Callable[[bytes], Place] = json_decoder(Place)


def host_lock(place: Place) -> tuple[str, ...]:
    """The names of the lock by which a host says that it is there."""
    return (HOST + msgspec.json.encode(place).decode(),)


def bridge_lock(place: Place) -> tuple[str, ...]:
    """The names of the lock that makes this host the bridge of its segment."""
    return BRIDGE + place.segment, CANDIDATE + place.name


def place_of(lock: LeaseInfo) -> Place | None:
    """The host that a lock tells of; None: it is another lock."""
    text = _name(lock, HOST)
    try:
        return None if text is None else _place(text.encode())
    except msgspec.DecodeError:  # from a later version, or from somebody who lies
        return None


def candidate_of(lock: LeaseInfo) -> Candidate | None:
    """The candidate that a lock tells of; None: it is another lock."""
    segment, host = _name(lock, BRIDGE), _name(lock, CANDIDATE)
    return None if segment is None or host is None else Candidate(segment, host, lock.token, lock.held)


def _name(lock: LeaseInfo, prefix: str) -> str | None:
    begin = f"name {prefix}"
    return next((one[len(begin) :] for one in lock.resources if one.startswith(begin)), None)
