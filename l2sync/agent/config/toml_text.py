"""Parses TOML as people type and paste it, within bounds that keep the parser's time, memory and stack small."""

from __future__ import annotations

import re
import tomllib
import unicodedata
from collections.abc import Iterator
from typing import Any

from l2sync.base.text import is_unicode, plain_spaces

from .errors import ConfigError, Fault

MAX_DEPTH = 32
"""The deepest nesting of brackets, and the most parts of a dotted key."""
MAX_DIGITS = 100
"""The longest number, in characters."""

# Closing quotes are optional, so that an unclosed string is scanned once. The parser refuses it afterwards.
_STRING_OR_COMMENT = re.compile(
    r'("""(?:\\[\s\S]|[^"\\]|"(?!""))*+"{0,5}'
    r"|'''(?:[^']|'(?!''))*+'{0,5}"
    r'|"(?:\\.|[^"\\\n])*+"?'
    r"|'[^'\n]*+'?"
    r"|#.*)"
)
_TOKEN = re.compile(r"[A-Za-z0-9_]+|\S|\n")


def parse_toml(text: str, file: str) -> dict[str, Any]:
    """Parse TOML. ``file``: its name for messages. Raises ConfigError."""
    parts = split_toml(text)
    for line, reason, remedy in _faults(parts):
        raise ConfigError([Fault(file, "", f"line {line} {reason}", remedy)])
    try:
        return tomllib.loads("".join(parts))
    except tomllib.TOMLDecodeError as error:
        remedy = "move its keys into the first table of that name" if "twice" in str(error) else "correct that line"
        raise ConfigError([Fault(file, "", f"it is not TOML: {error}", remedy)]) from None


def split_toml(text: str) -> list[str]:
    """Split TOML so that every second part is a string or a comment. The other parts get plain spaces."""
    parts = _STRING_OR_COMMENT.split(text)
    parts[::2] = map(plain_spaces, parts[::2])
    return parts


def _faults(parts: list[str]) -> Iterator[tuple[int, str, str]]:
    """Faults that the parser would not survive, or not explain: line, reason and remedy.

    ``parts``: the text, split so that every second part is a string or a comment.
    """
    line, depth, dots = 1, 0, 0
    for token in _tokens(parts):
        first = token[0]
        depth += (first in "[{") - (first in "]}")
        dots = 0 if first in "=,[]{}\n" else dots + (first == ".")
        if depth > MAX_DEPTH or dots >= MAX_DEPTH:
            yield line, f"is nested more than {MAX_DEPTH} levels deep", "correct its brackets or its key"
        elif first != "#" and not is_unicode(token):
            yield line, "is not UTF-8 text", "save the file as UTF-8"
        elif not first.isascii() or first in "`;/":
            name = unicodedata.name(first, "character").lower()
            remedy = 'put text in straight quotes ("), and begin comments with #'
            yield line, f"is not TOML: it has U+{ord(first):04X} ({name}) outside quotes", remedy
        elif first.isdigit() and len(token) > MAX_DIGITS:
            yield line, f"has a number of more than {MAX_DIGITS} digits", "write a smaller one"
        line += token.count("\n")


def _tokens(parts: list[str]) -> Iterator[str]:
    for number, part in enumerate(parts):
        yield from [part] if number % 2 else _TOKEN.findall(part)
