"""The invitation: what a new host needs to join a cluster, as text that survives terminals and pasting.

It is JSON and its CRC-32, in Base64 between two marker lines, like PEM (RFC 7468). It is not encrypted. No error quotes
the input, since that contains the cluster key.
"""

from __future__ import annotations

import base64
import re
import zlib
from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec

from l2sync.agent.config.file import DEFAULT_ETHERTYPE
from l2sync.agent.config.template import Value
from l2sync.base.peer_address import parse_peer
from l2sync.base.text import decode_text, plain_spaces
from l2sync.frames import KEY_SIZE
from l2sync.schema.trees import RootAttributes

BEGIN = "-----BEGIN L2SYNC INVITATION-----"
END = "-----END L2SYNC INVITATION-----"
_WIDTH = 64
_CRC_SIZE = 4
_AGAIN = "get a new one with l2sync invite, and pass all of it"

_KeyId = Annotated[int, msgspec.Meta(ge=0, le=255)]
_Key = Annotated[bytes, msgspec.Meta(min_length=KEY_SIZE, max_length=KEY_SIZE)]


class InvitationError(ValueError):
    """The input has no usable invitation. The text says why, and what to do."""


class SharedSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of a tree that a new host takes over: those that must be equal, and the patterns.

    An invitation can set no others, so none that gives other hosts more rights.
    """

    owners: Literal["number", "name"] = "number"
    conflicts: Literal["beside", "aside"] = "beside"
    tombstone_days: int = 90
    ignore: tuple[str, ...] = ()
    ignore_file: Literal["root", "any", "none"] = "root"
    brake_ignore: tuple[str, ...] = ()

    def to_write(self) -> dict[str, Value]:
        """The keys for a configuration: those that differ from the default, and ``conflicts``, which `init` sets."""
        defaults = msgspec.structs.asdict(SharedSettings())
        values = msgspec.structs.asdict(self)
        return {key: value for key, value in values.items() if value != defaults[key] or key == "conflicts"}


class InvitedTree(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A tree of the inviting host. ``root`` is None if its directory is missing there."""

    name: str
    path: str
    settings: SharedSettings = SharedSettings()
    root: RootAttributes | None = None


class InvitedUdp(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The inviting host's transports and port, and the addresses of members, its own first."""

    transports: tuple[Literal["ethernet", "udp"], ...]
    port: Annotated[int, msgspec.Meta(ge=1, le=0xFFFF)]
    peers: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if sorted(self.transports) not in (["udp"], ["ethernet", "udp"]):
            raise ValueError("UDP must be among the transports, and none may be named twice")
        for peer in self.peers:
            parse_peer(peer)


class Invitation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A cluster's name, keys and trees. The first key encrypts."""

    cluster: str
    keys: Annotated[dict[_KeyId, _Key], msgspec.Meta(min_length=1)]
    trees: Annotated[tuple[InvitedTree, ...], msgspec.Meta(min_length=1)]
    ethertype: int = DEFAULT_ETHERTYPE
    udp: InvitedUdp | msgspec.UnsetType = msgspec.UNSET
    """Left out for raw Ethernet, because 0.2.0 refuses fields that it does not know."""


def format_invitation(invitation: Invitation) -> list[str]:
    """The lines of an invitation."""
    return armor(msgspec.json.encode(invitation))


def armor(payload: bytes) -> list[str]:
    """Add the checksum and the markers, and encode in lines of Base64."""
    text = base64.b64encode(payload + _crc(payload)).decode()
    return [BEGIN, *(text[at : at + _WIDTH] for at in range(0, len(text), _WIDTH)), END]


def parse_invitation(data: bytes) -> Invitation:
    """Find the invitation in a text, whatever is around it, and however it is wrapped. Raises InvitationError."""
    try:
        text = plain_spaces(decode_text(data))
    except ValueError:
        raise InvitationError(f"it is no text; {_AGAIN}") from None
    if not text.strip():
        raise InvitationError("it is empty; did ssh, or l2sync invite on the other host, fail?")
    bodies = set(_bodies(re.sub(r"[\s>]+", "", text)))  # ">" quotes lines in mail
    if not bodies:
        raise InvitationError(
            f"it has no line {BEGIN}; did l2sync invite fail on the other host? Under ssh -t, it needs --force"
        )
    if len(bodies) > 1:
        raise InvitationError("it has several different invitations; pass one")
    try:
        return msgspec.json.decode(_payload(bodies.pop()), type=Invitation)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise InvitationError(
            "it has a setting or a value that this release does not accept; run the same release on both hosts"
        ) from None


def _bodies(text: str) -> Iterator[str]:
    """What stands between the markers, in a text without white space."""
    for rest in text.split(BEGIN.replace(" ", ""))[1:]:
        body, end, _ = rest.partition(END.replace(" ", ""))
        if not end:
            raise InvitationError(f"it is truncated, since its last line is missing; {_AGAIN}")
        yield body


def _payload(body: str) -> bytes:
    try:
        data = base64.b64decode(body, validate=True)
    except ValueError:
        data = b""
    payload = data[:-_CRC_SIZE]
    if data[-_CRC_SIZE:] != _crc(payload):
        raise InvitationError(f"it is damaged, since its checksum is wrong; {_AGAIN}")
    return payload


def _crc(payload: bytes) -> bytes:
    return zlib.crc32(payload).to_bytes(_CRC_SIZE, "big")
