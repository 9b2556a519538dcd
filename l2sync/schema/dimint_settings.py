"""The quorum settings that hold the state of the overlord of DiMint, a distributed key-value store.

``l2sync/foreign/nodes`` is a list of `ForeignNode` in JSON. ``l2sync/foreign/overlord/HOST`` is a list of the addresses
at which a host serves DiMint clients. What clients set themselves is in settings below ``foreign/``.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from l2sync.base.decoders import json_decoder

PREFIX = "l2sync/foreign/"
NODES = f"{PREFIX}nodes"
OVERLORD = f"{PREFIX}overlord/"
"""Prefix of the settings with the hosts that serve clients."""
VALUES = "foreign/"
"""Prefix of the settings that clients can read and change."""
MAX_NODES = 200

Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]
_Id = Annotated[str, msgspec.Meta(max_length=40)]
_Address = Annotated[str, msgspec.Meta(max_length=64)]


class ForeignNode(msgspec.Struct, frozen=True, omit_defaults=True):
    """A DiMint storage node and its role. It is a slave if it has a ``master``, which is another node's id."""

    id: _Id
    ip: _Address
    commands: Port
    """The port at which it receives commands."""
    publishes: Port
    """The port at which it publishes changes to its slaves, if it is a master."""
    dumps: Port | None = None
    """The port at which its slaves fetch a full dump. DiMint's specification lacks this port."""
    master: _Id = ""
    owed: Literal["", "nominate_master", "change_master"] = ""
    """The command that has yet to be sent to it."""
    heir_of: _Id = ""
    """The master that it has replaced."""


decode_nodes = json_decoder(Annotated[tuple[ForeignNode, ...], msgspec.Meta(max_length=MAX_NODES)])
"""Decode the nodes. Raises msgspec.DecodeError."""
decode_addresses = json_decoder(Annotated[tuple[_Address, ...], msgspec.Meta(max_length=16)])
"""Decode the addresses of an overlord. Raises msgspec.DecodeError."""


def objection_to(setting: str, value: bytes) -> str:
    """Why a setting with the prefix can't have this value; empty if it can."""
    try:
        if setting == NODES:
            decode_nodes(value)
        elif setting.startswith(OVERLORD):
            decode_addresses(value)
        else:
            return f"{setting} means nothing: below {PREFIX}, there are only nodes and overlord/HOST"
    except msgspec.DecodeError as error:
        return f"{setting} is written by the gate, and not in this form: {error}"
    return ""
