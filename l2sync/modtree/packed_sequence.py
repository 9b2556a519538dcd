"""What batches of entries and of observations share (decision 144)."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Container, Sequence
from typing import Self, TypeVar

from .paths import TreePath

T = TypeVar("T")


class PackedSequence(Sequence[T]):
    """A sequence in which some elements stay packed. It equals any sequence of the same elements."""

    __slots__ = ("exceptions", "items", "paths")

    items: list[bytes | T]
    paths: list[TreePath]
    exceptions: list[T]
    """The items that are not packed."""

    def __len__(self) -> int:
        return len(self.items)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and list(self) == list(other)

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        return repr(tuple(self))

    @property
    def has_packed(self) -> bool:
        """Whether any element is packed."""
        return len(self.exceptions) < len(self.items)

    @abstractmethod
    def select(self, mask: Sequence[object]) -> Self:
        """The elements for which ``mask`` is true."""

    def without(self, paths: Container[TreePath]) -> Self:
        """The elements at all other paths."""
        return self.select([path not in paths for path in self.paths]) if paths else self
