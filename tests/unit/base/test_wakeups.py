"""The wake-up policy: the code uses each row."""

from __future__ import annotations

import re
from pathlib import Path

from l2sync.base.wakeups import Urgency, Wake

ROOT = Path(__file__).resolve().parents[3]


def test_each_row_decides_something() -> None:
    sources = [file for file in (ROOT / "l2sync").rglob("*.py") if file.name != "wakeups.py"]
    used = {name for file in sources for name in re.findall(r"\bWake\.([A-Z_]+)\b", file.read_text())}
    assert used == set(Wake.__members__)


def test_only_what_may_wait_by_itself_has_a_delay() -> None:
    for wake in Wake:
        assert not wake.delay or wake.urgency in (Urgency.SOON, Urgency.WITH_OTHERS)
        assert wake.delay or wake.urgency is not Urgency.SOON
