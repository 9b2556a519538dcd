"""Sequential models of a setting and a lock, with which `linearizable` compares histories."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from .linearizable import Operation


class Cell(NamedTuple):
    """A setting. ``version`` is 0 if there is none, and None if no user has seen it.

    The next version, or one that nobody has seen, is larger than ``floor``.
    """

    value: bytes = b""
    version: int | None = 0
    floor: int = 0


def setting(cell: Cell, one: Operation) -> Iterator[Cell]:
    """``what``: ("get",), ("set", value), ("swap", value, version) or ("drop",); ``result``: (done, value, version)."""
    verb, *given = one.what
    may = verb != "swap" or cell.version in (None, given[1])
    floor = max(cell.floor, cell.version or 0)
    if one.result is None:
        if may and verb != "get":
            yield Cell(b"", 0, floor) if verb == "drop" else Cell(given[0], None, floor)
        return
    done, value, version = one.result
    if verb == "get" or not done:
        seen = version > cell.floor if cell.version is None else version == cell.version
        if seen and (value == cell.value if verb == "get" else given[1] != version):
            yield Cell(cell.value, version, cell.floor)
    elif verb == "drop":
        yield Cell(b"", 0, floor)
    elif version > floor and may:
        yield Cell(given[0], version, floor)


class Lock(NamedTuple):
    """A lock: the request that holds it (0: none), and the last token that was seen."""

    holder: int = 0
    token: int = 0


def lock(state: Lock, one: Operation) -> Iterator[Lock]:
    """``what``: (verb, claim) with verbs "claim", "release" and "expire"; ``result`` of a claim: its token, 0: refused.

    An "expire" may happen from its start on, or never.
    """
    verb, claim = one.what
    if verb != "claim":
        if state.holder == claim:
            yield Lock(0, state.token)
        elif one.ended:
            yield state
    elif one.result is None:
        if not state.holder:
            yield Lock(claim, state.token)
    elif one.result == 0:
        if state.holder:
            yield state
    elif not state.holder and one.result > state.token:
        yield Lock(claim, one.result)
