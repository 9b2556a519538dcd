"""The invitation: what a new host needs to join a cluster, as text that survives terminals and pasting.

It is JSON and its CRC-32, in Base64 between two marker lines, like PEM (RFC 7468). It is not encrypted. No error quotes
the input, since that contains the cluster key.

Releases up to 0.3.0 refuse fields that they don't know, but skip the text around an invitation. So further settings
of trees have a block of their own. It comes first, since a pasted invitation is read up to its last line.
"""

from __future__ import annotations

import base64
import re
import zlib
from collections.abc import Iterator
from typing import Annotated, Any, Literal

import msgspec

from l2sync.agent.config.file import DEFAULT_ETHERTYPE, TreeSection
from l2sync.agent.config.shared_settings import SHARED_KEYS, valid_settings
from l2sync.agent.config.template import NEW_TREE
from l2sync.base.peer_address import parse_peer
from l2sync.base.text import decode_text, plain_spaces
from l2sync.frames import KEY_SIZE
from l2sync.schema.trees import RootAttributes, TreeSettings

BEGIN = "-----BEGIN L2SYNC INVITATION-----"
END = "-----END L2SYNC INVITATION-----"
_SETTINGS = ("-----BEGIN L2SYNC SETTINGS-----", "-----END L2SYNC SETTINGS-----")
_WIDTH = 64
_CRC_SIZE = 4
_AGAIN = "get a new one with l2sync invite, and pass all of it"

_KeyId = Annotated[int, msgspec.Meta(ge=0, le=255)]
_Key = Annotated[bytes, msgspec.Meta(min_length=KEY_SIZE, max_length=KEY_SIZE)]


class InvitationError(ValueError):
    """The input has no usable invitation. The text says why, and what to do."""


class SharedSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of a tree that a new host takes over, as far as all releases know them.

    An invitation can set only these and the `FURTHER_KEYS`, so none that gives other hosts more rights.
    """

    owners: Literal["number", "name"] = "number"
    conflicts: Literal["beside", "aside"] = "beside"
    tombstone_days: int = 90
    ignore: tuple[str, ...] = ()
    ignore_file: Literal["root", "any", "none"] = "root"
    brake_ignore: tuple[str, ...] = ()


FURTHER_KEYS = tuple(key for key in SHARED_KEYS if key not in SharedSettings.__struct_fields__)


def initial_value(key: str) -> object:
    """The value that `l2sync init` gives a tree's key without an invitation."""
    return NEW_TREE.get(key, getattr(TreeSection("", ""), key))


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


class _Block(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What stands between `BEGIN` and `END`."""

    cluster: str
    keys: Annotated[dict[_KeyId, _Key], msgspec.Meta(min_length=1)]
    trees: Annotated[tuple[InvitedTree, ...], msgspec.Meta(min_length=1)]
    ethertype: int = DEFAULT_ETHERTYPE
    udp: InvitedUdp | msgspec.UnsetType = msgspec.UNSET
    """Left out for raw Ethernet, because 0.2.0 refuses fields that it does not know."""


class Invitation(_Block, frozen=True):
    """A cluster's name, keys and trees. The first key encrypts."""

    further: dict[str, TreeSettings] | msgspec.UnsetType = msgspec.UNSET
    """By tree: those of the `FURTHER_KEYS` that don't have their `initial_value`."""

    def settings_of(self, name: str) -> TreeSettings:
        """The settings that a tree gets; empty if the invitation has no such tree."""
        tree = next((tree for tree in self.trees if tree.name == name), None)
        further = {} if self.further is msgspec.UNSET else self.further.get(name, {})
        return {} if tree is None else msgspec.structs.asdict(tree.settings) | further


def format_invitation(invitation: Invitation) -> list[str]:
    """The lines of an invitation."""
    block = _Block(**{key: getattr(invitation, key) for key in _Block.__struct_fields__})
    further = [] if invitation.further is msgspec.UNSET else armor(msgspec.json.encode(invitation.further), _SETTINGS)
    return [*further, *armor(msgspec.json.encode(block))]


def armor(payload: bytes, markers: tuple[str, str] = (BEGIN, END)) -> list[str]:
    """Add the checksum and the markers, and encode in lines of Base64."""
    text = base64.b64encode(payload + _crc(payload)).decode()
    return [markers[0], *(text[at : at + _WIDTH] for at in range(0, len(text), _WIDTH)), markers[1]]


def parse_invitation(data: bytes) -> Invitation:
    """Find the invitation in a text, whatever is around it, and however it is wrapped. Raises InvitationError."""
    try:
        text = plain_spaces(decode_text(data))
    except ValueError:
        raise InvitationError(f"it is not text; {_AGAIN}") from None
    if not text.strip():
        raise InvitationError("it is empty; did ssh, or l2sync invite on the other host, fail?")
    text = re.sub(r"[\s>]+", "", text)  # ">" quotes lines in mail
    bodies, settings = set(_bodies(text, (BEGIN, END))), set(_bodies(text, _SETTINGS))
    if not bodies:
        raise InvitationError(
            f"it has no line {BEGIN}; did l2sync invite fail on the other host? Under ssh -t, it needs --force"
        )
    if not settings and _SETTINGS[1].replace(" ", "") in text:
        raise InvitationError(f"it is truncated, since its first line is missing; {_AGAIN}")
    if len(bodies) > 1 or len(settings) > 1:
        raise InvitationError("it has several different invitations; pass one")
    try:
        block = msgspec.json.decode(_payload(bodies.pop()), type=_Block)
        trees = msgspec.json.decode(_payload(settings.pop()), type=dict[str, dict[str, Any]]) if settings else {}
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise InvitationError(
            "it has a setting or a value that this release does not accept; run the same release on both hosts"
        ) from None
    further = {
        name: {key: value for key, value in valid_settings(values).items() if key in FURTHER_KEYS}
        for name, values in trees.items()
    }
    return Invitation(**msgspec.structs.asdict(block), further=further or msgspec.UNSET)


def _bodies(text: str, markers: tuple[str, str]) -> Iterator[str]:
    """What stands between the markers, in a text without white space."""
    for rest in text.split(markers[0].replace(" ", ""))[1:]:
        body, end, _ = rest.partition(markers[1].replace(" ", ""))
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
