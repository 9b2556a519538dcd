"""What clusterconsensus has sent and answered, as it was recorded.

`data/written_protocol.jsonl` first has the cases, one a line, with the numbers of their exchanges in order. Then it has
the exchanges, one a line: request, status and answer. Where ``answered_by`` is ``script``, clusterconsensus was
the client, and the answer was made up to see what it does with it.
"""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any, NamedTuple

_FILE = Path(__file__).parent / "data/written_protocol.jsonl"


class Exchange(NamedTuple):
    """One recorded request, and its answer."""

    by_program: bool
    method: str
    path: str
    request: bytes
    status: int
    answer: str

    @property
    def verb(self) -> str:
        return self.path.partition("?")[0].rsplit("/", 1)[-1]


def load() -> dict[str, list[Exchange]]:
    """The exchanges of each case."""
    lines = [json.loads(line) for line in _FILE.read_text().splitlines()]
    exchanges = [_exchange(parsed) for parsed in lines if "case" not in parsed]
    return {
        parsed["case"]: [exchanges[number] for number in parsed["exchanges"]] for parsed in lines if "case" in parsed
    }


def _exchange(parsed: dict[str, Any]) -> Exchange:
    raw = parsed.get("request_base64")
    request = base64.b64decode(raw) if raw else (parsed["request"] or "").encode()
    by_program = parsed["answered_by"] == "program"
    return Exchange(by_program, parsed["method"], parsed["path"], request, parsed["status"], parsed["answer"])


def read_as_program(text: str, **kinds: type) -> dict[str, Any]:
    """Read an answer as clusterconsensus does: names in any case, the last of two counts, and unknown ones are ignored.

    Fails if a value has another type than clusterconsensus expects.
    """
    found: dict[str, Any] = {}
    for name, value in json.loads(text, object_pairs_hook=list):
        if name.lower() in kinds:
            found[name.lower()] = dict(value) if isinstance(value, list) else value
    for name, kind in kinds.items():
        assert type(found.get(name, kind())) is kind, (name, text)
    return {name: found.get(name, kind()) for name, kind in kinds.items()}
