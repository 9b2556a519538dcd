"""The paths of a tree that a partial host does without: its setting ``exclude`` (decision 150)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache

from .copies import COPY_MARK, original_path
from .paths import TreePath, ancestors, child_path, name, parent
from .patterns import Pattern, read_patterns
from .rule_set import Rules

MAX_BYTES = 4096
"""Limit on the patterns of all trees of a host, because each of its pings has them."""
IGNORE_FILE = b".l2syncignore"
_MATCHER_MEMORY = 2 << 20


class ExcludeRules:
    """gitignore patterns as a predicate on paths. It is false as a whole if there are none. Any thread.

    All hosts must agree on the result, whatever they have at a path. So it doesn't depend on the kind of file.
    A conflict copy goes with its original, since a merge makes both. An ignore file goes with its directory: without
    it, the host would send what all others ignore.
    """

    def __init__(self, patterns: Iterable[str] = ()) -> None:
        parsed = read_patterns("\n".join(patterns).encode())[0]
        self.text = b"\n".join(one.line for one in parsed)
        """The valid patterns, one on each line. It identifies the rules."""
        self.patterns = tuple(one.line.decode() for one in parsed)
        self._rules = Rules(parsed, _MATCHER_MEMORY)
        self._literals = {COPY_MARK, *(_literal_in_name(one) for one in parsed if not one.negative)}
        self._covers = lru_cache(256)(self.why)

    def __bool__(self) -> bool:
        return bool(self.text)

    def __deepcopy__(self, memo: object) -> ExcludeRules:
        return self  # it is immutable, and RE2's objects can't be copied

    def __call__(self, path: TreePath) -> bool:
        """Whether the path, or a directory above it, is excluded."""
        return bool(self.text) and (self._covers(parent(path)) or self._match(path)) is not None

    def why(self, path: TreePath) -> str | None:
        """The pattern that excludes the path, or a directory above it; None if none does."""
        return next(filter(None, map(self._match, reversed((path, *ancestors(path))))), None)

    def among(self, directory: TreePath, names: Sequence[bytes]) -> set[bytes]:
        """The excluded names in a directory that is not excluded itself."""
        joined = b"/".join(names)
        literals = [one for one in self._literals if one in joined]
        candidates = {child for one in literals for child in names if one in child}
        return {child for child in candidates if self._match(child_path(directory, child))}

    def includes(self, other: ExcludeRules) -> bool:
        """Whether these rules are sure to exclude all that the others do."""
        has_negation = any(one.negative for one in self._rules.patterns)
        return not other or self.text == other.text or (not has_negation and {*other.patterns} <= {*self.patterns})

    def _match(self, path: TreePath) -> str | None:
        if not path or name(path := original_path(path)) == IGNORE_FILE:
            return None
        at = self._rules.last(path, True)
        return None if at is None or self._rules.patterns[at].negative else self.patterns[at]


def _literal_in_name(pattern: Pattern) -> bytes:
    """Bytes that the last name of each matching path contains. Searching for them is cheaper than matching."""
    if b"[" in pattern.line or b"\\" in pattern.line or b"**" in pattern.line:
        return b""
    literals: list[bytes] = re.split(rb"[*?]", pattern.line.rstrip(b"/").rpartition(b"/")[2])
    return max(literals, key=len)


NOTHING = ExcludeRules()
"""The rules of a host that has the whole tree."""


def exclude_faults(patterns: Sequence[str]) -> Iterator[str]:
    """The faults of patterns that gitignore allows, and that would not do here what they seem to say."""
    for pattern in patterns:
        names = pattern.removeprefix("!").strip("/").split("/")
        if not pattern.strip() or pattern.startswith("#") or {"", ".", ".."}.intersection(names):
            yield f"{pattern!r} matches no path"
        elif not pattern.isprintable():
            yield f"{pattern!r} has a character that is not printable"
        elif pattern.endswith("/") and not names[-1].strip("*"):
            yield f"{pattern!r} would match all files too, because a final / makes no difference here"
    if patterns and all(pattern.startswith("!") for pattern in patterns):
        yield 'patterns with "!" only make exceptions to earlier ones, as in ["/*", "!/docs/"]'
