"""How a set-up command reports that it has changed something, or nothing (decision 153)."""

from __future__ import annotations

from collections.abc import Iterable

import click

from .output import say

UNCHANGED = "nothing changed"
"""Begins a line exactly if the whole command has changed nothing. Scripts and the Ansible role rely on it."""
_CHANGED = "l2sync.changed"

if_exists_option = click.option("--if-exists", is_flag=True, help="Succeed also if the name does not exist.")
"""For removals. It is no default, since a misspelt name would leave in place what was to go."""


def note_change() -> None:
    """Record that the running command has changed something."""
    if (context := click.get_current_context(silent=True)) is not None:
        context.meta[_CHANGED] = True


def say_changed(lines: str | Iterable[str]) -> None:
    """Print a change, and record it."""
    note_change()
    say(lines)


def say_unchanged(state: str, err: bool = False) -> None:
    """Print that ``state`` held already. ``err``: for a command whose standard output is data."""
    say(f"{UNCHANGED}: {state}", err=err)


def say_if_unchanged(state: str) -> None:
    """End a command of several steps: `say_unchanged`, unless one of them has recorded a change."""
    if not click.get_current_context().meta.get(_CHANGED):
        say_unchanged(state)
