"""Renders the tree settings that differ on other hosts, with the commands that align them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from l2sync.schema.status import SettingDifference
from l2sync.schema.wording import some_names

from .layout import Block, Command, Text

_MAX_SHOWN = 3


def setting_differences(differences: Sequence[SettingDifference], verbose: bool) -> Iterable[Block]:
    """The differences, as information: they may be intended, and no host knows which value is the right one."""
    shown = differences if verbose else differences[:_MAX_SHOWN]
    for difference in shown:
        yield Text(f"{difference.tree}: {difference_text(difference)}. To align them, run there:", "dim")
        yield Command(difference.run_there, "dim")
        yield Text("or here:", "dim")
        yield Command(difference.run_here, "dim")
    if len(shown) < len(differences):
        yield Text("more settings differ: l2sync status --verbose", "dim")


def difference_text(difference: SettingDifference) -> str:
    """A difference in words. Of two lists it names the patterns that only one has."""
    key, here, there, hosts = difference.key, difference.here, difference.there, some_names(difference.nodes)
    if not (isinstance(here, tuple) and isinstance(there, tuple)):
        own, theirs = ("not set" if value is None else value for value in (here, there))
        return f"{key} is {own} here, but {theirs} on {hosts}"
    only = {"here": _patterns_beyond(here, there), "there": _patterns_beyond(there, here)}
    parts = [f"only {where}: {some_names(patterns)}" for where, patterns in only.items() if patterns]
    return f"{key} differs on {hosts} ({'; '.join(parts) or 'in its order or comments'})"


def _patterns_beyond(patterns: tuple[str, ...], others: tuple[str, ...]) -> list[str]:
    known = set(others)
    return [pattern for pattern in patterns if pattern not in known and not pattern.startswith("#")]
