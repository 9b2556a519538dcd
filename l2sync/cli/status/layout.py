"""Wrapped text and tables without borders, for `status` and `why`.

They look like those of rich, which the other commands use. Importing rich would add half to the time of
`l2sync status`. All texts must be printable.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Sequence
from typing import TypeAlias

from l2sync.cli.base.output import say_styled

Line: TypeAlias = list[tuple[str, str]]
"""The pieces of a line, each with its style, such as "bold red"."""

_WORD = re.compile(r"\s*\S+\s*")
_ATTRIBUTES = {"bold": "1", "dim": "2"}
_COLOURS = {"red": "31", "green": "32", "yellow": "33"}
_DEFAULT_WIDTH = 80
_MAX_LABEL = 20
_GAP = 2


class Text:
    """A paragraph. It is wrapped between words, and within a word that is longer than a line."""

    def __init__(self, text: str = "", style: str = "") -> None:
        self.plain = text
        self._pieces = [(text, style)]

    def append(self, text: str, style: str = "") -> Text:
        """Add a piece with a style of its own; returns the paragraph."""
        self.plain += text
        self._pieces.append((text, style))
        return self

    def lines(self, width: int) -> list[Line]:
        """Its lines. Each keeps as many of its trailing spaces as fit."""
        starts = _line_starts(self.plain, width)
        lines = []
        for start, end in zip(starts, [*starts[1:], len(self.plain)], strict=True):
            text = self.plain[start:end]
            excess = max(0, _cells(text) - width)
            lines.append(self._slice(start, start + max(len(text.rstrip()), len(text) - excess)))
        return lines

    def _slice(self, start: int, end: int) -> Line:
        line, offset = [], 0
        for text, style in self._pieces:
            line.append((text[max(0, start - offset) : max(0, end - offset)], style))
            offset += len(text)
        return line


class Table:
    """A title, headings and rows. If they don't fit, the widest columns are narrowed, and their cells wrapped."""

    def __init__(self, title: str, headings: Sequence[str], right_aligned: Iterable[str]) -> None:
        self._title = Text(title, "bold")
        self._rows = [[Text(heading, "dim") for heading in headings]]
        aligned = set(right_aligned)
        self._right = [heading in aligned for heading in headings]

    def add_row(self, *cells: Text | str) -> None:
        """Add a row. Missing cells at its end are empty."""
        row = [Text(cell) if isinstance(cell, str) else cell for cell in cells]
        self._rows.append(row + [Text()] * (len(self._right) - len(row)))

    def lines(self, width: int) -> list[Line]:
        """Its lines, all of one width."""
        # Each of two neighbours owns half of the gap between them, and that counts for which column is the widest.
        gaps = [(number > 0) + (number < len(self._right) - 1) for number in range(len(self._right))]
        natural = [max(_cells(cell.plain) for cell in column) for column in zip(*self._rows, strict=True)]
        narrowed = _narrow([min(width, content + gap) for content, gap in zip(natural, gaps, strict=True)], width)
        widths = [max(1, total - gap) for total, gap in zip(narrowed, gaps, strict=True)]
        total = sum(widths) + sum(gaps)
        lines = [_pad(line, total) for line in self._title.lines(total)]
        for number, row in enumerate(self._rows):
            lines += _row(row, widths, self._right, at_bottom=number == 0)
        return lines


class Labelled:
    """Paragraphs, each with a label to its left. A long label is cut."""

    def __init__(self, rows: Iterable[tuple[str, Text]]) -> None:
        self._rows = [(Text(_cut(label, _MAX_LABEL), "bold"), text) for label, text in rows]

    def lines(self, width: int) -> list[Line]:
        """Their lines, all of one width."""
        left, right = (max(_cells(cell.plain) for cell in column) for column in zip(*self._rows, strict=True))
        widths = [left, max(1, min(right, width - left - _GAP))]
        return [line for row in self._rows for line in _row(row, widths, [False, False])]


class Indented:
    """A paragraph that starts in column ``first``, and continues in column ``rest``."""

    def __init__(self, text: str, first: int = 0, rest: int = 0) -> None:
        self._text, self._first, self._rest = Text(text), first, rest

    def lines(self, width: int) -> list[Line]:
        """Its lines, without trailing spaces."""
        wrapped = self._text.lines(max(1, width - max(self._first, self._rest)))
        texts = ("".join(text for text, _ in line).rstrip() for line in wrapped)
        return [[(" " * (self._rest if number else self._first) + text, "")] for number, text in enumerate(texts)]


