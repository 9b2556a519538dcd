"""State that a component has for each tree."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from l2sync.node.tree.shared_tree import SharedTree

_T = TypeVar("_T")


class PerTree(Generic[_T]):
    """What one component knows of each tree. Others read it through that component.

    After an error, a tree goes on as another `SharedTree` (decision 52). What was known of the old one is then dropped.
    """

    def __init__(self, make: Callable[[SharedTree], _T]) -> None:
        """``make`` returns what is known of a tree at first."""
        self._make = make
        self._known: dict[str, tuple[SharedTree, _T]] = {}

    def __getitem__(self, shared: SharedTree) -> _T:
        known = self._known.get(shared.setup.name)
        if known is None or known[0] is not shared:
            known = self._known[shared.name] = shared, self._make(shared)
        return known[1]
