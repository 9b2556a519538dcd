"""DiMint's key-value commands, stored as settings of the quorum."""

from __future__ import annotations

import time
from collections.abc import Mapping

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.bridge.links.base import Caller
from l2sync.client.trio_client import TrioClient
from l2sync.schema.dimint_settings import VALUES
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery

from .messages import PARSE_ERROR, RequestError, decode_get, decode_set

MAX_FOREIGN_BYTES = 1 << 20
"""The quota of names and values of unauthenticated clients: a quarter of the quorum's capacity."""
_MIN_ENTRY_BYTES = 256
"""What a value counts at least, because the number of the quorum's settings has a limit, too."""
_CACHE_TTL_S = 10.0
_RESERVED_PREFIX = "l2sync/"
_check = json_decoder(msgspec.Raw)


class KeyValueStore:
    """The handlers of `get` and `set`. Unauthenticated clients have their own namespace, ``foreign/``."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._sizes: dict[str, int] = {}
        """A cache of the size of each value in that namespace."""
        self._cached_until = 0.0

    async def get(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """The value of a key, or nothing if there is none."""
        setting = await self._agent.ask(GetSettingQuery(_setting(decode_get(message).key, caller)), SettingInfo)
        return {"value": _decode_value(setting.value)} if setting.version else {}

    async def set(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """Set a key, and reply with its value."""
        request = decode_set(message)
        name, value = _setting(request.key, caller), _encode_value(bytes(request.value))
        if not caller.own:
            await self._reserve(name, _size(name, value))
        await self._agent.ask(SetSettingQuery(name, value), SettingInfo)
        return {"value": request.value}

    async def _reserve(self, name: str, size: int) -> None:
        """Charge a value to the quota of unauthenticated clients. Raises RequestError if it does not fit."""
        if time.monotonic() >= self._cached_until:
            reply = await self._agent.ask(SettingsQuery(VALUES), SettingsInfo)
            self._sizes = {one.name: _size(one.name, one.value) for one in reply.settings}
            self._cached_until = time.monotonic() + _CACHE_TTL_S
        if sum(self._sizes.values()) - self._sizes.get(name, 0) + size > MAX_FOREIGN_BYTES:
            raise RequestError(PARSE_ERROR, f"all values together have {MAX_FOREIGN_BYTES} bytes at the most")
        self._sizes[name] = size


def _size(name: str, value: bytes) -> int:
    return max(_MIN_ENTRY_BYTES, len(name.encode()) + len(value))


def _setting(key: object, caller: Caller) -> str:
    """The setting of a key. A key that is no text is the same as its JSON text."""
    name = key if isinstance(key, str) else msgspec.json.encode(key).decode()
    if not caller.own:
        return VALUES + name
    if name.startswith(_RESERVED_PREFIX):
        raise RequestError(
            PARSE_ERROR, f"settings that begin with {_RESERVED_PREFIX} are those of hosts: use l2sync setting"
        )
    return name


def _encode_value(value: bytes) -> bytes:
    """A value as a setting has it: a text as it is, if it can't be taken for another value, or else JSON."""
    if value[:1] == b'"' and not _is_json(text := msgspec.json.decode(value, type=str).encode()):
        return text
    return value


def _decode_value(value: bytes) -> msgspec.Raw:
    return msgspec.Raw(value if _is_json(value) else msgspec.json.encode(value.decode(errors="replace")))


def _is_json(value: bytes) -> bool:
    try:
        value.decode()
        _check(value)
    except msgspec.DecodeError, UnicodeDecodeError:
        return False
    return True
