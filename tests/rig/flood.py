"""An attacker without a key: it listens to the segment, and then floods it with junk frames.

`python -m tests.rig.flood INTERFACE WAY MBIT SIZE`: MBIT is the rate on the cable, SIZE the bytes of each payload.
WAY is one of `WAYS`, or a kind of frames, such as `ping`, with an invented session in each frame. `lock+` sets the flag
that more frames follow. `ping/live` uses the session of a running node. The flood begins after a line on stdin.
"""

from __future__ import annotations

import random
import socket
import sys
import time

from l2sync.frames import MORE_FOLLOWS, NOID, OVERHEAD, SALT_SIZE, TAG_SIZE, Kind, pack_header, parse_header

ETHERTYPE = 0x88B5
WAYS = ("noise", "forged", "sessions", "replayed", "mixed")
"""noise: random bytes. forged: a member's headers with random bodies. sessions: the same, each with a new session.
replayed: recorded frames. mixed: all of these."""
KINDS = {kind.name.lower() + "+" * more: kind | MORE_FOLLOWS * more for kind in Kind for more in (False, True)}
ON_THE_WIRE = 38
"""The bytes that a frame takes on the cable besides its payload: preamble, header, checksum and gap."""
_MADE = 2048


def listen(raw: socket.socket, wanted: int, seconds: float) -> list[bytes]:
    """Record up to ``wanted`` frames of the cluster, with their Ethernet headers."""
    heard: list[bytes] = []
    end = time.monotonic() + seconds
    while len(heard) < wanted and time.monotonic() < end:
        raw.settimeout(max(end - time.monotonic(), 0.01))
        try:
            frame = raw.recv(65536)
        except TimeoutError:
            break
        if frame[14:16] == b"L2":
            heard.append(frame)
    return heard


def junk(way: str, heard: list[bytes], size: int, rng: random.Random) -> bytes:
    """Make one junk frame. Its source address is a member's, or an invented one."""
    if way == "mixed":
        way = rng.choice(WAYS[:-1])
    if way.removesuffix("/live") in KINDS:
        return of_a_kind(KINDS[way.removesuffix("/live")], rng.choice(heard), way.endswith("/live"), size, rng)
    example = rng.choice(heard)
    source = example[6:12] if rng.random() < 0.5 else b"\2" + rng.randbytes(5)
    head = b"\xff" * 6 + source + ETHERTYPE.to_bytes(2, "big")
    if way == "noise":
        return head + rng.randbytes(size)
    if way == "replayed":
        return head + example[14:]
    return of_a_kind(example[17], example, way == "forged", size, rng, source)


def of_a_kind(
    kind: int, example: bytes, live: bool, size: int, rng: random.Random, source: bytes | None = None
) -> bytes:
    """Make a frame as a member would broadcast it now, but with a random tag, because there is no key.

    Without ``source``, its address is invented. With a member's address, a switch would send that member's frames to
    the attacker, and a test would measure that instead of the cost of the frames.
    """
    header = parse_header(example[14:])
    body = max(size - OVERHEAD, 0)
    session = header.session if live else rng.getrandbits(64)
    # The serial is higher than the member's last one, so that the receiver can't take the frame for a recording.
    serial = header.serial + rng.randrange(1, 100_000)
    salt = rng.randbytes(SALT_SIZE)
    packed = pack_header(kind, header.cluster, header.key_id, header.src, NOID, session, salt, serial, body)
    head = b"\xff" * 6 + (source or b"\2" + rng.randbytes(5)) + ETHERTYPE.to_bytes(2, "big")
    return head + packed + rng.randbytes(body + TAG_SIZE)


def flood(raw: socket.socket, frames: list[bytes], mbit: float) -> None:
    """Send the frames again and again at this rate (Mbit/s), until the process is ended."""
    begun, sent, at = time.monotonic(), 0, 0
    while True:
        allowed = (time.monotonic() - begun) * mbit * 1e6 / 8
        if sent - allowed > 0:
            time.sleep(0.001)
            continue
        if allowed - sent > mbit * 1e6 / 8:
            # The link is slower than the rate. Start the account again, so that no backlog builds up.
            begun, sent = time.monotonic(), 0
        for _ in range(32):
            frame = frames[at]
            at = (at + 1) % len(frames)
            try:
                raw.send(frame)
            except OSError:
                time.sleep(0.001)
            sent += len(frame) + ON_THE_WIRE - 14


def main(interface: str, way: str, mbit: str, size: str) -> None:
    """Record frames, make junk from them, and send it."""
    raw = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETHERTYPE))
    raw.bind((interface, ETHERTYPE))
    heard = listen(raw, 400, 5)
    if not heard:
        sys.exit("nobody was heard")
    raw.setblocking(True)
    # Use the longest frames, because they fill the link with the least work for this host.
    heard = sorted(heard, key=len)[-100:]
    rng = random.Random(1)
    frames = [junk(way, heard, int(size), rng) for _ in range(_MADE)]
    print(f"heard {len(heard)}", flush=True)
    sys.stdin.readline()
    flood(raw, frames, float(mbit))


if __name__ == "__main__":
    main(*sys.argv[1:])
