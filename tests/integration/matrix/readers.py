"""Readers who try files all the time, and report each one that is refused for more than an instant.

The instant between two system calls on one file is no fault, but a busy machine stretches it: the agent may be
preempted there. So a refusal counts only if all retries fail for `INSTANT_S`. With `INTERVAL_S` and the few ms of a
round, that finds each refusal of about 70 ms. The readers run at real-time priority, so load hides none.
"""

from __future__ import annotations

import os
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from .background import Background, Pause, realtime
from .users import User, acting_as

INSTANT_S = 0.03
INTERVAL_S = 0.03
_RETRY_S = 0.002


class Probe(NamedTuple):
    """A file that a user must be able to read on a host. If it ``is_new``, only from its arrival on."""

    user: User
    host: int
    path: str
    is_new: bool = False


def readers(trees: Sequence[Path], probes: Iterable[Probe]) -> Background[dict[Probe, float]]:
    """The result has the longest refusal (s) of each probe that was refused. Directories above a tree don't count."""
    return Background(partial(_read, trees, set(probes)))


def _read(trees: Sequence[Path], probes: set[Probe], pause: Pause) -> dict[Probe, float]:
    roots = [os.open(tree, os.O_PATH) for tree in trees]
    awaited = {probe for probe in probes if probe.is_new}
    active = _by_user(probes - awaited)
    since: dict[Probe, float] = {}
    longest: dict[Probe, float] = {}
    with realtime():
        while True:
            for probe in [one for one in awaited if os.access(one.path, os.F_OK, dir_fd=roots[one.host])]:
                awaited.remove(probe)
                active[probe.user].append(probe)
            now = time.monotonic()
            since = {probe: since.get(probe, now) for probe in _refused(roots, active)}
            # Without retries, two instants that fall on two rounds would look like one long refusal.
            suspects = {probe for probe, start in since.items() if start == now}
            retries_end = time.monotonic() + INSTANT_S
            while suspects and time.monotonic() < retries_end:
                time.sleep(_RETRY_S)
                suspects &= _refused(roots, _by_user(suspects))
            since = {probe: start for probe, start in since.items() if start < now or probe in suspects}
            for probe, start in since.items():
                longest[probe] = max(longest.get(probe, 0), time.monotonic() - start)
            if not pause(max(_RETRY_S, now + INTERVAL_S - time.monotonic())):
                return longest


def _by_user(probes: Iterable[Probe]) -> dict[User, list[Probe]]:
    grouped = defaultdict(list)
    for probe in probes:
        grouped[probe.user].append(probe)
    return grouped


def _refused(roots: Sequence[int], probes: dict[User, list[Probe]]) -> set[Probe]:
    refused = set()
    for user, own in probes.items():
        with acting_as(user):
            refused.update(
                one for one in own if not os.access(one.path, os.R_OK, dir_fd=roots[one.host], effective_ids=True)
            )
    return refused
