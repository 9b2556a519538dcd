"""The console for tables. Most commands print none, and start faster without its library."""

from __future__ import annotations

import sys

from rich.console import Console

_WIDE = 1 << 14


def console(folded: bool = True) -> Console:
    """A console for tables of printable text. Unless ``folded``, lines are wrapped on a terminal only."""
    return Console(highlight=False, markup=False, emoji=False, width=None if folded or sys.stdout.isatty() else _WIDE)


def error_console() -> Console:
    """A console for printable text on standard error."""
    return Console(highlight=False, markup=False, emoji=False, stderr=True)