class Command:
    """An indented command to copy. It is never wrapped, because a shell would run its first line alone."""

    def __init__(self, text: str, style: str = "") -> None:
        self._text, self._style = text, style

    def lines(self, width: int) -> list[Line]:
        """Its only line, which may exceed the width."""
        return [[(" " * _GAP, ""), (self._text, self._style)]]


Block: TypeAlias = Text | Table | Labelled | Indented | Command


def lay_out(blocks: Iterable[Block], width: int) -> list[Line]:
    """The lines of these blocks, one block below the other."""
    return [line for block in blocks for line in block.lines(width)]


def show(blocks: Iterable[Block]) -> None:
    """Print blocks in the terminal's width. Styles follow NO_COLOR, FORCE_COLOR and TTY_COMPATIBLE."""
    terminal = _is_terminal()
    dumb = terminal and os.environ.get("TERM", "").lower() in ("dumb", "unknown")
    codes: dict[str, str] = {}
    if terminal and not dumb:
        codes = _ATTRIBUTES if os.environ.get("NO_COLOR") else _ATTRIBUTES | _COLOURS
    lines = lay_out(blocks, _DEFAULT_WIDTH if dumb else _terminal_width())
    say_styled([(text, _parameters(style, codes)) for text, style in line] for line in lines)


def _is_terminal() -> bool:
    if (compatible := os.environ.get("TTY_COMPATIBLE")) in ("0", "1"):
        return compatible == "1"
    if (forced := os.environ.get("FORCE_COLOR")) is not None:
        return bool(forced)
    return sys.stdout is not None and sys.stdout.isatty()


def _terminal_width() -> int:
    if (columns := os.environ.get("COLUMNS", "")).isdecimal():
        return int(columns) or _DEFAULT_WIDTH
    # Also in a pipe, which may end at the terminal of another descriptor.
    for descriptor in filter(os.isatty, range(3)):
        return os.get_terminal_size(descriptor).columns or _DEFAULT_WIDTH
    return _DEFAULT_WIDTH


def _parameters(style: str, codes: dict[str, str]) -> str:
    return ";".join(codes[word] for word in style.split() if word in codes)


def _row(cells: Sequence[Text], widths: Sequence[int], right: Sequence[bool], at_bottom: bool = False) -> list[Line]:
    """The lines of one row. ``at_bottom``: cells with fewer lines than others start lower."""
    wrapped = [cell.lines(width) for cell, width in zip(cells, widths, strict=True)]
    lines: list[Line] = [[] for _ in range(max(map(len, wrapped)))]
    for number, cell in enumerate(wrapped):
        blank: list[Line] = [[]] * (len(lines) - len(cell))
        for line, part in zip(lines, blank + cell if at_bottom else cell + blank, strict=True):
            line += [(" " * _GAP if number else "", ""), *_pad(part, widths[number], right[number])]
    return lines


def _pad(line: Line, width: int, right_aligned: bool = False) -> Line:
    if right_aligned and line:
        line = [*line[:-1], (line[-1][0].rstrip(), line[-1][1])]
    spaces = (" " * (width - sum(_cells(text) for text, _ in line)), "")
    return [spaces, *line] if right_aligned else [*line, spaces]


def _narrow(widths: list[int], total: int) -> list[int]:
    """Narrow the widest columns evenly, down to the next widest ones, until all fit."""
    while (excess := sum(widths) - total) > 0:
        widest = max(widths)
        step = widest - max((width for width in widths if width < widest), default=0)
        tied = [number for number, width in enumerate(widths) if width == widest]
        for done, number in enumerate(tied):
            share = min(step, round(excess / (len(tied) - done)))
            widths[number] -= share
            excess -= share
    return widths


def _line_starts(text: str, width: int) -> list[int]:
    """The offsets at which the lines of a wrapped text start."""
    starts, used = [0], 0
    for word in _WORD.finditer(text):
        length = _cells(word[0].rstrip())
        if used + length <= width:
            used += _cells(word[0])
            continue
        offset = word.start()
        for piece in _chop(word[0], width) if length > width else [word[0]]:
            starts += [offset] if offset else []
            offset, used = offset + len(piece), _cells(piece)
    return starts


def _cut(text: str, width: int) -> str:
    return text if _cells(text) <= width else _chop(text, width - 1)[0] + "…"


def _cells(text: str) -> int:
    """The number of terminal cells that a text takes."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len  # knows wide and combining characters

    return cell_len(text)


def _chop(text: str, width: int) -> list[str]:
    """Split a text into pieces of up to so many cells."""
    if text.isascii():
        return [text[start : start + width] for start in range(0, len(text), width)]
    from rich.cells import chop_cells

    return chop_cells(text, width)
