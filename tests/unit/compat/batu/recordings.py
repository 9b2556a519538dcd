"""What batu has answered, as it was recorded at four of its versions.

Each line of `data/vm_management.jsonl` is a case: the server's configuration, and exchanges in order. The date of the
version begins the case's name. Answers that were HTML pages are left out. IPv4 addresses are in their usual form; the
first version wrote them as ``::ffff:10.83.0.21``.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, NamedTuple

_FILE = Path(__file__).parent / "data/vm_management.jsonl"
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z")


class Exchange(NamedTuple):
    """A recorded request, and its answer; ``answer`` None: a page for people."""

    client: str
    method: str
    path: str
    headers: dict[str, str]
    body: bytes
    status: int
    answer: str | None


class Case(NamedTuple):
    """``host``: the configuration of the server that was asked."""

    host: dict[str, Any]
    exchanges: list[Exchange]


def load() -> dict[str, Case]:
    """All cases by name."""
    lines = map(json.loads, _FILE.read_text().splitlines())
    return {parsed["case"]: Case(parsed["host"], [_exchange(one) for one in parsed["exchanges"]]) for parsed in lines}


def _exchange(parsed: dict[str, Any]) -> Exchange:
    client, headers, body = parsed.get("from", "10.83.0.11"), parsed.get("headers", {}), parsed.get("body", "")
    return Exchange(
        client, parsed["method"], parsed["path"], headers, body.encode(), parsed["status"], parsed["answer"]
    )


def includes(ours: Any, theirs: Any) -> bool:
    """Whether our value says all that theirs says. Ours may have more fields, and other times."""
    if isinstance(theirs, dict):
        return isinstance(ours, dict) and all(name in ours and includes(ours[name], theirs[name]) for name in theirs)
    if isinstance(theirs, list):
        return isinstance(ours, list) and len(ours) == len(theirs) and all(map(includes, ours, theirs, strict=True))
    if isinstance(theirs, str) and _TIME.fullmatch(theirs):
        return isinstance(ours, str) and bool(_TIME.fullmatch(ours))
    return bool(ours == theirs) and type(ours) is type(theirs)
