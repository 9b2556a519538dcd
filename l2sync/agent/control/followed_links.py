"""Follows the symbolic links in a path by the entries of the index. It reads no file system, and stays in the tree."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Sequence
from typing import NamedTuple

from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, Entry, InvalidPath, Kind, TreePath, parent, tree_path
from l2sync.modtree.paths import join_path

MAX_LINKS = 40
"""As in Linux."""


class Followed(NamedTuple):
    """What a path means. ``names``: as it was typed, and after each of the ``links``.

    Each name may have a history, since a link may have been a directory. ``dead_end``: why the links were not followed.
    """

    tree: str
    names: tuple[TreePath, ...]
    links: tuple[Entry, ...] = ()
    dead_end: str = ""

    @property
    def real(self) -> TreePath:
        """The path without links."""
        return self.names[-1]


class _Outside(Exception):
    """A path leaves the tree."""


def follow(
    tree: str, lookup: Callable[[TreePath], Entry | None], tops: Sequence[bytes], path: TreePath, follow_last: bool
) -> Followed:
    """Resolve a path as path_resolution(7) does, but take what doesn't exist for a directory.

    ``tops``: the absolute names of the tree's root, the one without links last.
    """
    names, links = [path], list[Entry]()
    done, rest = ROOT, _parts(path)
    try:
        while rest:
            name, *rest = rest
            if name == b"..":
                done, rest = (parent(done), rest) if done else (ROOT, _below(tops, posixpath.dirname(tops[-1]), rest))
                continue
            entry = lookup(here := join_path(done, name))
            if entry is None or entry.kind is not Kind.LINK or not (rest or follow_last):
                done = here
                continue
            if links and b".." not in rest:
                names.append(tree_path(b"/".join([here, *rest])))
            links.append(entry)
            if len(links) > MAX_LINKS:
                loop = f"{tree}:{display_path(links[0].path)} leads into a loop of symbolic links"
                return Followed(tree, (path,), dead_end=loop)
            if entry.target.startswith(b"/"):
                done, rest = ROOT, _below(tops, entry.target, rest)
            else:
                rest = _parts(entry.target) + rest
    except _Outside, InvalidPath:
        link, target = display_path(links[-1].path), display_path(links[-1].target)
        return Followed(tree, (path,), dead_end=f"{tree}:{link} is a symbolic link to {target}, which is not in {tree}")
    return Followed(tree, (*(name for name in dict.fromkeys(names) if name != done), done), tuple(links))


def _parts(path: bytes) -> list[bytes]:
    return [name for name in path.split(b"/") if name not in (b"", b".")]


def _below(tops: Sequence[bytes], start: bytes, rest: list[bytes]) -> list[bytes]:
    """The names below the tree's root of an absolute path and further names. Raises _Outside."""
    names, real = _parts(start) + rest, _parts(tops[-1])
    # Only the directories above the root are known to be no links.
    while b".." in names and (at := names.index(b"..")) < len(real) and names[:at] == real[:at]:
        del names[max(at - 1, 0) : at + 1]
    for top in map(_parts, tops):
        if names[: len(top)] == top:
            return names[len(top) :]
    raise _Outside
