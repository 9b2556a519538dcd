"""Finds the path whose history a user means by an argument with symbolic links in it, such as `current/index.php`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from l2sync.agent.history.cluster import ClusterHistory
from l2sync.agent.history.past import entry_of
from l2sync.agent.runtime.driver import Driver
from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath
from l2sync.schema.named import Named, names_directory
from l2sync.schema.requests import KeptVersion
from l2sync.schema.wording import date_time
from l2sync.store.index.undo_log import UNKNOWN, existed

from .followed_links import Followed, follow
from .path_names import PathNames, Refusal

_Versions = Callable[[Followed], Awaitable[tuple[list[KeptVersion], list[str]]]]


def refuse_dead_end(followed: Followed) -> None:
    """Raise Refusal if a path's links lead out of the tree, or into a loop."""
    if followed.dead_end:
        raise Refusal("outside", followed.dead_end)


class LinkedPaths:
    """`PathNames` that follows the links within a tree. Methods raise Refusal."""

    def __init__(self, driver: Driver, naming: PathNames) -> None:
        self._driver, self._naming = driver, naming

    def find(self, where: Named) -> Followed:
        """See `PathNames.find`."""
        return self._follow(where, *self._naming.find(where))

    def tree_or_path(self, where: Named) -> Followed:
        """See `PathNames.tree_or_path`."""
        return self._follow(where, *self._naming.tree_or_path(where))

    def _follow(self, where: Named, tree: str, path: TreePath) -> Followed:
        index = self._driver.node.trees[tree].tree
        followed = follow(tree, index.get, self._naming.tops(tree), path, names_directory(where.word))
        if where.real and not followed.links and self._naming.means_path(Named(where.path)):
            with suppress(Refusal):  # the index lacks a link that is ignored or new, but the client has followed it
                other, real = self._naming.find(Named(where.real))
                if other == tree and real != path and self._naming.find(Named(where.path)) == (tree, path):
                    return Followed(tree, (path, real))
        return followed

    def now(self, where: Named) -> tuple[str, TreePath]:
        """The real path, unless the index knows only another of its names."""
        followed = self.find(where)
        index = self._driver.node.trees[followed.tree].tree
        if not (known := [name for name in followed.names if name in index]):
            refuse_dead_end(followed)
        is_link = bool(known) and any(link.path == known[-1] for link in followed.links)
        return followed.tree, known[-1] if known and not is_link else followed.real

    async def with_version(self, where: Named, version: str | None, versions: _Versions) -> tuple[str, TreePath]:
        """The real path, unless only another of its names has this kept version (None: any)."""
        followed = self.find(where)
        if len(followed.names) == 1 and not followed.dead_end:
            return followed.tree, followed.real
        listed, _ = await versions(followed)
        kept = {found.path_base64 for found in listed if version in (None, found.id)}
        if version is None:  # `current/` means the files, and must not switch the link
            kept -= {link.path for link in followed.links}
        if not (names := [name for name in followed.names if name in kept]):
            refuse_dead_end(followed)
        return followed.tree, names[-1] if names else followed.real

    async def at_time(self, where: Named, cluster: ClusterHistory, at_ms: int, hosts: Sequence[str]) -> TreePath:
        """The path to restore to a time: the real one, or the literal one if a link was a directory. Raises CallFailed.

        To restore the target of a link that has been made or switched since would delete the release in use. So
        `current/` then means the link, as it does to 0.3.0, and a path below it is refused.
        """
        followed = self.find(where)
        tree, index = followed.tree, self._driver.node.trees[followed.tree].tree
        if followed.names[0] not in index:
            refuse_dead_end(followed)
        then = dict[TreePath, Entry | None]()
        for path in dict.fromkeys(link.path for link in followed.links):
            if (image := (await cluster.past(path, at_ms, hosts)).images.get(path, UNKNOWN)) != UNKNOWN:
                then[path] = entry_of(image) if existed(image) else None
        if not then:
            return followed.real
        tops, follow_last = self._naming.tops(tree), names_directory(where.word)
        former = follow(tree, lambda path: then.get(path, index.get(path)), tops, followed.names[0], follow_last)
        for link in followed.links if former.real != followed.real else ():
            if (old := then.get(link.path, link)) is not None and old.kind is not Kind.LINK:
                break
            if old is None or old.target != link.target:
                if link.path == followed.names[0]:
                    return link.path
                raise _switched(tree, old, link, at_ms)
        return former.real


def _switched(tree: str, old: Entry | None, new: Entry, at_ms: int) -> Refusal:
    link, when = f"{tree}:{display_path(new.path)}", date_time(at_ms * 1_000_000)
    was, back = (
        ("did not exist", "remove it") if old is None else (f"led to {display_path(old.target)}", "switch it back")
    )
    what = f"{link} {was} at {when}, and leads to {display_path(new.target)} now"
    return Refusal("failed", f"{what}: to {back}, restore {link}; or give a later time")
