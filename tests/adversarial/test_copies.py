"""A host is resumed from a snapshot of its memory, twice or after it went on: no key and nonce is used twice.

Two worlds of one seed are one world until something differs: they stand for the two copies of all that is in memory.
"""

from __future__ import annotations

from random import Random

import pytest

from l2sync.frames import HEADER_SIZE, Keyring, Kind, parse_header
from tests.rig.world import KEY, SECOND, World

from .worlds import node

SALT, SERIAL = slice(21, 27), slice(27, 33)
Place = tuple[int, int, bytes, bytes]
"""Key id, session, salt and serial of a frame: these make its key and its nonce."""


def place(frame: bytes) -> Place:
    header = parse_header(frame)
    return header.key_id, header.session, frame[SALT], frame[SERIAL]


def synced(seed: int = 3) -> World:
    world = World(3, seed=seed)
    world.hosts[0].disk.write(b"keep/me", b"precious" * 9000, 1)
    world.start()
    assert world.run(10 * SECOND, lambda: world.in_sync() and world.same())
    return world


def goes_on(world: World, text: bytes) -> dict[Place, bytes]:
    """What the first host says while its users write this, by key and nonce."""
    said: dict[Place, bytes] = {}
    first, transmit = world.hosts[0], world.segment.transmit

    def listen(port: int, frame: bytes, address: bytes | None, now: int) -> bool:
        if port == first.port:
            assert said.setdefault(place(frame), frame) == frame
        return transmit(port, frame, address, now)

    world.segment.transmit = listen
    for number in range(5):
        world.write(first, b"file%d" % number, text * 2000)
        world.run(2 * SECOND)
    return said


def serials(said: dict[Place, bytes]) -> set[bytes]:
    return {serial for *_, serial in said}


@pytest.mark.system
@pytest.mark.parametrize("parted", [True, False], ids=["fresh entropy", "the kernel gives both the same bytes"])
def test_two_copies_of_a_host_never_use_one_key_and_nonce_for_two_frames(parted: bool) -> None:
    one, other = synced(), synced()
    if parted:
        other.entropy = Random(99)
    first, second = goes_on(one, b"of the one"), goes_on(other, b"of the other")
    assert len(serials(first) & serials(second)) > 40, "they do go on from one serial"
    assert first.keys().isdisjoint(second) or not parted
    assert all(first[again] == second[again] for again in first.keys() & second.keys())
    content = [frame for frame in second.values() if frame[3] == Kind.DATA]
    assert content and all(place(frame) not in first for frame in content)


def test_what_two_frames_of_one_serial_say_does_not_follow_from_each_other() -> None:
    """Two frames under one key and nonce give away how what they say differs, and then the key that proves frames."""
    one, other = synced(), synced()
    other.entropy = Random(99)
    first, second = goes_on(one, b"of the one"), goes_on(other, b"of the other")
    reader = Keyring("sim", {1: KEY}, 1)
    by_serial = {at[3]: frame for at, frame in second.items()}
    compared = 0
    for at, frame in first.items():
        twin = by_serial.get(at[3])
        if twin is None:
            continue
        says, tells = (reader.open(parse_header(each), each) for each in (frame, twin))
        size = min(len(says), len(tells))
        if size >= 16:
            sealed = [each[HEADER_SIZE : HEADER_SIZE + size] for each in (frame, twin)]
            assert _differ(*sealed) != _differ(says[:size], tells[:size])
            compared += 1
    assert compared > 30


def test_a_copy_made_between_drawing_and_sealing_seals_the_same_frame() -> None:
    """A salt is drawn when all that is sealed is settled: what was drawn before a copy was made seals nothing new."""
    asked = list[bytes]()

    def entropy() -> bytes:
        asked.append(len(asked))
        return bytes(16)

    ring = Keyring("sim", {1: KEY}, 1, entropy)
    for number in range(3):
        ring.seal(Kind.PING, 1, 2, 3, number, b"body")
        assert len(asked) == number + 1
    ring.seal_run(Kind.DATA, 1, 2, 3, 7, [b"a", b"b"])
    assert len(asked) == 4


def test_another_version_is_refused_and_named() -> None:
    world = synced()
    former = node(world.hosts[1])
    said = next(iter(goes_on(world, b"x").values()))
    frame = said[:2] + b"\x01" + said[3:]
    target = node(world.hosts[2])
    for _ in range(50):
        target.receive(frame, world.now, b"\x02\0\0\0\0\x07")
    world.carry_out(world.hosts[2])
    assert target.counters["bad_version"] == 50
    assert [note.fields["version"] for note in world.hosts[2].notes if note.event == "another_version"] == [1]
    assert any("02:00:00:00:00:07" in told for told in target.status(world.now).segment.suspects)
    assert not former.status(world.now).segment.suspects
    world.run(61 * SECOND)
    assert not target.status(world.now).segment.suspects


def _differ(one: bytes, other: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(one, other, strict=True))
