"""Which starts of `l2sync lock --once-per` run the job."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from random import Random

import pytest

from l2sync.cli.base.once_per import is_due
from l2sync.schema.periodic_runs import PeriodicRun

HOUR, DAY = 3600, 86400
MONDAY = datetime(2026, 3, 23, tzinfo=UTC).timestamp()


def runs(starts: Iterable[PeriodicRun], period_s: int) -> list[PeriodicRun]:
    done: list[PeriodicRun] = []
    for start in starts:
        if not done or is_due(start, done[-1], period_s):
            done.append(start)
    return done


@pytest.mark.parametrize("period_s", [60, HOUR, DAY, 7 * DAY])
@pytest.mark.parametrize("phase_s", [0, -60, 1020])
def test_cron_gets_one_run_each_time_whatever_the_order_and_the_delay(period_s: int, phase_s: int) -> None:
    rng = Random(1)
    ticks = [MONDAY + phase_s + number * period_s for number in range(200)]
    starts = [PeriodicRun(tick + rng.uniform(0, 40), host=str(tick)) for tick in ticks for _ in range(3)]
    assert [one.host for one in runs(starts, period_s)] == list(map(str, ticks))


def test_starts_around_the_full_hour_are_one_run() -> None:
    starts = [PeriodicRun(MONDAY + hour * HOUR + skew) for hour in range(24) for skew in (-2, 3, -1, 0)]
    assert len(runs(starts, HOUR)) == 24


def test_frequent_attempts_run_at_the_start_of_each_period() -> None:
    done = runs((PeriodicRun(MONDAY + 60 * minute) for minute in range(24 * 60)), HOUR)
    assert [one.at for one in done] == [MONDAY + hour * HOUR for hour in range(24)]


def test_the_day_on_which_daylight_saving_time_begins_is_not_skipped() -> None:
    assert is_due(PeriodicRun(MONDAY + 23 * HOUR, utc_offset_s=HOUR), PeriodicRun(MONDAY), DAY)


@pytest.mark.parametrize(
    "words",
    ["/a --once-per 1h", "--quorum /a --once-per 1h", "--quorum --name a --name b --once-per 1h"]
    + [f"--quorum --name a --once-per {period}" for period in ("0s", "60", "soon")],
)
def test_wrong_usage(l2sync: Callable[..., tuple[int, str, str]], words: str) -> None:
    status, _, err = l2sync("lock", *words.split(), "--", "true")
    assert status == 64 and "--once-per" in err
