"""Matches a path against many patterns at once, in linear time (decision 58).

RE2 doesn't backtrack: a path costs at most its length times that of the patterns. Other threads run meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property, lru_cache

import re2

from .patterns import Pattern

_MEMORY = 32 << 20
"""Bytes that one set of patterns may take, including its cache of states."""
_MAX_SEARCHED = 64
"""The most patterns that `may_match` searches for, since it compiles them a second time."""


def _options(memory: int) -> re2.Options:
    options = re2.Options()
    # Names are bytes: one byte is one character, as it is for git.
    options.encoding = re2.Options.Encoding.LATIN1
    options.dot_nl = True
    options.never_capture = True
    options.log_errors = False
    options.max_mem = memory
    return options


class Rules:
    """A list of patterns, in which the last match decides. Any thread."""

    def __init__(self, patterns: Iterable[Pattern] = (), memory: int = _MEMORY) -> None:
        self.patterns = tuple(patterns)
        names = [at for at, one in enumerate(self.patterns) if one.by_name]
        paths = [at for at, one in enumerate(self.patterns) if not one.by_name]
        self._names = _Expressions([self.patterns[at].expression for at in names], names, memory) if names else None
        self._paths = _Expressions([self.patterns[at].expression for at in paths], paths, memory) if paths else None
        self.may_match_above = lru_cache(256)(self.may_match)
        """`may_match` for the path of a directory, which is asked for each file in it."""

    @cached_property
    def _any_name(self) -> _Expressions | None:
        if self._paths is not None or len(self.patterns) > _MAX_SEARCHED:
            return None
        either = b"|".join(pattern.expression for pattern in self.patterns)
        return _Expressions([b"(?:.*/)?(?:" + either + b")(?:/.*)?"], [0], _MEMORY)

    def may_match(self, names: bytes) -> bool:
        """False if no pattern matches a path that ends in one of these names, which slashes separate.

        One search for all costs far less than a match for each.
        """
        return bool(self.patterns) and (self._any_name is None or bool(self._any_name.matching(names)))

    def last(self, path: bytes, directory: bool) -> int | None:
        """The index (from 0) of the last pattern that matches the path itself; None if none does."""
        found: list[int] = []
        if self._names is not None:
            found = self._names.matching(path[path.rfind(b"/") + 1 :])
        if self._paths is not None:
            found = found + self._paths.matching(path)
        if not found:
            return None
        return max((at for at in found if directory or not self.patterns[at].directories), default=None)

    def ignores(self, path: bytes, directory: bool) -> bool:
        """Whether the path itself is ignored. The caller must ask about the directories above it."""
        at = self.last(path, directory) if self.patterns else None
        return at is not None and not self.patterns[at].negative


@lru_cache(16)
def finder_of(expressions: frozenset[bytes]) -> Callable[[Sequence[bytes]], list[bytes]]:
    """Make a function that selects the paths which contain any of the expressions. It makes one pass over all."""
    either = re2.compile(b"|".join(sorted(expressions)), _options(_MEMORY))

    def find(paths: Sequence[bytes]) -> list[bytes]:
        joined, found, end = b"\0".join(paths) + b"\0", list[bytes](), 0
        while (match := either.search(joined, end)) is not None:
            start, end = joined.rfind(b"\0", 0, match.start()) + 1, joined.find(b"\0", match.end())
            found.append(joined[start:end])
        return found

    return find


class _Expressions:
    """Matches many expressions, each with a number given by the caller."""

    def __init__(self, expressions: Sequence[bytes], numbers: Sequence[int], memory: int) -> None:
        self._expressions = expressions
        self._numbers = numbers
        self._all = len(expressions)
        """Index, in the set, of the expression that matches everything."""
        self._single: list[re2._Regexp] | None = None
        self._set = self._compiled(memory)

    def _compiled(self, memory: int) -> re2.Set | None:
        together = re2.Set.FullMatchSet(_options(memory))
        try:
            for expression in self._expressions:
                together.Add(expression)
            together.Add(b".*")
            together.Compile()
        except re2.error:
            return None
        return together

    def matching(self, text: bytes) -> list[int]:
        """The numbers of the expressions that match the whole text, in no order."""
        found = self._set.Match(text) if self._set is not None else None
        # If the expression that matches everything isn't in the result, the set ran out of memory. It says so in no
        # other way.
        if not found or self._all not in found:
            return self._one_by_one(text)
        return [self._numbers[at] for at in found if at != self._all] if len(found) > 1 else []

    def _one_by_one(self, text: bytes) -> list[int]:
        """Match the expressions one by one. This needs no cache of states, so it can't run out of memory."""
        if self._single is None:
            self._single = [re2.compile(expression, _options(_MEMORY)) for expression in self._expressions]
        return [number for number, one in zip(self._numbers, self._single, strict=True) if one.fullmatch(text)]
