"""Finds valid gitignore patterns that don't say what their author meant, and spells them right.

A pattern keeps its literal meaning. So these are heuristics for warnings, and they leave names such as `My Documents/`
and `*,v` alone. A backslash before a space, comma, quote or brace says that it is part of a name.
"""

from __future__ import annotations

import math
import posixpath
import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice, pairwise, product
from typing import NamedTuple

from l2sync.base.display_path import display_path

from .patterns import pattern_lines, read_patterns

_MAX_NAMED = 10
_MAX_EXPANDED = 64
_Fix = Callable[[str], "list[str] | None"]
"""Returns the patterns that were meant, or None if a pattern doesn't have this mistake."""
_OPAQUE = re.compile(r"\\.|\[[^\]]*\]|\{[^{}]*\}")
"""Escaped characters, sets and braces: no pattern ends within them."""
_SEPARATOR = re.compile(r"[\s,;|]+")
_WHOLE = re.compile(r"(?:.*/)?\*?\.[\w.*]+")
"""A piece that is a common pattern by itself, such as `*.iso`, `.env` or `logs/*.log`."""
_EXTENSION = re.compile(r"\.[A-Za-z]\w*\Z")
_BRACES = re.compile(r"(?<!\\)\{([^{},]*,[^{}]*)\}")
_QUOTED = re.compile(r"""(["'])(.+?)\1""")


class Mistake(NamedTuple):
    """What is wrong with a pattern, as the rest of a sentence, and the patterns that were probably meant."""

    reason: str
    meant: tuple[str, ...]

    @property
    def remedy(self) -> str:
        """What to do, in words."""
        named = ", ".join(f"'{pattern}'" for pattern in self.meant[:_MAX_NAMED])
        if len(self.meant) > _MAX_NAMED:
            named += ", …"
        if not self.meant:
            return "remove it"
        return f"write {named}" if len(self.meant) == 1 else f"write {len(self.meant)} patterns: {named}"


def find_mistake(pattern: str, directories: Sequence[str] = ()) -> Mistake | None:
    """The first mistake of a pattern, with a spelling that has none; None if it seems right.

    ``directories``: the absolute paths of the directory that the pattern applies to.
    """
    fixes: list[tuple[str, _Fix]] = [
        ("ends in a comment, but comments need a line of their own", _without_comment),
        ("has quotes, which count as part of the name", _unquoted),
        ("is one pattern, but looks like several", _split),
        ("begins or ends with a space or comma, which counts as part of the name", _stripped),
        ("has braces, which are not expanded", _expanded),
        ("has a backslash, which does not separate directories", _with_slashes),
        ("matches no path, since it has a name that is empty, . or ..", _normalized),
        (
            "is an absolute path, but patterns begin at the directory that they apply to",
            partial(_relative, directories),
        ),
    ]
    reasons, meant = [], [pattern]
    for reason, fix in fixes:
        fixed = [_apply(fix, pattern) for pattern in meant]
        if any(pattern is not None for pattern in fixed):
            reasons.append(reason)
            meant = [each for old, new in zip(meant, fixed, strict=True) for each in ([old] if new is None else new)]
    return Mistake(reasons[0], tuple(meant)) if reasons else None


def mistakes_in(text: bytes, directories: Sequence[str]) -> list[str]:
    """The first mistakes of an ignore file, each as a sentence with its line and remedy."""
    return list(islice(_mistakes_in(text, directories), _MAX_NAMED))


def _mistakes_in(text: bytes, directories: Sequence[str]) -> Iterator[str]:
    valid = {pattern.line for pattern in read_patterns(text)[0]}
    for number, line in pattern_lines(text):
        if line in valid and (found := find_mistake(line.decode(errors="surrogateescape"), directories)):
            sentence = f"line {number}: '{line.decode(errors='surrogateescape')}' {found.reason}; {found.remedy}"
            yield display_path(sentence.encode(errors="surrogateescape"))


def _apply(fix: _Fix, pattern: str) -> list[str] | None:
    """Fix a pattern without its `!`, which then goes before each result."""
    sign = "!" * pattern.startswith("!")
    fixed = fix(pattern.removeprefix(sign))
    return None if fixed is None else [pattern if pattern.startswith("!") else sign + pattern for pattern in fixed]


def _masked(pattern: str) -> str:
    return _OPAQUE.sub(lambda found: "_" * len(found[0]), pattern)


def _without_comment(pattern: str) -> list[str] | None:
    found = re.search(r"\s#\s", _masked(pattern))
    return None if found is None else [pattern[: found.start()].rstrip()]


def _unquoted(pattern: str) -> list[str] | None:
    items = [found[2] for found in _QUOTED.finditer(pattern)]
    return items if items and not _QUOTED.sub("", pattern).strip(" \t,") else None


def _split(pattern: str) -> list[str] | None:
    gaps = [found.span() for found in _SEPARATOR.finditer(_masked(pattern))]
    starts, ends = [0, *(end for _, end in gaps)], [*(start for start, _ in gaps), len(pattern)]
    pieces = [(start, end) for start, end in zip(starts, ends, strict=True) if start < end]
    parts, begin = [], 0
    for (start, end), (following, stop) in pairwise(pieces):
        if _are_separate(pattern[start:end], pattern[following:stop]):
            parts.append(pattern[begin:end])
            begin = following
    return [*parts, pattern[begin:]] if parts else None


def _are_separate(left: str, right: str) -> bool:
    """Whether two pieces around a separator are more likely two patterns than one name."""
    if left.endswith("/") or right.startswith("/"):
        return True
    if _WHOLE.fullmatch(left):
        return bool(_WHOLE.fullmatch(right) or right.endswith("/") or _EXTENSION.search(right))
    return bool(_WHOLE.fullmatch(right) and _EXTENSION.search(left))


def _stripped(pattern: str) -> list[str] | None:
    bare = pattern.lstrip(" \t")
    if re.search(r"[/\w][,\t]+\Z", _masked(bare)):
        bare = bare.rstrip(",\t")
    return None if bare == pattern else [bare] if bare and not bare.startswith("#") else []


def _expanded(pattern: str) -> list[str] | None:
    parts = _BRACES.split(pattern)
    choices = [part.split(",") if at % 2 else [part] for at, part in enumerate(parts)]
    if len(parts) == 1 or math.prod(map(len, choices)) > _MAX_EXPANDED:
        return None
    return ["".join(chosen) for chosen in product(*choices)]


def _with_slashes(pattern: str) -> list[str] | None:
    # An escaped letter is just that letter, so nobody means it. systemd's names of units have an escaped backslash.
    fixed = re.sub(r"\\(.)", lambda found: f"/{found[1]}" if found[1].isalnum() else found[0], pattern)
    return None if fixed == pattern else [fixed]


def _normalized(pattern: str) -> list[str] | None:
    if {"", ".", ".."}.isdisjoint(pattern.removeprefix("/").removesuffix("/").split("/")):
        return None
    path = posixpath.normpath(pattern.lstrip("/"))
    if path.partition("/")[0] in (".", ".."):
        return []
    is_anchored = pattern.startswith(("/", "./")) or ("/" in pattern.rstrip("/.") and "/" not in path)
    return ["/" * is_anchored + path + "/" * pattern.endswith(("/", "/."))]


def _relative(directories: Sequence[str], pattern: str) -> list[str] | None:
    for directory in directories:
        if f"{pattern}/".startswith(f"{directory}/"):
            rest = pattern.removeprefix(directory)
            return [rest] if rest.strip("/") else []
    return None
