"""Questions on the controlling terminal, for a command whose standard input is a pipe."""

from __future__ import annotations

import os

import click

from l2sync.cli.base.output import printable

_MAX_LINE = 4096


def ask_terminal(question: str) -> str | None:
    """Ask, and return the answer; None if there is no controlling terminal. Raises Abort at Ctrl-D."""
    try:
        terminal = os.open("/dev/tty", os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        os.write(terminal, printable(question).encode())
        line = os.read(terminal, _MAX_LINE)
    finally:
        os.close(terminal)
    if not line:
        raise click.Abort
    return line.decode(errors="replace").strip()
