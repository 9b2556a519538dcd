"""What was replaced, deleted or is in conflict in one tree, for those who bring it back or settle it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from l2sync.modtree import Entry, Kind, TreePath, has_copy_name

from .fs.open_directories import Directories
from .fs.tree_root import Beneath
from .history.kept import Kept
from .history.kept_content import WantedChunk
from .history.kept_images import kept_images
from .history.kept_states import Absent, KeptStates
from .history.resolve_conflict import Resolver, Settled
from .history.restore import RestoreResult, copy_back
from .history.unindexed_files import unindexed_file
from .history.version_choice import deleted_versions, versions_of_path
from .history.versions import Versions, kept_copies_of, kept_versions
from .ignore.matcher import IgnoreMatcher
from .index.index import Index
from .root.privileges import Privileges
from .tree_access import TreeAccess


class TreeHistory:
    """The kept versions of one tree, and its conflicts.

    Each method runs in the tree's own thread, unless it says "any thread".
    """

    def __init__(
        self,
        access: TreeAccess,
        index: Index,
        root: Path,
        versions: Versions,
        trust: Privileges,
        ignore_rules: IgnoreMatcher,
        node_name: str,
    ) -> None:
        self._access = access
        self._index = index
        self._root = root
        self._versions = versions
        self._trust = trust
        self._ignore_rules = ignore_rules
        self._node_name = node_name

    def versions(self, under: TreePath | None = None) -> list[Kept]:
        """The kept versions (of a path, its conflict copies and all below it), oldest first.

        Any thread. Raises OSError.
        """
        with closing(Beneath(self._root)) as beneath:
            paths = [under, *kept_copies_of(beneath, under)] if under else [under]
            found = [kept for path in paths for kept in kept_versions(beneath, path)]
            return sorted(found, key=lambda kept: (kept.kept_ns, kept.path))

    def chosen(self, path: TreePath, version: bytes | None) -> list[Kept]:
        """A kept version (None: the newest; for a directory, those of all below it that is missing).

        Raises CannotRestore, Paused.
        """
        with self._access.trusted() as beneath:
            return versions_of_path(beneath, path, version)

    def images(self, versions: Sequence[Kept], absent: Absent) -> tuple[dict[TreePath, bytes], RestoreResult] | None:
        """See `kept_images`. Raises Paused."""
        rules, exclude = self._ignore_rules.in_force(), self._ignore_rules.exclude
        with self._access.trusted() as beneath, Directories(beneath, fixed=True) as directories:

            def is_unsynced(path: TreePath, kind: Kind) -> bool:
                is_aside = beneath.copies_aside and has_copy_name(path)
                return is_aside or rules.covers(path, kind) or bool(exclude and exclude(path))

            states = KeptStates(beneath, self._index, directories, self._trust, versions, absent, False)
            return kept_images(states, self._index, is_unsynced, not self._versions.brief)

    def copy_back(self, versions: Sequence[Kept], absent: Absent, as_deleted: bool = False) -> RestoreResult:
        """Copy versions into the tree; see `KeptStates`. Raises Paused."""
        with (
            self._access.replacing() as swapper,
            self._versions.keeping_anyway(swapper.beneath, ()) as keeping,
            Directories(swapper.beneath, fixed=True) as directories,
        ):
            states = KeptStates(swapper.beneath, self._index, directories, self._trust, versions, absent, as_deleted)
            return copy_back(states, swapper, keeping)

    def restore(self, path: TreePath, version: bytes | None) -> tuple[list[TreePath], dict[TreePath, str]]:
        """Copy back what is `chosen`, with no host absent. Returns the changed paths, and why others have failed."""
        result = self.copy_back(self.chosen(path, version), {})
        return result.changed, result.failed

    def restore_deleted(self, paths: Iterable[TreePath], absent: Absent) -> tuple[RestoreResult, list[TreePath]]:
        """Bring back the versions of these paths that other nodes have deleted.

        Returns the result, and the paths that are still missing. Raises Paused.
        """
        if not (deleted := set(paths)):
            return RestoreResult(), []
        with self._access.trusted() as beneath:
            versions, not_kept = deleted_versions(beneath, self._index, deleted)
        result = self.copy_back(versions, absent, as_deleted=True)
        return result, sorted(not_kept | result.failed.keys())

    def give_back(self, paths: Iterable[TreePath]) -> tuple[list[TreePath], list[TreePath]]:
        """As `restore_deleted` with no host absent. Returns the changed paths, and those that are still missing."""
        result, missing = self.restore_deleted(paths, {})
        return result.changed, missing

    def read_chunks(self, wanted: Iterable[WantedChunk], search: bool) -> list[bytes | None]:
        """Read chunks from kept versions; see `KeptContent.read`. Raises Paused."""
        with self._access.trusted() as beneath:
            content = self._versions.content(beneath)
            return [content.read(one, search) for one in wanted]

    def unindexed_file(self, directory: TreePath, since_ns: int) -> TreePath | None:
        """See `unindexed_file`. Raises Paused."""
        with self._access.trusted() as beneath:
            return unindexed_file(beneath, self._index, directory, since_ns)

    def refused(self, entries: Iterable[Entry]) -> dict[TreePath, str]:
        """The portable entries that a commit would refuse for their owners or rights, with reasons. Raises Paused."""
        with self._access.trusted() as beneath:
            local, unmapped = self._index.owners.incoming(entries, self._index.entry)
            return unmapped | self._trust.refused(local, beneath)

    def keep_deleted(self, on: bool) -> None:
        """While ``on``, keep what other nodes delete for longer than ten minutes (decision 66)."""
        self._versions.wanted = on

    def keep_one(self, path: TreePath, winner: Entry, standing: Entry | None, copies: Sequence[Entry]) -> Settled:
        """Resolve a conflict: one version stands at the path. Raises CannotResolve, Paused."""
        with self._resolver() as resolver:
            # The resolver tells versions by identity, so each is translated once.
            local = {one.path: self._index.owners.local(one) for one in (standing, *copies) if one is not None}
            others = [local[one.path] for one in copies]
            return resolver.keep_one(path, local[winner.path], standing and local[standing.path], others)

    def keep_all(self, copies: Iterable[Entry]) -> Settled:
        """Resolve a conflict: its copies get other names. In the result, each changed path is followed by its new one.

        Raises CannotResolve, Paused.
        """
        with self._resolver() as resolver:
            return resolver.keep_all(map(self._index.owners.local, copies))

    @contextmanager
    def _resolver(self) -> Iterator[Resolver]:
        with self._access.replacing() as swapper, self._versions.keeping(swapper.beneath, ()) as keeping:
            # Other nodes' deletions are kept for some minutes even if no versions are. A user who resolves a conflict
            # has seen what goes. So `brief` keeps a losing version only if the versions belong to several users.
            yield Resolver(swapper, self._index, keeping, self._node_name, brief=self._versions.brief)
