"""Reads the lines of an ignore file like git those of ``.gitignore``, and turns them into regular expressions.

An expression matches a whole path (bytes) from the file's directory on. A linear-time engine can match it (decision
58). `docs/ignoring.md` lists the differences from git.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from .paths import ROOT, TreePath

MOST_LINES = 1000
"""The most patterns that one file may have."""
LONGEST_LINE = 256
"""The longest pattern, in bytes."""
MOST_BYTES = 1 << 16
"""The most bytes of patterns that one file may have. The cost of each path grows with them."""

_BOM = b"\xef\xbb\xbf"
_MARK = re.compile(rb"#[ \t]*l2sync:[ \t]*(expendable|precious)[ \t]*")
"""A comment for git. It says whether files that match the patterns after it may be deleted with their directory."""
_SPECIAL = frozenset(b"*?[\\")
_ALL = frozenset(range(1, 256))
_SLASH = ord("/")
_CLASSES = {
    b"alnum": b"0-9A-Za-z",
    b"alpha": b"A-Za-z",
    b"blank": b"\t-\t - ",
    b"cntrl": b"\x01-\x1f\x7f-\x7f",
    b"digit": b"0-9",
    b"graph": b"!-~",
    b"lower": b"a-z",
    b"print": b" -~",
    b"punct": b"!-/:-@[-`{-~",
    b"space": b"\t-\n\r-\r - ",
    b"upper": b"A-Z",
    b"xdigit": b"0-9A-Fa-f",
}
"""Ranges of bytes, three bytes each, as in git: its spaces lack the vertical tab and the form feed."""


class BadPattern(ValueError):
    """A line that can't match anything, or exceeds a bound. The text says why."""


class Pattern(NamedTuple):
    """One valid line. ``expression`` matches a whole path or, if ``by_name``, the last name of one."""

    line: bytes
    negative: bool
    """Whether it cancels earlier patterns (``!``)."""
    directories: bool
    """Whether it matches directories only."""
    by_name: bool
    expression: bytes
    expendable: bool = False
    """Whether matching files may be removed with their directory, if another node has deleted that."""
    place: TreePath = ROOT
    """The directory of the ignore file."""

    def below(self, place: TreePath) -> Pattern:
        """The same pattern for a file in a directory below the root: it only matches what is in there."""
        anywhere = b"(?:.*/)?" if self.by_name else b""
        expression = _literal(place + b"/") + anywhere + self.expression
        return self._replace(by_name=False, expression=expression, place=place)


def read_patterns(text: bytes) -> tuple[list[Pattern], list[tuple[int, bytes, str]]]:
    """The patterns of a file, and its faulty lines: number, line, reason."""
    found: list[Pattern] = []
    bad: list[tuple[int, bytes, str]] = []
    spent, expendable = 0, False
    for number, line in pattern_lines(text):
        if (mark := _MARK.fullmatch(line)) is not None:
            expendable = mark[1] == b"expendable"
            continue
        try:
            if len(line) > LONGEST_LINE:
                raise BadPattern(f"it is longer than {LONGEST_LINE} bytes")
            if len(found) >= MOST_LINES or spent + len(line) > MOST_BYTES:
                raise BadPattern(f"a file may have {MOST_LINES:,} patterns, of {MOST_BYTES:,} bytes in all")
            found.append(parse(line)._replace(expendable=expendable))
            spent += len(line)
        except BadPattern as error:
            bad.append((number, line, str(error)))
    return found, bad


def exceeds_limits(text: bytes) -> bool:
    """Whether a file has valid patterns that are skipped, because they are too long or too many."""
    for _, line, _ in read_patterns(text)[1]:
        with contextlib.suppress(BadPattern):
            parse(line)
            return True
    return False


def exact_patterns(paths: Iterable[TreePath]) -> tuple[bytes, ...]:
    """Lines that match these paths, and let none be deleted with its directory. They may follow any other lines."""
    escaped = (re.sub(rb"[*?[\\ ]", rb"\\\g<0>", path) for path in paths)
    lines = tuple(b"/" + re.sub(rb"[\r\n]", b"?", path) for path in escaped)
    return (b"# l2sync: precious", *lines) if lines else ()


def parse(line: bytes) -> Pattern:
    """Parse one line that is neither empty nor a comment. Raises BadPattern."""
    if b"\0" in line:
        raise BadPattern("it has a NUL character, which no name has")
    negative = line.startswith(b"!")
    body = line[negative:]
    directories = body.endswith(b"/")
    body = body[: len(body) - directories]
    if not body.strip(b"/"):
        raise BadPattern("it matches nothing")
    by_name = b"/" not in body
    # As in git, only the part after the first wildcard is a pattern, and it may begin with two asterisks.
    plain = next((at for at, byte in enumerate(body) if byte in _SPECIAL), len(body))
    start = 1 if body.startswith(b"/") else 0
    expression = _literal(body[start:plain]) + b"".join(_translate(body[max(plain, start) :], by_name))
    return Pattern(line, negative, directories, by_name, expression)


