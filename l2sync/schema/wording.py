"""Formats numbers, times and durations for people. It imports little, so that commands start fast."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence

from .status import LackInfo

_HALF_A_DAY = 43_200
_UNITS = ("B", "KiB", "MiB", "GiB", "TiB")


def count(number: int, one: str, many: str = "") -> str:
    """A number and its noun: `1 entry`, `1,234 entries`."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


def some_names(names: Sequence[str], most: int = 3) -> str:
    """Names in a sentence: `a`, `a and b`, `a, b and 3 more`."""
    if len(names) > most:
        return f"{', '.join(names[: most - 1])} and {len(names) - most + 1} more"
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def missing_text(hosts: Sequence[str], what: str) -> str:
    """That hosts lack a tree: `web2 does not have www`."""
    return f"{some_names(hosts)} {'does' if len(hosts) == 1 else 'do'} not have {what}"


def span(seconds: float) -> str:
    """A duration in the unit that fits: `40 s`, `5 min`, `3 h`, `12 days`."""
    if seconds < 120:
        return f"{max(0, int(seconds))} s"
    if seconds < 7200:
        return f"{int(seconds) // 60} min"
    return f"{int(seconds) // 3600} h" if seconds < 172_800 else f"{int(seconds) // 86400} days"


def moment(at: float, now: float | None = None) -> str:
    """A time (seconds since 1970) in local time. The date is added unless it is within 12 hours of now.

    The time may come from another host, and be one that no calendar has.
    """
    near = abs((time.time() if now is None else now) - at) < _HALF_A_DAY
    return _told("%H:%M" if near else "%Y-%m-%d %H:%M", at)


def date_time(ns: int) -> str:
    """A time (ns since 1970) in local time, to the second. A file may have a time that no calendar has."""
    return _told("%Y-%m-%d %H:%M:%S", ns // 1_000_000_000)


def _told(form: str, at: float) -> str:
    try:
        return time.strftime(form, time.localtime(at))
    except OverflowError, ValueError, OSError:
        return "a time out of range"


def headway(
    done: int, total: int, rate: int, left_s: int | None, lower_bound: bool = False
) -> tuple[str, str, str, str]:
    """Progress as four texts: done of total, share, rate (from bytes per second), time left. Unknown ones are empty."""
    size, unit = amount(total).split(" ")
    part = done / 1024 ** _UNITS.index(unit)
    digits = 0 if float(size) >= 100 or unit == "B" else 1
    share = f"{100 * done // total} %" if total and not lower_bound else ""
    speed = f"{rate / 1e6:.{0 if rate >= 10_000_000 else 1}f} MB/s" if rate else ""
    return (
        f"{part:.{digits}f} of {'at least ' * lower_bound}{float(size):.{digits}f} {unit}",
        share,
        speed,
        "" if left_s is None else f"{span(left_s)} left",
    )


def lack_texts(lacks: Iterable[LackInfo]) -> list[str]:
    """Sentences on who lacks how much from whom. Nodes that lack the same entries share one."""
    alike: dict[tuple[str, int, bool], list[LackInfo]] = {}
    for one in lacks:
        alike.setdefault((one.source, one.entries, one.lower_bound), []).append(one)
    texts = []
    for (source, entries, lower_bound), same in alike.items():
        who = f"{some_names([one.node for one in same])} {'lacks' if len(same) == 1 else 'lack'}"
        size = f" ({amount(largest)})" if (largest := max(one.bytes for one in same)) else ""
        texts.append(f"{who} {'at least ' * lower_bound}{count(entries, 'entry', 'entries')}{size} from {source}")
    return texts


def amount(size: float) -> str:
    """A size in bytes, with a unit in powers of 1024."""
    for unit in _UNITS[:-1]:
        if size < 1024:
            return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"
        size /= 1024
    return f"{size:.1f} TiB"


def not_joined_text(tree: str) -> str:
    """Why a tree in the state "joining" waits, and the way out."""
    return (
        "has not joined the cluster yet, and sends nothing until a host that has the tree is ready; "
        f"if none will come, `l2sync approve {tree}` starts the tree with this host's files"
    )
