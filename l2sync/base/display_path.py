"""Paths, and texts of other hosts, as text for people."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def display_path(path: bytes) -> str:
    """Convert a path to text for people. Bytes that aren't UTF-8 are escaped, as in a Python string.

    Control characters stay: who writes to a terminal escapes them too.
    """
    return path.decode("utf-8", "backslashreplace")


def display_paths(paths: Sequence[bytes]) -> list[str]:
    """`display_path` for many paths, in one call. No path has a NUL."""
    return display_path(b"\0".join(paths)).split("\0") if paths else []


def named_path(path: bytes | str) -> str:
    """A path within a tree, for use in a sentence. The root, whose path is empty, is "the root"."""
    return (display_path(path) if isinstance(path, bytes) else path) or "the root"


def printable(text: str) -> str:
    """Escape all characters that are not printable: control characters, changes of direction, invalid bytes."""
    return text if text.isprintable() else "".join(map(_shown, text))


def printable_text(lines: str | Iterable[str]) -> str:
    """Escape one line, or escape and join several. A str is always one line, so no name in it can forge another."""
    return printable(lines) if isinstance(lines, str) else "\n".join(map(printable, lines))


def _shown(character: str) -> str:
    if character.isprintable():
        return character
    if "\udc80" <= character <= "\udcff":
        return f"\\x{ord(character) - 0xDC00:02x}"  # an invalid byte
    return repr(character)[1:-1]
