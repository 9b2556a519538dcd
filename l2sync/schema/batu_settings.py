"""The quorum settings that hold the host records of the batu API.

``l2sync/address/NODE`` is the IP address of a node's gate. ``l2sync/description/NODE`` is a JSON object with which a
node describes itself. ``l2sync/host/ADDRESS`` is a `RegisteredHost` in JSON: a host that runs no agent.
"""

from __future__ import annotations

from ipaddress import ip_address
from typing import Annotated, Any

import msgspec

from l2sync.base.decoders import json_decoder

ADDRESS = "l2sync/address/"
"""Prefix of the settings with the nodes' addresses."""
DESCRIPTION = "l2sync/description/"
"""Prefix of the settings with the nodes' descriptions."""
HOST = "l2sync/host/"
"""Prefix of the settings with the registered hosts."""
PREFIXES = (ADDRESS, DESCRIPTION, HOST)

Milliseconds = Annotated[int, msgspec.Meta(ge=0, le=2**47)]


class RegisteredHost(msgspec.Struct, frozen=True):
    """A host that runs no agent. Times are ms since 1970.

    ``config``: the JSON text with which it describes itself. ``number`` identifies it; 0: the setting's version does.
    """

    created_ms: Milliseconds
    updated_ms: Milliseconds
    config: str = "{}"
    number: Annotated[int, msgspec.Meta(ge=0, le=2**53)] = 0


decode_description = json_decoder(dict[str, Any])
"""Decode a node's description. Raises msgspec.DecodeError."""
decode_host = json_decoder(RegisteredHost)
"""Decode a registered host. Raises msgspec.DecodeError."""


def objection_to(setting: str, value: bytes) -> str:
    """Why a setting with one of the prefixes above can't have this value; empty if it can."""
    try:
        if setting.startswith(DESCRIPTION):
            decode_description(value)
        elif setting.startswith(ADDRESS):
            ip_address(value.decode())
        else:
            decode_host(value)
            ip_address(setting.removeprefix(HOST))
    except msgspec.DecodeError as error:
        return f"""{setting} is a JSON object, such as '{{"nickname": "the big one"}}': {error}"""
    except ValueError as error:
        return f"{setting}: {error}"
    return ""
