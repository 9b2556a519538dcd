"""Sizes, rates, durations and times as people type them."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Iterator
from datetime import datetime

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.base.values import AmbiguousValue, parse_duration, parse_rate, parse_size, parse_time, portable_rate
from l2sync.schema.wording import date_time, moment

MIDNIGHT_UTC = 1_798_156_800
"""2026-12-25."""
NOW = MIDNIGHT_UTC + 86400 + 11 * 3600


@pytest.fixture
def berlin() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def test_sizes() -> None:
    sizes = {"512": 512, "512B": 512, "1K": 1024, "512m": 512 << 20, "1 GiB": 1 << 30, "1Gi": 1 << 30, "2T": 2 << 40}
    sizes |= {"1.5G": 3 << 29, "1GB": 10**9, "1 GB": 10**9, "1gb": 10**9, "999999999999999T": 999999999999999 << 40}
    assert {text: parse_size(text) for text in sizes} == sizes


@pytest.mark.parametrize("text", ["", "G", "1.5", "-1G", "1,5G", "1Gbit", "1e3", "1G1", "1iB", "9" * 5000])
def test_what_is_no_size(text: str) -> None:
    with pytest.raises(ValueError, match="is not a size"):
        parse_size(text)


@pytest.mark.parametrize(
    "text", ["200Mbit", "200mbit", "200 Mbps", "200Mb/s", "200 MBIT/S", "0.2Gbit", "25MB/s", "25MBps", "200000kbps"]
)
def test_rates(text: str) -> None:
    assert parse_rate(text) == 25_000_000


@pytest.mark.parametrize("text", ["200", "200M", "200mbps", "200MBPS", "200mb/s"])
def test_a_rate_in_bits_or_bytes_is_ambiguous(text: str) -> None:
    with pytest.raises(AmbiguousValue, match="write 200Mbit or 200MB/s"):
        parse_rate(text)


def test_a_low_rate_is_called_low() -> None:
    with pytest.raises(ValueError, match="'500kbit' is below the lowest rate, 1Mbit"):
        parse_rate("500kbit")


@given(st.integers(1000, 10**8), st.sampled_from(["kbps", " kB/s", "KiB/s", "001bit", ".5 kbit/s"]))
def test_release_e8db0998_reads_the_same_rate_from_what_is_stored(number: int, unit: str) -> None:
    rate = parse_rate(f"{number}{unit}")
    match = re.fullmatch(r"(\d{1,9}(?:\.\d{1,3})?)(k|M|G)bit", portable_rate(f"{number}{unit}"))
    assert match
    assert abs(int(float(match[1]) * 1000 ** (1 + "kMG".index(match[2])) / 8) - rate) <= 1


def test_a_stored_rate_is_short_and_an_old_spelling_stays() -> None:
    stored = {"200 Mbps": "200Mbit", "1.5gbit": "1.5Gbit", "1000kbit": "1000kbit", "10Tbit": "10000Gbit"}
    assert {text: portable_rate(text) for text in stored} == stored


def test_durations() -> None:
    durations = {"30s": 30, "1h30m": 5400, "1h 30min": 5400, "1.5H": 5400, "2 days": 172800, "250ms": 0.25}
    assert {text: parse_duration(text) for text in durations} == durations
    assert [parse_duration(text, "s") for text in ("60", ".5", "1e3", "1w")] == [60, 0.5, 1000, 604800]


@pytest.mark.parametrize("text", ["60", "1M"])
def test_ambiguous_durations(text: str) -> None:
    with pytest.raises(AmbiguousValue):
        parse_duration(text)


@pytest.mark.parametrize("text", ["", "nan", "1h30", "-1h", "1 fortnight", "1:30", "1h" * 5000])
def test_what_is_no_duration(text: str) -> None:
    with pytest.raises(ValueError, match="is not a duration"):
        parse_duration(text, "s")


@pytest.mark.usefixtures("berlin")
def test_times() -> None:
    hours = {"2026-12-25": -1, "20261225": -1, "2026-W52-5": -1, "2026-12-25 03:00": 2, "2026-12-25t03:00:00z": 3}
    hours |= {"2026-12-25 03:00:00 UTC": 3, "2026-12-25 UTC": 0, "2026-12-25T03:00+02:00": 1, f"@{MIDNIGHT_UTC}": 0}
    hours |= {"yesterday": -1, "Today": 23, "now": 35, "3:00": 26, "13:00:00": 12, "1h30m": 33.5, "2 days ago": -13}
    assert {text: (parse_time(text, NOW) - MIDNIGHT_UTC) / 3600 for text in hours} == hours
    assert parse_time("1960-01-01", NOW) == parse_time("99999d", NOW) == 0


@pytest.mark.usefixtures("berlin")
@pytest.mark.parametrize("at", [NOW - 60, NOW - 180 * 86400])
def test_a_printed_time_can_be_typed(at: int) -> None:
    assert parse_time(date_time(at * 10**9), NOW) == parse_time(moment(at, NOW), NOW) == at


@pytest.mark.parametrize("text", ["", "24:00", "2026-02-30", "25.12.2026", "9999-12-31", "1798156800", "2026122503"])
def test_what_is_no_time(text: str) -> None:
    with pytest.raises(ValueError, match=r"is not a (time|duration)"):
        parse_time(text, NOW)


@pytest.mark.slow
@pytest.mark.usefixtures("berlin")
@pytest.mark.parametrize(
    ("meant", "texts"),
    [
        ("2026-12-25T14:05+01", "yesterday 14:05|Yesterday 2:05 p.m.|14:05 yesterday|2:05pm|13:05 UTC|14:05 CET"),
        ("2026-12-26T11:00+01", "today 11:00|11am|11 AM|10:00Z|11:00 cet|05:00 EST|12:00 UTC+2|19:00 Asia/Tokyo"),
        ("2026-12-26T00:00+01", "12am|Dec 26|26 December 2026|2026/12/26|12 hours ago"),
        ("2026-12-27T00:30+14", "00:30 +1400|today 0:30 +14|Dec 27 00:30 +14:00"),
        ("2026-12-26T11:59:01+01", "Dec 26 11:59:01|Sat 2026-12-26 11:59:01 CET"),
        ("2025-12-26T12:00:01.25+01", "Dec 26 12:00:01.250000"),
        ("2024-02-29T03:00+01", "Feb 29 03:00:00"),
        ("2026-10-25T02:30+02", "Sun Oct 25 02:30:00 CEST 2026"),
        ("2026-10-25T02:30+01", "Sun Oct 25 02:30:00 CET 2026"),
        ("2026-09-08T14:05:06+02", "Tue Sep  8 02:05:06 PM CEST 2026|mar 8 set 2026, 14:05:06, CEST"),
        ("2026-03-04T14:05:06+01", "Wed Mar  4 14:05:06 CET 2026|Wed 04 Mar 2026 02:05:06 PM CET"),
        ("2026-03-04T14:05:06+01", "Mi 4. Mär 14:05:06 CET 2026|mer. 04 mars 2026 14:05:06 CET"),
        ("2026-03-04T14:05:06+01", "2026年  3月  4日 水曜日 14:05:06 CET|qua 04 mar 2026 10:05:06 -03"),
        ("2026-03-04T14:05:06-08", "Wed Mar 4 14:05:06 2026 -0800|Wed, 04 Mar 2026 14:05:06 -0800"),
        ("2026-03-04T14:05:06-08", "[04/Mar/2026:14:05:06 -0800]|04/Mar/2026:14:05:06 -0800"),
        ("2026-03-04T14:05:06+01", "2026/03/04 14:05:06|[2026/03/04 14:05:06]|04/Mar/2026:14:05:06"),
    ],
)
def test_times_as_people_and_programs_write_them(meant: str, texts: str) -> None:
    found = {text: parse_time(text, NOW) for text in texts.split("|")}
    assert found == dict.fromkeys(found, datetime.fromisoformat(meant).timestamp())


@pytest.mark.slow
@pytest.mark.usefixtures("berlin")
@pytest.mark.parametrize("text", ["11:51 IST", "11:51 CST", "Jul 1 14:05 CET", "2026-07-01 14:05 EST"])
def test_an_ambiguous_zone_is_refused_with_its_offsets(text: str) -> None:
    with pytest.raises(AmbiguousValue, match=r"may mean [+-]\d{4} or [+-]\d{4}"):
        parse_time(text, NOW)


@pytest.mark.slow
def test_no_time_is_guessed() -> None:
    texts = "may|so|a|03/04/2026|03/04/26 10:00|4.3. 10:00|2026/13/01|Feb 30 10:00|Jan 9 27|Dec 2026|Monday 9|1 2 3"
    texts += "|13pm|10:00-11:00|2-3pm|11:51 XYZ|Jan 9 11:51 XYZ|Jan 9 IST|11:51 UTC CET|11:51 +2500|10:00 11:00|[]|14:"
    for text in texts.split("|"):
        with pytest.raises(ValueError, match="is not a time"):
            parse_time(text, NOW)


@settings(deadline=None)  # the first text that may be a date loads dateparser
@given(st.text("0123456789.:-+@ kKMGibBtps/hdTZ\u212a\u017f\u0130\u0663", max_size=12) | st.text(max_size=12))
def test_the_parsers_raise_only_value_errors(text: str) -> None:
    for parse in (parse_size, parse_rate, portable_rate, parse_duration, lambda text: parse_time(text, NOW)):
        with contextlib.suppress(ValueError):
            parse(text)
