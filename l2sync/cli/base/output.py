"""All output of the command. Text for people contains no control characters.

File names, texts of other nodes and arguments may contain any character, and a terminal would obey some of them. They
are escaped even in a pipe, since it may end at a terminal. Programs use JSON, or names that end with a NUL.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from l2sync.base.display_path import display_path, printable_text
from l2sync.base.display_path import printable as printable  # every command that writes needs it

from .exit_codes import Failure

if TYPE_CHECKING:
    import msgspec

_UNSHOWN = re.compile(r"[^\x20-\x7e]")


def name_of(path: bytes) -> str:
    """Convert a file's name to printable text."""
    return printable(display_path(path))


def full_path(root: str, path: bytes) -> bytes:
    """The absolute path of a file in a tree."""
    return os.path.join(os.fsencode(root), path)


def say(lines: str | Iterable[str], err: bool = False) -> None:
    """Print one line for people, or several. A newline within a line is escaped."""
    click.echo(printable_text(lines), err=err)


def say_styled(lines: Iterable[Iterable[tuple[str, str]]]) -> None:
    """Print lines for people. Each piece of a line is a text with its SGR parameters, such as "1;31" or ""."""

    def styled(text: str, parameters: str) -> str:
        return f"\x1b[{parameters}m{printable(text)}\x1b[0m" if text and parameters else printable(text)

    click.echo("\n".join("".join(styled(*piece) for piece in line) for line in lines), color=True)


def say_json(data: bytes | msgspec.Raw, indent: int = 0) -> None:
    """Print JSON, with control characters written as \\u escapes, which do not change the value."""
    import msgspec  # only here, so that --help starts faster

    text = (msgspec.json.format(bytes(data), indent=indent) if indent else bytes(data)).decode()
    click.echo(_UNSHOWN.sub(_in_json, text))


def say_names(names: Iterable[bytes]) -> None:
    """Print exact names, each ended by a NUL. Raises Failure on a terminal, since it would obey control characters."""
    if sys.stdout.isatty():
        raise Failure("-0 cannot write to a terminal, since names may contain control characters: use a pipe or a file")
    for name in names:
        sys.stdout.buffer.write(name + b"\0")
    sys.stdout.buffer.flush()


def say_exactly(content: bytes) -> None:
    """Print bytes as they are, and nothing after them. On a terminal, they are text for people."""
    if sys.stdout.isatty():
        say(content.decode(errors="backslashreplace").split("\n"))
    else:
        sys.stdout.buffer.write(content)
        sys.stdout.buffer.flush()


def _in_json(match: re.Match[str]) -> str:
    character = match[0]
    if character == "\n" or character.isprintable():
        return character
    units = character.encode("utf-16-be")
    return "".join(f"\\u{units[at]:02x}{units[at + 1]:02x}" for at in range(0, len(units), 2))


def on_terminal() -> bool:
    """Whether a user can be asked."""
    return sys.stdin.isatty() and sys.stdout.isatty()
