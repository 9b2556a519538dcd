"""The parsers for sizes, rates, durations and times, which options, settings and API parameters share.

Each raises ValueError with a text for users. Every command imports this module, so it compiles no pattern in advance.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from datetime import datetime

MIN_RATE = 125_000
"""The lowest rate (bytes per second) for data. With a lower one, batches would time out."""
MAX_TIME = 1e10
"""The latest time, in seconds since 1970."""
DAY_S = 86400

_NUMBER = r"(?:\d{1,18}(?:\.\d{1,9})?|\.\d{1,9})"
_MAX_TEXT = 100
_PREFIXES = ("", "k", "m", "g", "t", "p")
_SMALL_SIZE = 1 << 20
_BITS = ("bit", "bits", "bit/s", "bits/s")
_MILLISECONDS = {
    name: milliseconds
    for names, milliseconds in {
        "ms msec millisecond milliseconds": 1,
        "s sec secs second seconds": 1000,
        "m min mins minute minutes": 60_000,
        "h hr hrs hour hours": 3_600_000,
        "d day days": DAY_S * 1000,
        "w week weeks": 7 * DAY_S * 1000,
    }.items()
    for name in names.split()
}


class AmbiguousValue(ValueError):
    """The text has more than one reading. The message says how to write each."""


def parse_size(text: str) -> int:
    """Convert a size to bytes. As in GNU coreutils, `G` and `GiB` are powers of 1024, and `GB` is one of 1000."""
    match = re.fullmatch(rf"({_NUMBER})\s*(?:([kmgtp])(i?))?(b|bytes?)?", text.strip().lower())
    if match is None or ("." in match[1] and not match[2]):
        raise ValueError(f"{text!r} is not a size such as 512M or 2G")
    number, prefix, binary, suffix = match.groups("")
    return _scaled(number, (1000 if suffix and not binary else 1024) ** _PREFIXES.index(prefix))


def size_warning(text: str) -> str:
    """The warning for a valid size that has no unit, and is so small that one is probably missing. Else empty."""
    number = text.strip()
    if number.isdecimal() and 0 < int(number) < _SMALL_SIZE:
        return f"{number} has no unit, so it means {number} bytes, not {number}M"
    return ""


def parse_rate(text: str) -> int:
    """Convert a rate of at least `MIN_RATE` to bytes per second. `M` is a power of 1000, and `Mi` one of 1024."""
    match = re.fullmatch(rf"({_NUMBER})\s*(?:([kmgt])(i?))?([a-z/]*)", text.strip(), re.IGNORECASE)
    number, prefix, binary, unit = match.groups("") if match else ("", "", "", "?")
    per_second = unit.lower() in ("bps", "b/s")
    # `mbps` means megabytes to tc(8), and megabits to most people. Only mixed case shows that case is meant.
    has_case = unit[1:].islower() and (unit[0] == "B" or prefix.isupper() or prefix == "k")
    if not unit or (per_second and not has_case):
        both = f"{number}{prefix.upper() or 'M'}{binary.lower()}"
        raise AmbiguousValue(f"{text!r} is not a rate, as it may mean bits or bytes: write {both}bit or {both}B/s")
    if not per_second and unit.lower() not in _BITS:
        raise ValueError(f"{text!r} is not a rate such as 200Mbit or 25MB/s")
    amount = _scaled(number, (1024 if binary else 1000) ** _PREFIXES.index(prefix.lower()))
    rate = amount if per_second and unit[0] == "B" else amount // 8
    if rate < MIN_RATE:
        raise ValueError(f"{text!r} is below the lowest rate, 1Mbit")
    return rate


def parse_rate_limit(text: str) -> int | None:
    """Like `parse_rate`, but an empty text means no limit."""
    return parse_rate(text) if text else None


def portable_rate(text: str) -> str:
    """Spell a rate so that all releases read it: up to 9 digits and 3 decimals, then `kbit`, `Mbit` or `Gbit`."""
    bits = parse_rate(text) * 8
    if re.fullmatch(r"\d{1,9}(\.\d{1,3})?[kMG]bit", text):
        return text
    power = 3 if bits >= 10**12 else next(n for n in (3, 2, 1) if bits >= 1000**n and bits % 1000 ** (n - 1) == 0)
    whole, decimals = divmod(min(bits // 1000 ** (power - 1), 10**12 - 1), 1000)
    return f"{whole}.{decimals:03}".rstrip("0").rstrip(".") + f"{' kMG'[power]}bit"


def parse_duration(text: str, unit: str = "") -> float:
    """Convert a duration such as `90s`, `1h30m` or `2 days` to seconds.

    ``unit`` is that of a bare number, such as "s". Without it, a bare number is refused.
    """
    number = _plain_number(text)
    if number is not None and unit:
        return number * (_MILLISECONDS[unit] / 1000)
    if re.fullmatch(_NUMBER, bare := text.strip()):
        raise AmbiguousValue(f"{text!r} is not a duration, as it has no unit: write {bare}s, {bare}m or {bare}h")
    part = rf"({_NUMBER})\s*([A-Za-z]+)\s*"
    parts = re.findall(part, bare) if len(bare) <= _MAX_TEXT and re.fullmatch(f"(?:{part})+", bare) else []
    if any(name == "M" for _, name in parts):  # months in systemd.time(7)
        raise AmbiguousValue(f"{text!r} is not a duration, as M may mean minutes or months: write m, or d for days")
    if not parts or any(name.lower() not in _MILLISECONDS for _, name in parts):
        raise ValueError(f"{text!r} is not a duration such as 30s, 1h30m or 2d")
    return sum(_scaled(amount, _MILLISECONDS[name.lower()] * 1000) for amount, name in parts) / 1e6


def in_unit(seconds: float, unit: str) -> float:
    """Convert seconds to a unit of `parse_duration`."""
    return round(seconds * 1000, 3) / _MILLISECONDS[unit]


def format_duration(seconds: float) -> str:
    """Spell a duration in the largest unit that divides it, such as `10m`."""
    unit = next((unit for unit in "dhm" if seconds and in_unit(seconds, unit).is_integer()), "s")
    return f"{in_unit(seconds, unit):.12g}{unit}"


def parse_time(text: str, now: float) -> float:
    """Convert a time to seconds since 1970, which ``now`` is in, too. Earlier times become 0.

    It is a date of ISO 8601 with an optional time and zone, a duration before now, `now`, `@` and seconds since 1970,
    or what `written_time` reads. Without a zone, it is local time.
    """
    word = text.strip()
    for parse in (_exact_time, _time_ago, _written_time):
        try:
            if (at := parse(word, now)) <= MAX_TIME:
                return max(0.0, at)
        except AmbiguousValue:
            raise
        except ValueError, OverflowError, OSError:
            continue
    forms = "a time such as 03:00, yesterday 14:05 or 2026-12-25 03:00 UTC, nor a duration such as 30m or 2d"
    raise ValueError(f"{text!r} is not {forms}")


def value_faults(key: str, parse: Callable[[str], object], text: str) -> Iterator[tuple[str, str]]:
    """The fault of a setting's text, with its key, if the parser refuses it."""
    try:
        parse(text)
    except ValueError as error:
        yield key, str(error)


