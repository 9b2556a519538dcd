"""Changes of a tree that are not sent to other nodes. The tree as the node knows it stays without them.

In a receive-only tree these are all local changes (decision 62), in other trees the held deletions (decision 65).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from blake3 import blake3

from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath, ancestors, covers, only_time
from l2sync.modtree.opened_directory import opens

What = Literal["added", "changed", "deleted"]


class Standing(NamedTuple):
    """What a scan found at a path: the kind and a digest of all that is visible.

    ``seen`` is the observation itself. It is kept only for directories, and for changes that may be sent later.
    """

    kind: Kind
    face: bytes
    seen: Observation | None


class LocalChange(NamedTuple):
    """A path that differs from what the other nodes have, as users see it."""

    path: TreePath
    what: What


def face(seen: Observation) -> bytes:
    """A digest (16 bytes) of everything about a path that is visible on disk."""
    return blake3(repr(seen.look()).encode()).digest(length=16)


_NOTHING = Standing(Kind.TOMBSTONE, face(Observation(path=TreePath(b""), kind=Kind.TOMBSTONE)), None)


@dataclass(slots=True)
class LocalOnly:
    """The unsent changes of one tree. They are not saved: after a restart the first scan finds them again."""

    known: dict[TreePath, Standing] = field(default_factory=dict)
    portions: set[TreePath] = field(default_factory=set)
    """The paths that a scan in several parts has reported so far."""
    overtaken: dict[TreePath, Entry] = field(default_factory=dict)
    """Versions that were deleted here, and whose held deletion gave way to another version of the same path."""
    above: set[TreePath] = field(default_factory=set)
    """The directories above held changes. Some may be left over from changes that are no longer held."""
    _kind_changes: int = 0

    @property
    def revision(self) -> tuple[int, int]:
        """Changes when the number of held paths does, or the kind of one."""
        return len(self.known), self._kind_changes

    def note(self, tree: ModTree, found: Iterable[Observation]) -> None:
        """Record what a scan found different from the index."""
        for seen in found:
            old = tree.get(seen.path)
            gone = old is None or old.deleted
            if (gone and seen.deleted) or (old is not None and not gone and old.same_state(seen)):
                self.known.pop(seen.path, None)
            else:
                self.known[seen.path] = Standing(seen.kind, face(seen), seen if seen.kind is Kind.DIR else None)

    def keep(self, found: Iterable[Observation]) -> None:
        """Hold these changes. Later they are sent or undone."""
        for seen in found:
            self._kind_changes += seen.path in self.known and self.known[seen.path].kind is not seen.kind
            self.known[seen.path] = _NOTHING if seen.deleted else Standing(seen.kind, face(seen), seen)
            for above in ancestors(seen.path):
                if above in self.above:
                    break
                self.above.add(above)

    def waits(self, seen: Observation) -> bool:
        """Whether exactly this change is held already."""
        standing = self.known.get(seen.path)
        return standing is not None and standing.kind is seen.kind and (seen.deleted or standing.face == face(seen))

    def needs_held_directory(self, tree: ModTree, path: TreePath) -> bool:
        """Whether a directory above a path is held, and peers lack it, or have it open to users whom it keeps out."""
        held = ((self.known[above], tree.get(above)) for above in ancestors(path) if above in self.known)
        directories = ((standing.seen, old) for standing, old in held if standing.kind is Kind.DIR)
        return any(old is None or old.kind is not Kind.DIR or opens(seen, old) for seen, old in directories)

    def files(self) -> Iterator[TreePath]:
        """The paths at which something else than a directory stands."""
        return (path for path, standing in self.known.items() if standing.kind not in (Kind.DIR, Kind.TOMBSTONE))

    def gone(self) -> set[TreePath]:
        """The paths that are missing on disk."""
        return {path for path, standing in self.known.items() if standing.kind is Kind.TOMBSTONE}

    def clear(self) -> None:
        """Forget all changes: none is held any more."""
        self.known.clear()
        self.overtaken.clear()
        self.above.clear()

    def looked_at(self, paths: Collection[TreePath] | None, found: Collection[TreePath]) -> list[TreePath]:
        """A scan of these paths (None: of all) found only ``found`` different: the others equal the tree again.

        Returns the known changes below these paths. The scan may not have covered them, so they are to be scanned.
        """
        if paths is None:
            for path in [path for path in self.known if path not in found]:
                del self.known[path]
            return []
        for path in (tops := set(paths)).difference(found):
            self.known.pop(path, None)
        if not self.known or (self.above and tops.isdisjoint(self.above)):
            return []
        return [path for path in self.known if path not in found and not tops.isdisjoint(ancestors(path))]

    def below(self, top: TreePath) -> list[TreePath]:
        """The changed paths at and below a path, parents first."""
        return sorted(path for path in self.known if covers(top, path))

    def changes(self, tree: ModTree, top: TreePath) -> Iterator[LocalChange]:
        """The changes at and below a path. Directories of which only the time differs are left out."""
        for path in self.below(top):
            standing, old = self.known[path], tree.get(path)
            if standing.kind is Kind.TOMBSTONE:
                yield LocalChange(path, "deleted")
            elif old is None or old.deleted:
                if path:  # the root is there before any peer has sent it
                    yield LocalChange(path, "added")
            elif standing.seen is None or not only_time(standing.seen, old):
                yield LocalChange(path, "changed")

    def count(self, tree: ModTree) -> int:
        """The number of `changes` in the whole tree."""
        return sum(1 for _ in self.changes(tree, TreePath(b""))) if self.known else 0

    def equals(self, entry: Entry) -> bool:
        """Whether the local change at the entry's path equals the entry."""
        standing = self.known.get(entry.path)
        return standing is not None and standing.kind is entry.kind and standing.face == face(entry)
