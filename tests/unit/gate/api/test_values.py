"""Parameters take units, dates, and enum values in any case."""

from __future__ import annotations

from pathlib import Path

from .bench import gate


async def test_parameters_take_the_spellings_of_the_command(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        for since in ("2026-12-25", "1h30m", "1798156800.5"):
            assert (await bench.get("log", since=since))["changes"] == []
        for body, text in (({"timeout_s": "2h"}, "<= 3600"), ({"timeout_s": "soon"}, "'soon' is not a duration")):
            answer = await bench.client.post("/l2sync/v1/flush", json=body)
            assert answer.status_code == 400 and text in answer.text and "timeout_s" in answer.text
        answer = await bench.client.post("/l2sync/v1/conflicts/resolve", json={"keep": "NEWEST"})
        assert answer.status_code == 404, "only the path is missing"


async def test_only_an_array_repeats_its_name_in_a_query(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        preview = "/l2sync/v1/restore/before?path=nowhere:file&before=1"
        for more in ("&exclude=a", "&exclude=a&exclude=b"):
            assert (await bench.client.get(preview + more)).status_code == 404, "only the tree is missing"
        answer = await bench.client.get(f"{preview}&before=2")
        assert answer.status_code == 400 and "given twice" in answer.text
