"""The ignore rules of one host at one moment, as a predicate on entries (decision 161)."""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache

from .entry import DIR, TOMBSTONE, Kind
from .paths import ROOT, TreePath, ancestors, parent
from .patterns import Pattern, read_patterns
from .rule_set import Rules, finder_of
from .tree import ModTree

_MAX_LITERALS = 2000
"""With more, each path is a candidate."""


class IgnoreRules:
    """An immutable set of ignore rules. It is false as a whole if it can ignore nothing. Any thread.

    ``texts``: the patterns by the directory to which they apply. ``rules_in`` has them compiled, for what is directly
    in a directory. ``exempt``: paths that no pattern matches. ``is_provisional``: some patterns are about to end.
    """

    def __init__(
        self,
        texts: Mapping[TreePath, bytes],
        rules_in: Callable[[TreePath], Rules],
        exempt: Container[TreePath] = (),
        is_provisional: bool = False,
    ) -> None:
        self.is_provisional = is_provisional
        self._texts, self._rules_in, self._exempt = texts, rules_in, exempt
        self._literals = _literals_of_all(set(texts.values()))
        self._find = finder_of(self._literals) if self._literals and all(self._literals) else None
        self._covering = lru_cache(256)(self._pattern_above)

    def __bool__(self) -> bool:
        return bool(self._literals)

    def __deepcopy__(self, memo: object) -> IgnoreRules:
        return self  # RE2's objects can't be copied

    def covers(self, path: TreePath, kind: Kind) -> bool:
        """Whether an entry of this kind is ignored, or a directory above it."""
        return self.why(path, kind) is not None

    def why(self, path: TreePath, kind: Kind) -> bytes | None:
        """The pattern by which `covers` holds. A tombstone is ignored if both a file and a directory would be."""
        if not (path and self._literals):
            return None
        if (pattern := self._covering(parent(path))) is not None:
            return pattern
        if kind is TOMBSTONE and self._pattern(path, True) is None:
            return None
        return self._pattern(path, kind is DIR)

    def candidates(self, paths: Sequence[TreePath]) -> set[TreePath]:
        """At least those of the paths that are ignored. It searches for substrings, and so costs little for each."""
        if self._find is None:
            return set(paths if self else ())
        return set(map(TreePath, self._find(paths)))

    def candidates_in(self, tree: ModTree, top: TreePath) -> Iterator[TreePath]:
        """The `candidates` below a directory of a tree."""
        waiting = [top] if self else []
        while waiting:
            prefix = (directory := waiting.pop()) and directory + b"/"
            paths = [TreePath(prefix + child) for child in tree.children(directory)]
            yield from self.candidates(paths)
            waiting += tree.with_children(paths)

    def differences(self, other: IgnoreRules) -> list[TreePath]:
        """The topmost directories below which the other rules may ignore something else."""
        changed = {place for place, _ in self._texts.items() ^ other._texts.items()}
        return sorted(place for place in changed if changed.isdisjoint(ancestors(place)))

    def _pattern_above(self, directory: TreePath) -> bytes | None:
        places = reversed((directory, *ancestors(directory)))
        return next(filter(None, (self._pattern(place, True) for place in places if place != ROOT)), None)

    def _pattern(self, path: TreePath, is_directory: bool) -> bytes | None:
        rules = self._rules_in(parent(path))
        at = None if path in self._exempt else rules.last(path, is_directory)
        return None if at is None or rules.patterns[at].negative else rules.patterns[at].line


def _literals_of_all(texts: Iterable[bytes]) -> frozenset[bytes]:
    """Expressions of which each path that these patterns ignore contains one. An empty one is in all paths."""
    found = set[bytes]()
    for text in texts:
        found |= _literals(text)
        if b"" in found or len(found) > _MAX_LITERALS:
            return frozenset({b""})
    return frozenset(found)


@lru_cache(256)
def _literals(text: bytes) -> frozenset[bytes]:
    return frozenset(_literal(pattern) for pattern in read_patterns(text)[0] if not pattern.negative)


def _literal(pattern: Pattern) -> bytes:
    """The longest part of a pattern's expression without a wildcard. That has each literal byte as an escape."""
    runs: list[bytes] = re.findall(rb"(?:\\x..)+", re.sub(rb"\[.*?\]", b".", pattern.expression))
    return max(runs, key=len, default=b"")


NO_RULES = IgnoreRules({}, lambda _: Rules())
"""The rules of a host that ignores nothing."""
