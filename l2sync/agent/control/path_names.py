"""Finds the tree and the path that a user's argument means, without reading a file system."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from l2sync.base.display_path import display_path, printable_text
from l2sync.modtree import ROOT, InvalidPath, TreePath, tree_path
from l2sync.schema.requests import Named


class Refusal(Exception):
    """A request can't be met. ``code`` is stable; the text is for people: one line, or several."""

    def __init__(self, code: str, text: str | Iterable[str]) -> None:
        super().__init__(printable_text(text))
        self.code = code


class PathNames:
    """Translates arguments to trees and paths. ``roots``: the trees' root directories, by name."""

    def __init__(self, roots: Mapping[str, Path]) -> None:
        self._roots = roots
        self._tops = {name: _tops(root) for name, root in roots.items()}

    def means_tree(self, where: Named) -> bool:
        """Whether an argument means a whole tree, by its name or its root directory."""
        return os.fsdecode(where.word) in self._roots or any(self._inside(name, where) == b"" for name in self._roots)

    def means_path(self, where: Named) -> bool:
        """Whether an argument means a path in one of the trees."""
        tree = os.fsdecode(where.word).partition(":")[0]
        return tree in self._roots or any(self._inside(name, where) is not None for name in self._roots)

    def tree_of(self, where: Named) -> str:
        """The tree that an argument means, by its name or its root directory. Raises Refusal."""
        word = os.fsdecode(where.word)
        roots = [name for name in self._roots if self._inside(name, where) == b""]
        (name,) = roots if word not in self._roots and roots else self.trees(word)
        return name

    def find(self, where: Named) -> tuple[str, TreePath]:
        """The tree and the path that an argument means. Raises Refusal if it is in no tree.

        TREE and TREE:PATH are understood too, unless a file with that very name exists.
        """
        name, _, inside = where.word.partition(b":")
        tree = os.fsdecode(name)
        if tree not in self._roots or where.there:
            ((tree, (path,)),) = self.place([where]).items()
            return tree, path
        try:
            return tree, tree_path(inside.strip(b"/"))
        except InvalidPath as error:
            raise Refusal("outside", f"{display_path(where.word)}: {error}") from None

    def tree_or_path(self, where: Named) -> tuple[str, TreePath]:
        """Like `find`, but a tree's name means that tree even if a file has this name. Raises Refusal."""
        word = os.fsdecode(where.word)
        if not word or word in self._roots or not ("/" in word or where.there or self.means_path(where)):
            return self.trees(word)[0], ROOT
        return self.find(where)

    def refuse_mistyped_tree(self, where: Named) -> None:
        """Raise Refusal if an argument names no file, and looks like TREE or TREE:PATH with an unknown tree."""
        name = os.fsdecode(where.word).partition(":")[0]
        if where.there or "/" in name:
            return
        try:
            self.trees(name)
        except Refusal as refusal:
            raise Refusal(refusal.code, f"{refusal}; for a path, write ./{display_path(where.word)}") from None

    def trees(self, tree: str | None) -> list[str]:
        """The tree with this name, or all trees (None). Raises Refusal if there is none."""
        if tree is None:
            return list(self._roots)
        if tree not in self._roots:
            raise Refusal("unknown_tree", f"no tree is named {tree!r} here; the trees are: {', '.join(self._roots)}")
        return [tree]

    def place(self, paths: Iterable[Named]) -> dict[str, list[TreePath]]:
        """Translate a client's paths to paths in the trees; returns them by tree. Raises Refusal.

        A path that is in none of the trees may also be TREE or TREE:PATH, unless a file with that very name exists.
        """
        placed: dict[str, list[TreePath]] = {}
        for where in paths:
            path = where.path
            inside = {name: self._inside(name, where) for name in self._roots}
            name = next((name for name, found in inside.items() if found is not None), None)
            word, _, below = where.word.partition(b":")
            if name is None and not where.there and (tree := os.fsdecode(word)) in self._roots:
                name, inside[tree] = tree, below.strip(b"/")
            if name is None:
                roots = ", ".join(map(str, self._roots.values()))
                raise Refusal("outside", f"{display_path(path)} is in none of the trees ({roots})")
            try:
                placed.setdefault(name, []).append(tree_path(inside[name] or b""))
            except InvalidPath as error:
                raise Refusal("outside", str(error)) from None
        return placed

    def tops(self, tree: str) -> tuple[bytes, ...]:
        """The absolute names of a tree's root, the one without symbolic links last."""
        return self._tops[tree]

    def _inside(self, tree: str, where: Named) -> bytes | None:
        """The path relative to a tree's root; None if it is outside. Either may be named through symbolic links."""
        ways = [os.path.normpath(way) for way in (where.path, where.real) if way]
        for top in self._tops[tree]:
            for way in ways:
                if way == top:
                    return b""
                if way.startswith(top.rstrip(b"/") + b"/"):
                    return way[len(top.rstrip(b"/")) + 1 :]
        return None


def _tops(root: Path) -> tuple[bytes, ...]:
    """The names of a tree's root: as in the configuration, and with symbolic links resolved at the agent's start."""
    return tuple(dict.fromkeys((os.path.normpath(os.fsencode(root)), os.path.realpath(os.fsencode(root)))))
