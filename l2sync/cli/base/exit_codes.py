"""The command's exit codes, which never change, and the error that carries one."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum

import click

from l2sync.base.display_path import printable_text


class Code(IntEnum):
    """The exit codes."""

    OK = 0
    NO = 1
    """The command failed, or the answer is no: not in sync, or faults found."""
    NO_AGENT = 2
    TIMEOUT = 3
    USAGE = 64
    CONFIG = 78
    """The configuration, the key or the host has a fault (EX_CONFIG). systemd does not restart the agent then."""
    NOT_EXECUTABLE = 126
    NOT_FOUND = 127
    INTERRUPTED = 130


class Failure(click.ClickException):
    """Ends the command with a message on standard error, and an exit code. As for `say`, a str is one line."""

    def __init__(self, message: str | Iterable[str], code: Code = Code.NO) -> None:
        super().__init__(printable_text(message))
        self.code = code
