"""Refuses trees with files of the host's identity: all hosts would get the same name, users and keys.

0.1.0 synced such trees. One of those runs on with a warning, but without the agent's own files.
"""

from __future__ import annotations

import glob
import os
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from l2sync.modtree import TreePath
from l2sync.store import TreeOptions, index_place
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.root.first_release import synced_by_first_release

from .errors import Fault
from .file import Config, TreeSection
from .pattern_warnings import status_warnings
from .tree_settings import tree_options

OF_A_HOST = (
    "/etc/machine-id",
    "/etc/hostname",
    "/etc/fstab",
    "/etc/passwd",
    "/etc/shadow",
    "/etc/group",
    "/etc/gshadow",
    "/etc/ssh/ssh_host_*_key",
)
_NAMED = 4
_DECIDE = "add these files to ignore, or sync them all: allow_identity = true"


def identity_faults(config: Config) -> Iterator[Fault]:
    """The trees that would copy this host's identity to the others, or theirs to this one."""
    for number, tree in enumerate(config.trees, 1):
        if not (found := _identity_files(config, tree)):
            continue
        if _is_inherited(config, tree):
            yield Fault(config.file, f"tree[{number}].path", _warning(config, found), _DECIDE, fatal=False)
            continue
        reason = f"it contains files of this host's identity: {_listed(found)}"
        remedy = (
            "set a directory that all hosts share (such as /etc/nginx, not /etc), add these files to ignore, "
            "or allow it: allow_identity = true "
            "(l2sync init --allow-identity, l2sync tree add --set allow_identity=true)"
        )
        yield Fault(config.file, f"tree[{number}].path", reason, remedy)


def options_on_host(config: Config, tree: TreeSection) -> TreeOptions:
    """The settings for a tree's store, with the agent's own files withheld if the tree would sync them."""
    options, found = tree_options(tree), _identity_files(config, tree)
    # Never the notes of `init`: on another host, they would make a member join again, or pause a new tree.
    own = [path for path in found if path in _own(config)] + synced(
        tree, [f"{config.file}.invited", f"{config.file}.roots"]
    )
    root = os.path.realpath(tree.path)
    options = replace(options, withheld=tuple(TreePath(os.fsencode(os.path.relpath(_place(one), root))) for one in own))
    of_identity = [f"{_warning(config, found)}; {_DECIDE}"] if found else []
    return replace(options, warnings=(*of_identity, *status_warnings(tree)))


def _own(config: Config) -> list[str]:
    return [config.file, config.cluster.key_file, config.node.state_dir]


def _identity_files(config: Config, tree: TreeSection) -> list[str]:
    """The identity files and the agent's own files that are in the tree, and are neither ignored nor allowed."""
    if tree.allow_identity:
        return []
    return synced(tree, [path for pattern in OF_A_HOST for path in sorted(glob.glob(pattern))] + _own(config))


def _is_inherited(config: Config, tree: TreeSection) -> bool:
    indexes = (index_place(Path(config.node.state_dir), tree.name, by_name) for by_name in (False, True))
    return any(synced_by_first_release(Path(tree.path), index) for index in indexes)


def _warning(config: Config, found: list[str]) -> str:
    own = [path for path in found if path in _own(config)]
    of_host = [path for path in found if path not in own]
    parts = [f"l2sync's own files, which are no longer synced: {_listed(own)}"] if own else []
    parts += [f"files of this host's identity, which are still synced: {_listed(of_host)}"] if of_host else []
    return f"it contains {'; and '.join(parts)}"


def _listed(paths: list[str]) -> str:
    more = f" and {len(paths) - _NAMED} more" if len(paths) > _NAMED else ""
    return ", ".join(paths[:_NAMED]) + more


def synced(tree: TreeSection, paths: Iterable[str]) -> list[str]:
    """Those of these files that are in the tree, and are not ignored."""
    root = os.path.realpath(tree.path)
    places = {path: _place(path) for path in paths}
    inside = {path: place for path, place in places.items() if place.startswith(root.rstrip("/") + "/")}
    if not inside:
        return []
    ignore = IgnoreMatcher(tree.ignore, tree.ignore_file)
    try:
        beneath = Beneath(Path(root))
    except OSError:
        return []  # the tree can't be used at all, which other checks report
    try:
        ignore.refresh(beneath)
    finally:
        beneath.close()

    def ignored(place: str) -> bool:
        path = TreePath(os.fsencode(os.path.relpath(place, root)))
        return ignore(path, os.path.isdir(place)) or ignore.any_above(path)

    return [path for path, place in inside.items() if not ignored(place)]


def _place(path: str) -> str:
    """The path with the links in its directories resolved, but not the last name: a link is synchronised as a link."""
    directory, name = os.path.split(os.path.abspath(path))
    return os.path.join(os.path.realpath(directory), name)
