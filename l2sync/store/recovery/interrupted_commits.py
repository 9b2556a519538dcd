"""Commits that an error or a crash has ended half-way: what they have put in place is theirs, not a user's change."""

from __future__ import annotations

from collections.abc import Collection

from l2sync.modtree import Entry
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.history.versions import Versions
from l2sync.store.index.index import Index
from l2sync.store.staging.swap import Swapper

from .adopt import adopt, give_back, return_displaced
from .strays import check_replaced, rescue
from .transits import clear_transits


class InterruptedCommits:
    """The journals of interrupted commits, and the entries that were adopted by them."""

    def __init__(self, index: Index, versions: Versions) -> None:
        self._index = index
        self._versions = versions
        self.journals: set[str] = set()
        """Journals of commits that an error ended.

        They stay until the next scan has adopted what stands on disk (decision 82).
        """
        self._adopted: list[Entry] = []

    def recover(self, swapper: Swapper) -> set[str]:
        """Finish or adopt what a crash interrupted, as soon as the tree can be used (decision 82).

        Returns the labels of the batches whose staged files must be left alone.
        """
        self._index.journal.keep()
        touched = return_displaced(self._index, swapper)
        give_back(self._index, swapper, self._versions)
        left = self.rescue(swapper.beneath)
        touched |= clear_transits(self._index, swapper.beneath, self._versions)
        self._adopted += adopt(self._index, swapper, touched=touched)
        return left

    def rescue(self, beneath: Beneath, busy: Collection[str] = ()) -> set[str]:
        """Bring replaced files and users' files out of the staging areas. Returns the labels of the batches to leave
        alone.

        ``busy``: the labels of the batches that are being staged now.
        """
        replaced = check_replaced(self._index, beneath, busy)
        self._versions.salvage(beneath, self._index, replaced)
        return rescue(self._index, beneath, replaced, busy)

    def adopt(self, swapper: Swapper) -> None:
        """Adopt what interrupted commits have put in place, because a scan would take it for a user's changes (decision
        82).
        """
        if self.journals:
            self._adopted += adopt(self._index, swapper, self.journals)
            self.journals.clear()

    def take_adopted(self) -> tuple[Entry, ...]:
        """The entries that were adopted since the last call. They are in the index already."""
        adopted, self._adopted = tuple(self._adopted), []
        return adopted
