"""The record of `l2sync lock --once-per`: a setting ``l2sync/once/NAME`` with a `PeriodicRun` in JSON."""

from __future__ import annotations

from typing import Annotated

import msgspec

PREFIX = "l2sync/once/"


class PeriodicRun(msgspec.Struct, frozen=True):
    """The start of a job, by the clock of its host. ``at``: seconds since 1970."""

    at: Annotated[float, msgspec.Meta(ge=0, le=1e11)]
    utc_offset_s: Annotated[int, msgspec.Meta(ge=-86400, le=86400)] = 0
    host: str = ""


def objection_to(setting: str, value: bytes) -> str:
    """Why a setting with the prefix can't have this value; empty if it can."""
    try:
        msgspec.json.decode(value, type=PeriodicRun)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        return f"{setting} is for l2sync lock --once-per, which does not know this value: {error}"
    return ""
