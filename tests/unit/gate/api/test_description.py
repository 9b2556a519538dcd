"""What programs and people read about the API is what it does."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import msgspec
import pytest
import schemathesis
from schemathesis.core.result import Ok

from l2sync.gate.api.openapi import document as openapi

from .bench import gate

sys.path.insert(0, str(Path(__file__).resolve().parents[4] / "tools"))

from generators import api


@pytest.mark.system
@pytest.mark.slow
def test_the_description_can_be_loaded_and_has_each_operation() -> None:
    operations = api.operations()
    described = json.loads(msgspec.json.encode(openapi(operations, "/l2sync/v1")))
    found = [one.ok() for one in schemathesis.openapi.from_dict(described).get_all_operations() if isinstance(one, Ok)]
    assert {(one.method.upper(), one.path) for one in found} == {(one.method, one.path) for one in operations}
    text = json.dumps(described)
    assert ":class:" not in text and "``" not in text


async def test_clients_get_the_description(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        assert (await bench.get("openapi.json"))["openapi"] == "3.1.0"
