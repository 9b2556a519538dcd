"""Describes whether a tree accepts privileged files from other hosts, without a running agent (decision 61)."""

from __future__ import annotations

import os
import sqlite3
from pathlib import Path

from l2sync.store.root.privileges import only_root_writes, privileged_by_default, was_unprivileged
from l2sync.store.tree_store import index_place

from .file import Config, TreeSection

_WHAT = "set-id bits, devices, file capabilities and root's files"


def trust_of(config: Config, tree: TreeSection) -> str:
    """State whether a tree accepts privileged files, why, and how to change that."""
    try:
        privileged, only_root = takes_roots_files(config, tree), only_root_writes(os.stat(tree.path))
    except OSError as error:
        return f"it is unknown whether {_WHAT} are accepted from other hosts ({error})"
    if tree.privileged is not None:
        return f"{_WHAT} are {'accepted' if privileged else 'refused'} from other hosts (as configured)"
    if privileged:
        return f"{_WHAT} are accepted from other hosts (only root can write to the tree's root)"
    why = f"a user other than root {'could once' if only_root else 'can'} write to the tree's root"
    remedy = f"to accept them, set privileged = true: l2sync config set tree.{tree.name}.privileged true"
    return f"{_WHAT} are refused from other hosts ({why}); {remedy}"


def takes_roots_files(config: Config, tree: TreeSection) -> bool:
    """Whether the agent lets other hosts bring files of root. Raises OSError."""
    if tree.privileged is not None:
        return tree.privileged
    index = index_place(Path(config.node.state_dir), tree.name)
    if tree.owners == "name" and not index.exists():  # otherwise the agent takes that one over
        index = index_place(Path(config.node.state_dir), tree.name, owners_by_name=True)
    try:
        return privileged_by_default(was_unprivileged(index), os.stat(tree.path))
    except sqlite3.Error as error:
        raise OSError(f"{index}: {error}") from None
