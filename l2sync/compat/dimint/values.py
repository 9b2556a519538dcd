"""The values of clients, as settings of the quorum."""

from __future__ import annotations

import time
from collections.abc import Mapping

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.bridge.links.base import Caller
from l2sync.client.trio_client import TrioClient
from l2sync.schema.dimint_settings import VALUES
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery

from .messages import WRONG, Refusal, decode_get, decode_set

MOST_BYTES = 1 << 20
"""The most bytes of names and values that strangers can fill: a quarter of what the quorum takes."""
_LEAST_BYTES = 256
"""What a value counts at least, because the number of the quorum's settings has a limit, too."""
_HOLDS_S = 10.0
_OF_HOSTS = "l2sync/"
_check = json_decoder(msgspec.Raw)


class Values:
    """Gets and sets them. Strangers have names of their own, below ``foreign/``."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._sizes: dict[str, int] = {}
        """The bytes of each value of strangers, as far as is known."""
        self._known_until = 0.0

    async def get(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """The value of a key, or nothing if there is none."""
        found = await self._agent.ask(GetSettingQuery(_setting(decode_get(message).key, caller)), SettingInfo)
        return {"value": _read(found.value)} if found.version else {}

    async def set(self, message: bytes, caller: Caller) -> Mapping[str, object]:
        """Set a key, and tell its value."""
        asked = decode_set(message)
        name, value = _setting(asked.key, caller), _written(bytes(asked.value))
        if not caller.own:
            await self._reserve(name, _size(name, value))
        await self._agent.ask(SetSettingQuery(name, value), SettingInfo)
        return {"value": asked.value}

    async def _reserve(self, name: str, size: int) -> None:
        """Raises Refusal if there is no room for such a value of a stranger."""
        if time.monotonic() >= self._known_until:
            told = await self._agent.ask(SettingsQuery(VALUES), SettingsInfo)
            self._sizes = {one.name: _size(one.name, one.value) for one in told.settings}
            self._known_until = time.monotonic() + _HOLDS_S
        if sum(self._sizes.values()) - self._sizes.get(name, 0) + size > MOST_BYTES:
            raise Refusal(WRONG, f"all values together have {MOST_BYTES} bytes at the most")
        self._sizes[name] = size


def _size(name: str, value: bytes) -> int:
    return max(_LEAST_BYTES, len(name.encode()) + len(value))


def _setting(key: object, caller: Caller) -> str:
    """The setting of a key. A key that is no text is the same as its JSON text."""
    name = key if isinstance(key, str) else msgspec.json.encode(key).decode()
    if not caller.own:
        return VALUES + name
    if name.startswith(_OF_HOSTS):
        raise Refusal(WRONG, f"settings that begin with {_OF_HOSTS} are those of hosts: use l2sync setting")
    return name


def _written(value: bytes) -> bytes:
    """A value as a setting has it: a text as it is, if it can't be taken for another value, or else JSON."""
    if value[:1] == b'"' and not _is_json(text := msgspec.json.decode(value, type=str).encode()):
        return text
    return value


def _read(value: bytes) -> msgspec.Raw:
    return msgspec.Raw(value if _is_json(value) else msgspec.json.encode(value.decode(errors="replace")))


def _is_json(value: bytes) -> bool:
    try:
        value.decode()
        _check(value)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return False
    return True
