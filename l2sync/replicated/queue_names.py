"""The names of message queues, and their numbers."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Annotated

import msgspec

FIRST = 1_000_000
"""The first number that a name gets by itself. People choose smaller ones."""
_LAST = 2**31 - 1
_NUMBER = re.compile(r"[+-]?[0-9]+")


class KnownNames(msgspec.Struct, array_like=True):
    """All names, as a snapshot has them. ``next``: the next number that a name gets by itself."""

    numbers: Annotated[dict[str, int], msgspec.Meta(max_length=1 << 12)] = {}
    next: Annotated[int, msgspec.Meta(ge=FIRST, le=_LAST + 1)] = FIRST


class QueueNames:
    """A queue has one name at the most. The numbers that names get by themselves are never used again."""

    MAX_NAMES = 1 << 12
    MAX_NAME = 64
    """The characters of a name."""

    def __init__(self, known: KnownNames | None = None) -> None:
        """Raises msgspec.DecodeError if two names have the same number."""
        known = known or KnownNames()
        self.numbers = dict(known.numbers)
        self.names = {number: name for name, number in self.numbers.items()}
        self._next = known.next
        if len(self.names) < len(self.numbers):
            raise msgspec.DecodeError("a queue has two names")

    def known(self) -> KnownNames:
        """All names, for a snapshot."""
        return KnownNames(self.numbers, self._next)

    def choose(self, name: str, is_used: Callable[[int], bool]) -> str:
        """Give a new name a number that no queue has. Returns the reason if that is refused."""
        number = self._next
        while number in self.names or is_used(number):
            number += 1
        if number > _LAST:
            return "all numbers of queues are used up: give this name a number"
        if len(self.numbers) >= self.MAX_NAMES and self._is_name(name):
            self._forget_one(is_used)
        if reason := self.set(name, number):
            return reason
        self._next = number + 1
        return ""

    def _is_name(self, name: str) -> bool:
        return 0 < len(name) <= self.MAX_NAME and not _NUMBER.fullmatch(name)

    def _forget_one(self, is_used: Callable[[int], bool]) -> None:
        """Make room: forget the oldest name that nobody has chosen a number for, and whose queue is empty.

        Else a program that names a new queue for each answer would use up the names, and nobody could send to new
        queues until an administrator takes some away.
        """
        oldest = min((number for number in self.names if number >= FIRST and not is_used(number)), default=None)
        if oldest is not None:
            del self.numbers[self.names.pop(oldest)]

    def set(self, name: str, number: int | None) -> str:
        """Give a queue a name, or take the name away. Returns the reason if that is refused."""
        before = self.numbers.get(name)
        if number is None:
            if before is not None:
                del self.numbers[name], self.names[before]
            return ""
        if before == number:
            return ""
        if before is not None:
            return f"queue {before} has the name {name} already"
        if number in self.names:
            return f"queue {number} has another name already: {self.names[number]}"
        if not self._is_name(name):
            return f"a queue's name has 1 to {self.MAX_NAME} characters, and is no number"
        if len(self.numbers) >= self.MAX_NAMES:
            return (
                f"there are {self.MAX_NAMES} names of queues already: remove one with l2sync queue names NAME --delete"
            )
        self.numbers[name], self.names[number] = number, name
        return ""
