"""Fuzz targets for the UDP link, with their seeds: the parser of beacons, and the neighbor table."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import suppress
from random import Random

from l2sync.base.peer_address import DEFAULT_UDP_PORT
from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Keyring, RemoteError
from l2sync.frames.beacon import (
    MAX_MEMBERS,
    NO_ECHO,
    Beacon,
    BeaconFlag,
    Challenge,
    open_beacon,
    pack_beacon,
    parse_beacon,
    seal_beacon,
)
from l2sync.link.udp.endpoint import Endpoint, format_endpoint, pack_endpoint
from l2sync.link.udp.neighbors import EXPIRY, FRESH, Neighbors

_CALL, _REPLY, _REPLAY, _RAW, _WAIT, _TOGGLE_GROUP = _ACTIONS = range(6)
_STEP = struct.Struct("7B")
"""Action, source, link id, flags, turns, a choice among earlier beacons or a time, and the length of what follows."""
_MEMBER = struct.Struct("6s22s")
_MAX_STEPS = 64
_HOSTS = (*(f"192.0.2.{number}" for number in range(1, 6)), "2001:db8::1", "fe80::1", "127.0.0.1")
_SOURCES = [pack_endpoint(host, DEFAULT_UDP_PORT) for host in _HOSTS]
_GROUP, _NEWCOMER = (pack_endpoint(host, DEFAULT_UDP_PORT) for host in ("239.192.0.1", "192.0.2.99"))


def _keyring(key: bytes = bytes(32)) -> Keyring:
    return Keyring("fuzz", {1: key}, 1, lambda: bytes(16))


def beacon(data: bytes) -> None:
    """As a datagram without the key, it raises RemoteError. As a body, it does so too, or survives a round trip."""
    keyring = _keyring()
    with suppress(RemoteError):
        raise AssertionError(f"opened without the key: {open_beacon(keyring, data)}")
    try:
        parsed = parse_beacon(data)
    except RemoteError:
        return
    assert pack_beacon(parsed) == data
    assert open_beacon(keyring, seal_beacon(keyring, parsed)) == parsed


class FuzzedNeighbors:
    """A neighbor table, and holders of the key who send it what the input says. Nothing goes to a network."""

    def __init__(self) -> None:
        self.table, self._keyring, self._now = Neighbors(Random(1)), _keyring(), SECOND
        self._challenges, self._recorded = [NO_ECHO], list[Beacon]()
        self.table.set_seeds(_SOURCES[:1], self._now)
        self._wait(0)

    def run(self, data: bytes) -> None:
        for _ in range(_MAX_STEPS):
            if len(data) < _STEP.size:
                return
            action, source, link, flags, turns, choice, length = _STEP.unpack_from(data)
            rest, data = data[_STEP.size :][:length], data[_STEP.size + length :]
            members = tuple(_MEMBER.iter_unpack(rest[len(rest) % _MEMBER.size :]))
            challenge = Challenge(bytes([link]) * 6 if link else self.table.link_id, self._now, _SOURCES[0])
            call = Beacon(BeaconFlag(flags), turns, challenge, NO_ECHO, members)
            self._step(action % len(_ACTIONS), _SOURCES[source % len(_SOURCES)], call, choice, rest)
            self._wait(MS)

    def _step(self, action: int, source: Endpoint, call: Beacon, choice: int, rest: bytes) -> None:
        if action == _CALL:
            self._receive(call, source)
        elif action == _REPLY:
            its = [one for one in self._challenges if one.destination == source and not choice] or self._challenges
            self._receive(call._replace(echo=its[-max(choice, 1) % len(its)]), source)
        elif action == _REPLAY:
            self._receive(self._recorded[~choice % len(self._recorded)], source)
        elif action == _RAW:
            with suppress(RemoteError):
                self._receive(parse_beacon(rest), source)
        elif action == _WAIT:
            self._wait(choice**2 * MS)
        else:
            self.table.set_group(None if self.table.group else _GROUP, self._now)

    def _receive(self, received: Beacon, source: Endpoint) -> None:
        table, datagram, echo = self.table, seal_beacon(self._keyring, received), received.echo
        before = {(endpoint, one.link_id) for endpoint, one in table.by_endpoint.items()}
        self._recorded.append(received)
        table.receive(open_beacon(self._keyring, datagram), source, self._now)
        is_fresh = echo.link_id == table.link_id and 0 <= self._now - echo.sent_at < FRESH
        for endpoint, one in table.by_endpoint.items():
            is_proved = is_fresh and endpoint == source == echo.destination
            assert is_proved or (endpoint, one.link_id) in before, "only an echo validates an endpoint"
        assert [destination for _, destination in table.out] in ([], [source]), "one reply at most"
        for reply, _ in table.out:
            assert reply.turns < received.turns, "each exchange ends"
            is_longer = len(seal_beacon(self._keyring, reply)) > len(datagram)
            assert not is_longer or (is_fresh and source in table.by_endpoint), "no amplification"

    def _wait(self, span: int) -> None:
        table = self.table
        self._now += span
        if table.deadline <= self._now:
            table.handle_timer(self._now)
        assert table.deadline > self._now, "no busy loop"
        for sent, _ in table.out:
            assert parse_beacon(pack_beacon(sent)) == sent
            self._challenges.append(sent.challenge)
            self._recorded.append(sent)
        table.out.clear()
        assert all(table.by_endpoint[one.endpoint] is one for one in table.by_id.values())
        assert all(table.by_id[one.link_id] is one for one in table.by_endpoint.values())
        assert {*table.to_all} <= {table.group, *table.by_endpoint}
        assert all(map(format_endpoint, table.candidates.remembered))

    def check_recovery(self) -> None:
        """An honest host can still join, and all neighbors expire once they are silent."""
        newcomer = Neighbors(Random(2))
        newcomer.set_seeds(_SOURCES[:1], self._now)
        newcomer.handle_timer(self._now)
        while newcomer.out:
            self._now += MS
            self._receive(newcomer.out.pop()[0], _NEWCOMER)
            if self.table.out:
                newcomer.receive(self.table.out.pop()[0], _SOURCES[0], self._now)
        assert self.table.by_endpoint[_NEWCOMER].is_mutual
        self._wait(2 * EXPIRY)
        assert not self.table.by_id


def neighbors(data: bytes) -> None:
    """Sealed beacons, recordings and time: the table redirects nothing, amplifies nothing, and still works."""
    fuzzed = FuzzedNeighbors()
    fuzzed.run(data)
    fuzzed.check_recovery()


def beacon_seeds() -> Iterator[bytes]:
    """Bodies, and datagrams that were sealed with another key."""
    challenge = Challenge(b"\6" * 6, SECOND, _SOURCES[0])
    for count in (0, 1, MAX_MEMBERS):
        example = Beacon(BeaconFlag.VALIDATED, 3, challenge, challenge, ((b"\2" * 6, _SOURCES[1]),) * count)
        yield pack_beacon(example)
        yield seal_beacon(_keyring(b"\1" * 32), example)


def neighbors_seeds() -> Iterator[bytes]:
    """Two members join. Then one moves, restarts, is replayed, or answers the group."""

    def step(action: int, source: int = 0, link: int = 2, choice: int = 0, rest: bytes = b"") -> bytes:
        return _STEP.pack(action, source, link, BeaconFlag.VALIDATED, 5, choice, len(rest)) + rest

    def join(source: int, link: int) -> bytes:
        return step(_CALL, source, link) + step(_REPLY, source, link, rest=b"\x08" * 6 + _SOURCES[4])

    two = join(0, 2) + join(1, 4)
    yield two + step(_WAIT, choice=50) + join(2, 2)
    yield two + b"".join(join(source, 2) for source in range(2, 8)) + step(_WAIT, choice=150)
    yield two + join(0, 6) + step(_RAW, rest=next(beacon_seeds()))
    yield two + b"".join(step(_REPLAY, 3, choice=choice) for choice in range(8))
    yield two + step(_TOGGLE_GROUP) + step(_REPLY, 0, 2, choice=1) + step(_REPLY, 1, 4, choice=1)


TARGETS = {"beacon": beacon, "neighbors": neighbors}
SEEDS = {"beacon": beacon_seeds, "neighbors": neighbors_seeds}
