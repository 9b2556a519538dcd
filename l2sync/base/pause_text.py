"""A user's pause of a tree in words, the same on all hosts."""

from datetime import UTC, datetime, timedelta

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def pause_text(tree: str, until: int, host: str = "") -> str:
    """The sentence on a pause. ``until``: its end in seconds since 1970; 0: none. ``host``: empty for this one."""
    where, there = (f" on {host}", " there") if host else ("", "")
    return f"paused{where} for maintenance{_until(until)}; `l2sync resume {tree}`{there} ends the pause"


def paused_predicate(reason: str) -> str:
    """What follows "the tree is", for a `pause_text` or any other reason."""
    return reason if reason.startswith("paused ") else f"paused: {reason}"


def _until(until: int) -> str:
    try:
        return f" until {_EPOCH + timedelta(seconds=until):%Y-%m-%d %H:%M:%S} UTC" if until else ""
    except OverflowError:  # the number may come from another host
        return ""