def pattern_lines(text: bytes) -> Iterator[tuple[int, bytes]]:
    """Number and content of each line that is a pattern or a mark, trimmed like git does."""
    for number, line in enumerate(text.removeprefix(_BOM).split(b"\n"), 1):
        line = _trimmed(line.removesuffix(b"\r"))
        if line and (not line.startswith(b"#") or _MARK.fullmatch(line)):
            yield number, line


def _trimmed(line: bytes) -> bytes:
    """Remove spaces at the end of a line, except one after a backslash."""
    kept = line.rstrip(b" ")
    backslashes = len(kept) - len(kept.rstrip(b"\\"))
    return line[: len(kept) + 1] if backslashes % 2 and len(kept) < len(line) else kept


def _literal(text: Iterable[int]) -> bytes:
    return b"".join(b"\\x%02x" % byte for byte in text)


def _translate(body: bytes, by_name: bool) -> Iterator[bytes]:
    """Translate a pattern, part by part. Raises BadPattern if git would never find a match."""
    at = 0
    while at < len(body):
        if body[at] == ord("*"):
            part, at = _asterisks(body, at, by_name)
        elif body[at] == ord("?"):
            part, at = b"[^/]", at + 1
        elif body[at] == ord("["):
            part, at = _bracket(body, at + 1)
        else:
            if body[at] == ord("\\"):
                at += 1
                if at == len(body):
                    raise BadPattern("it ends in a backslash")
            part, at = _literal(body[at : at + 1]), at + 1
        yield part


def _asterisks(body: bytes, at: int, by_name: bool) -> tuple[bytes, int]:
    """Translate asterisks. One matches within a name; two that stand alone between slashes match any directories."""
    end = at
    while body[end : end + 1] == b"*":
        end += 1
    rest = body[end : end + 2]
    between = (at == 0 or body[at - 1] == _SLASH) and (not rest or rest[:1] == b"/" or rest == b"\\/")
    if end - at == 1 or by_name or not between:
        return b"[^/]*", end
    return (b"(?:.*/)?", end + 1) if rest[:1] == b"/" else (b".*", end)


def _bracket(body: bytes, at: int) -> tuple[bytes, int]:
    """Translate a set of bytes that begins after its bracket. Returns the expression, and the offset after the set."""
    negated = body[at : at + 1] in (b"!", b"^")
    at += negated
    members: set[int] = set()
    before = 0
    first = True
    while first or body[at : at + 1] != b"]":
        first = False
        one, at, before = _member(body, at, before)
        members |= one
    chosen = (_ALL - members if negated else members) - {_SLASH}
    if not chosen:
        raise BadPattern("one of its brackets matches no character")
    return b"[" + _ranges(chosen) + b"]", at + 1


def _member(body: bytes, at: int, before: int) -> tuple[set[int], int, int]:
    """Read a byte, a range that begins with ``before``, or a class.

    Returns the bytes, the next offset, and the byte that may begin a range now.
    """
    byte = _byte(body, at)
    following = body[at + 1 : at + 2]
    if byte == ord("-") and before and following not in (b"", b"]"):
        last, at = _escaped(body, at + 1)
        return set(range(before, last + 1)), at, 0
    if byte == ord("[") and following == b":":
        end = body.find(b"]", at + 2)
        if end < 0:
            raise BadPattern("a bracket is not closed")
        # Without ":]" it is a set that begins with "[:".
        if end > at + 2 and body[end - 1] == ord(":"):
            name = body[at + 2 : end - 1]
            if name not in _CLASSES:
                raise BadPattern("it has an unknown class of characters")
            ranges = _CLASSES[name]
            parts = (ranges[i : i + 3] for i in range(0, len(ranges), 3))
            return {one for part in parts for one in range(part[0], part[2] + 1)}, end + 1, 0
    byte, at = _escaped(body, at)
    return {byte}, at, byte


def _escaped(body: bytes, at: int) -> tuple[int, int]:
    """The byte at an offset, without its backslash, and the next offset."""
    byte = _byte(body, at)
    if byte == ord("\\"):
        at += 1
        byte = _byte(body, at)
    return byte, at + 1


def _byte(body: bytes, at: int) -> int:
    if at >= len(body):
        raise BadPattern("a bracket is not closed")
    return body[at]


def _ranges(members: Iterable[int]) -> bytes:
    parts: list[list[int]] = []
    for one in sorted(members):
        if parts and parts[-1][1] == one - 1:
            parts[-1][1] = one
        else:
            parts.append([one, one])
    return b"".join(b"\\x%02x-\\x%02x" % (first, last) for first, last in parts)
