"""How a workload's output gets to another host: in a setting ``l2sync/output/ID``, which lives for a moment."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from l2sync.base.decoders import json_decoder

from .quorum import SettingInfo

PREFIX = "l2sync/output/"


class LogTransfer(msgspec.Struct, frozen=True):
    """A request to the gate of ``host``. That replies by setting ``output``: the end of it, in UTF-8."""

    workload: str
    host: str
    output: bytes | None = None


decode_transfer: Callable[[bytes], LogTransfer] = json_decoder(LogTransfer)


def redacted(setting: SettingInfo) -> SettingInfo:
    """A setting as its readers may see it. A workload's output takes more rights than reading settings does."""
    return SettingInfo(setting.name, b"", setting.version) if setting.name.startswith(PREFIX) else setting


def objection_to(value: bytes) -> str:
    """Why a setting with the prefix can't have this value; empty if it can."""
    try:
        decode_transfer(value)
    except msgspec.DecodeError as error:
        return f"{PREFIX} is for l2sync workload logs, which does not know this value: {error}"
    return ""
