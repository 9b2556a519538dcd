"""Converts what users write for a field of a struct, in the configuration or the API, to what its type takes.

A field's name gives its unit, so a new field needs no further declaration: see `unit_of`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal, get_args, get_origin

from .values import in_unit, parse_duration, parse_size, parse_time

_UNITS = {
    "s": "s",
    "ms": "ms",
    "days": "days",
    "timeout": "s",
    "delay": "s",
    "size": "size",
    "memory": "size",
    "rate": "rate",
    "since": "time",
}
_PLURALS = {"s": "seconds", "ms": "milliseconds", "days": "days"}


def unit_of(name: str) -> str:
    """The unit of a field, by the last word of its name: `s`, `ms`, `days`, `size`, `rate`, `time`, or empty."""
    return _UNITS.get(name.rpartition("_")[2], "")


def field_value(name: str, kind: object, value: object, now: float) -> object:
    """Convert a value for the field ``name`` of the type ``kind``: a text with a unit, or an enum value in any case.

    All else is returned as it is, for msgspec to check. ``now``: seconds since 1970. Raises ValueError.
    """
    leaves = list(_leaves(kind))
    if words := {word.lower(): word for word in leaves if isinstance(word, str)}:
        return _in_case(value, words)
    if not (unit := unit_of(name)):
        return value
    if str in leaves:  # the field keeps the text, and its reader calls the parser
        return str(value) if type(value) is int else value
    if not isinstance(value, str):
        return value
    if unit == "size":
        return parse_size(value)
    if unit == "time":
        return _time(value, now)
    number = in_unit(parse_duration(value, unit), unit)
    if float in leaves:
        return number
    if not number.is_integer():
        raise ValueError(f"{value!r} is not a whole number of {_PLURALS[unit]}")
    return int(number)


def _time(text: str, now: float) -> float:
    try:
        return float(text)  # for programs, a number is seconds since 1970
    except ValueError:
        return parse_time(text, now)


def _in_case(value: object, words: dict[str, str]) -> object:
    if isinstance(value, str):
        return words.get(value.lower(), value)
    if isinstance(value, list):
        return [words.get(one.lower(), one) if isinstance(one, str) else one for one in value]
    if isinstance(value, dict):
        return {key: words.get(one.lower(), one) if isinstance(one, str) else one for key, one in value.items()}
    return value


def _leaves(kind: object) -> Iterator[object]:
    """The plain types and the enum values that a type is made of."""
    arguments = get_args(kind)
    if get_origin(kind) is Literal:
        yield from arguments
    elif not arguments:
        yield kind
    else:
        for one in arguments[:1] if get_origin(kind) is Annotated else arguments:
            yield from _leaves(one)
