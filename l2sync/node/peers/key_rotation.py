"""Checks whether a change of this node's keys would cut off another node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from l2sync.cluster import Peer
from l2sync.frames import key_check


def objections(peers: Iterable[Peer], keys: Mapping[int, bytes], active: int) -> list[str]:
    """The reasons why these keys would cut off a peer that is online; empty if they are safe.

    ``keys`` maps key ids to keys, and ``active`` is the one that seals. Each peer must be able to open what the active
    key seals, and the key that the peer seals with must be among ``keys``.
    """
    checks = {key_id: key_check(key) for key_id, key in keys.items()}
    found = []
    for peer in peers:
        if not peer.keys:
            found.append(f"{peer.name} has not announced its keys yet: try again in a few seconds")
            continue
        theirs = {known.key_id: known.check for known in peer.keys}
        seals = peer.keys[0]
        if active not in theirs:
            found.append(f"{peer.name} has not loaded key {active} yet: add it there, and run l2sync reload")
        elif theirs[active] != checks[active]:
            found.append(f"{peer.name} has another key with the id {active}: all hosts need the same key file")
        if checks.get(seals.key_id) != seals.check:
            found.append(f"{peer.name} still uses key {seals.key_id}: first make it use the new key")
    return found
