"""What aizumi is known to answer.

Each line of `data/message_broker.jsonl` is a case: requests in order, with their answers if they are known. They are
from its written page, from its code, and from its test scripts. The broker itself could not be run.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import NamedTuple

_FILE = Path(__file__).parent / "data/message_broker.jsonl"


class Exchange(NamedTuple):
    """A request, and its answer; None: it is not known."""

    body: str
    answer: str | None


def load() -> dict[str, list[Exchange]]:
    """All cases by name."""
    lines = map(json.loads, _FILE.read_text().splitlines())
    return {
        parsed["case"]: [Exchange(one["body"], one.get("answer")) for one in parsed["exchanges"]] for parsed in lines
    }