def _exact_time(text: str, now: float) -> float:
    word = text.upper()
    if word == "NOW":
        return now
    if re.fullmatch(f"@{_NUMBER}", word):
        return float(word[1:])
    if word.isdecimal() and len(word) != len("YYYYMMDD"):  # Python would take one of the digits for a separator
        raise ValueError(word)
    date = re.sub(r" ?(UTC|GMT)$", "Z", word)
    return datetime.fromisoformat(re.sub(r"^(\d{4}-\d\d-\d\d)Z$", r"\1T00:00Z", date)).timestamp()


def _time_ago(text: str, now: float) -> float:
    return now - parse_duration(re.sub(r"(?i)\sago$", "", text))


def _written_time(text: str, now: float) -> float:
    from .written_times import AmbiguousZone, written_time  # only here, for a faster start

    if len(text) > _MAX_TEXT:
        raise ValueError(text)
    try:
        return written_time(text, now)
    except AmbiguousZone as error:
        raise AmbiguousValue(f"{text!r} is not a time, as {error}") from None


def _plain_number(text: str) -> float | None:
    """The number in any of Python's spellings, such as `1e3` or `inf`; None if there is none."""
    try:
        number = float(text)
    except ValueError:
        return None
    return number if number == number else None  # not NaN


def _scaled(number: str, factor: int) -> int:
    """Multiply a decimal number exactly, and round down."""
    whole, _, decimals = number.partition(".")
    divisor: int = 10 ** len(decimals)
    return int(whole + decimals) * factor // divisor
