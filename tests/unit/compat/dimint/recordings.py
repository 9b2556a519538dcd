"""What DiMint was seen to send and to answer.

Each line of `data/key_value_store.jsonl` is a case. A run is all cases with the same overlord. The steps are in order:

- ``connect``: a connection by its number, the socket that it leads to, and who connects;
- ``to``, ``from``: a message to that socket, or from it, with its parts;
- ``subscribe``: a slave wants what its master publishes;
- ``event``: what was done or noticed.

The introductions of sockets are left out, because they were always the same.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, NamedTuple

_FILE = Path(__file__).parent / "data/key_value_store.jsonl"


class Case(NamedTuple):
    """A case. ``about`` says what it shows."""

    name: str
    about: str
    steps: list[list[Any]]


def load() -> dict[str, list[Case]]:
    """All cases by their run."""
    runs: dict[str, list[Case]] = {}
    for told in map(json.loads, _FILE.read_text().splitlines()):
        runs.setdefault(told["run"], []).append(Case(told["case"], told["about"], told["steps"]))
    return runs


def part(told: str | dict[str, str]) -> bytes:
    """A part of a message."""
    return told.encode() if isinstance(told, str) else bytes.fromhex(told["hex"])
