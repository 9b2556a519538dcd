"""Ordinary jobs give all hosts the rights that they give on one file system, and refuse no reader on the way."""

from __future__ import annotations

import os
import time
from pathlib import Path
from random import Random

import pytest

from .background import realtime
from .jobs import JOBS
from .mishaps import MISHAPS
from .readers import Probe, readers
from .sites import SITES, make_file
from .trial import Cell, check
from .users import WWW

pytestmark = [pytest.mark.root, pytest.mark.slow]
# Up to 550 log lines a second take both cores. With less, the receivers fall behind by more than `ARRIVAL_S`.
each_mishap = pytest.mark.parametrize(
    "mishap", [pytest.param(name, marks=[pytest.mark.alone] if name == "logs" else []) for name in MISHAPS]
)


@pytest.mark.seeds(system=1)
@each_mishap
def test_each_job_on_one_site(place: Path, mishap: str, seed: int) -> None:
    random = Random(f"{mishap} {seed}")
    cells = [Cell(job, random.choice(SITES)) for job in JOBS]
    random.shuffle(cells)
    check(place, cells, MISHAPS[mishap])


@pytest.mark.seeds(deep=1)
@pytest.mark.parametrize("rights", sorted({site.rights for site in SITES}))
@each_mishap
def test_each_job_on_all_sites(place: Path, mishap: str, rights: str, seed: int) -> None:
    cells = [Cell(job, site) for job in JOBS for site in SITES if site.rights == rights]
    Random(seed).shuffle(cells)
    check(place, cells, MISHAPS[mishap])


def test_readers_report_a_tenth_of_a_second_but_no_instant(place: Path) -> None:
    place.chmod(0o755)
    probes = [Probe(WWW, 0, name) for name in ("instants", "window")]
    for probe in probes:
        make_file(place / probe.path, "", 0o640, 0)
    with readers([place], probes) as reading:
        os.chmod(place / "window", 0o600)
        time.sleep(0.1)
        os.chmod(place / "window", 0o640)
        with realtime():
            for _ in range(100):
                os.chmod(place / "instants", 0o600)
                time.sleep(0.001)
                os.chmod(place / "instants", 0o640)
                time.sleep(0.005)
    assert [probe.path for probe in reading.result] == ["window"]
