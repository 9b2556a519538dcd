"""Reads times as people write them, and as date(1), git, journalctl and nginx print them.

dateparser knows the formats and languages of dates, but it guesses: `IST` is Israel to it, and `5` is May. So it gets
only the date, and its result counts only if it accounts for each number. Zones come from the tz database.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from functools import cache, partial
from zoneinfo import ZoneInfo, available_timezones

_LANGUAGES = ("en", "de", "fr", "es", "it", "pt", "nl", "pl", "cs", "ru", "ja", "zh", "ko")
"""To try all 200 would take seconds, and some have one name for different months."""
_CLOCK = re.compile(
    r"(?<![\d:+-])(\d\d?)(?=:| ?[ap]\.?m\b)(?::(\d\d)(?::(\d\d)(?:\.(\d+))?)?)?(?: ?([ap])\.?m\b\.?)?(?![\d:.-])",
    re.IGNORECASE | re.ASCII,
)
_OFFSET = re.compile(r"(?:UTC|GMT)?([+-])(0?\d|1[0-4])(?::?([0-5]\d))?", re.IGNORECASE | re.ASCII)
_DAYS_AGO = {"today": 0, "yesterday": 1}


class AmbiguousZone(ValueError):
    """The abbreviation of a zone may mean several offsets. The message lists them."""


def written_time(text: str, now: float) -> float:
    """Convert a time to seconds since 1970. Without a day or a year, it is the latest such time up to ``now``.

    Raises AmbiguousZone, and else ValueError, OverflowError or OSError without a text for users.
    """
    text = " ".join(text.removeprefix("[").removesuffix("]").replace(",", " ").split())
    text = re.sub(r"^(\d\d)/(\w{3})/(\d{4}):", r"\1 \2 \3 ", text)  # the Common Log Format
    text = re.sub(r"\w曜日|星期\w", "", text)  # weekdays that dateparser refuses
    if not text:
        raise ValueError(text)
    if (match := _CLOCK.search(text)) is None:
        return _moment(text, time(), now, None).timestamp()
    before, clock, after = text[: match.start()].split(), _clock(match), text[match.end() :].split()
    for at, word in enumerate(after):
        read_in = partial(_moment, " ".join(before + after[:at] + after[at + 1 :]), clock, now)
        if (zone := _zone(word)) is not None:
            return read_in(zone).timestamp()
        if word.upper() in _local_abbreviations(now) or word.upper() in _abbreviations(_year(now)):
            return _in_abbreviated_zone(word.upper(), read_in, now)
    return _moment(" ".join(before + after), clock, now, None).timestamp()


def _clock(match: re.Match[str]) -> time:
    hour, minute, second = (int(part or 0) for part in match.group(1, 2, 3))
    if match[5]:
        if not 1 <= hour <= 12:
            raise ValueError(match[0])
        hour = hour % 12 + 12 * (match[5].lower() == "p")
    return time(hour, minute, second, int((match[4] or "").ljust(6, "0")[:6]))


def _moment(day: str, clock: time, now: float, zone: tzinfo | None) -> datetime:
    """A time of day on the day that a text names, which may be empty. ``zone``: None for local time."""
    today = datetime.combine(datetime.fromtimestamp(now, zone), clock, zone)
    if day.lower() in _DAYS_AGO:
        return today - timedelta(days=_DAYS_AGO[day.lower()])
    latest = today - timedelta(days=today.timestamp() > now)
    return datetime.combine(_date(day, latest.date()), clock, zone) if day else latest


def _date(text: str, latest: date) -> date:
    """A date with its month's name, or in the order year, month, day. Without a year, it is not after ``latest``."""
    if not (numbers := [int(number) for number in re.findall(r"\d+", text)]):
        raise ValueError(text)
    from dateparser.date import DateDataParser  # only here, as it takes 0.2 s

    settings = {
        "PARSERS": ["absolute-time"],
        "REQUIRE_PARTS": ["day", "month"],
        "PREFER_DATES_FROM": "past",
        "RELATIVE_BASE": datetime.combine(latest, time.max),
        "TIMEZONE": "UTC",
    } | ({"DATE_ORDER": "YMD"} if len(numbers) == 3 else {})
    for language in _LANGUAGES:
        found = DateDataParser(languages=[language], settings=settings).get_date_data(text).date_obj
        if found is None or found.tzinfo is not None or found.time() != time():
            continue
        year, month, day = found.year, found.month, found.day
        if numbers in ([day, year], [year, day], [year, month, day]) or (numbers == [day] and found.date() <= latest):
            return found.date()
    raise ValueError(text)


def _zone(word: str) -> tzinfo | None:
    """The zone of an offset, or of a name such as `Europe/Berlin`."""
    if word.upper() in ("UTC", "GMT", "Z"):
        return UTC
    if match := _OFFSET.fullmatch(word):
        offset = timedelta(hours=int(match[2]), minutes=int(match[3] or 0))
        return timezone(offset if match[1] == "+" else -offset)
    return ZoneInfo(word) if "/" in word and word in available_timezones() else None


def _in_abbreviated_zone(name: str, read_in: Callable[[tzinfo | None], datetime], now: float) -> float:
    """The time in this host's zone, if that has the abbreviation then. Else all zones that have it must agree."""
    local = read_in(None)
    for fold in (0, 1):
        if (found := local.replace(fold=fold).astimezone()).tzname() == name:
            return found.timestamp()
    zones = _abbreviations(_year(now)).get(name, {})
    offsets = set(zones.values()) or {_local_abbreviations(now)[name]}
    found = read_in(timezone(min(offsets)))
    # Many write CET for the time in Berlin, also in summer.
    offsets |= {_offset(there) for there in map(found.astimezone, zones) if there.dst()}
    if len(offsets) > 1:
        choices = " or ".join(f"{time(tzinfo=timezone(offset)):%z}" for offset in sorted(offsets))
        raise AmbiguousZone(f"{name} may mean {choices} on that day: write the offset instead")
    return found.timestamp()


@cache
def _abbreviations(year: int) -> dict[str, dict[ZoneInfo, timedelta]]:
    """The zones that use each abbreviation in a year, with the offset that it means there."""
    found = dict[str, dict[ZoneInfo, timedelta]]()
    for zone in map(ZoneInfo, available_timezones()):
        for sample in _seasons(year, zone):
            found.setdefault(sample.tzname() or "", {})[zone] = _offset(sample)
    return found


def _local_abbreviations(now: float) -> dict[str, timedelta]:
    return {sample.tzname() or "": _offset(sample) for sample in _seasons(_year(now), None)}


def _seasons(year: int, zone: tzinfo | None) -> list[datetime]:
    return [datetime(year, month, 15, tzinfo=UTC).astimezone(zone) for month in (1, 7)]


def _year(at: float) -> int:
    return datetime.fromtimestamp(at, UTC).year


def _offset(moment: datetime) -> timedelta:
    return moment.utcoffset() or timedelta()
