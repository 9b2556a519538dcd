"""The options of a tree on this host."""

from __future__ import annotations

import os
from dataclasses import dataclass

from l2sync.base.time_units import MS
from l2sync.modtree import TreePath
from l2sync.modtree.patterns import exact_patterns

from .ignore.ignore_file import Obeyed


@dataclass(frozen=True, slots=True)
class TreeOptions:
    """The options of a tree on this host. Times are in ns."""

    ignore: tuple[str, ...] = ()
    """Patterns in the language of `.gitignore`, besides those in the tree's own ``.l2syncignore``."""
    ignore_file: Obeyed = "root"
    """Which ``.l2syncignore`` files count."""
    devices: bool = False
    """Whether FIFOs and device nodes are kept in sync as well."""
    cross_mounts: bool = False
    """Whether file systems that are mounted within the tree belong to it."""
    privileged: bool | None = None
    """Whether files with set-id bits, device nodes, privileged attributes and files of root are taken from other hosts.

    None: `privileges` decides.
    """
    receive: bool = False
    """Whether the tree only receives: scans make no versions, so local changes never reach the index."""
    settle_ns: int = 50 * MS
    settle_most_ns: int = 2000 * MS
    keep_versions_ns: int = 0
    """For how long files that other nodes replace are kept; 0: not at all."""
    keep_deleted_ns: int = 0
    """For how long at least files that other nodes delete are kept, so that a mass deletion can be undone."""
    keep_versions_bytes: int = 1 << 30
    close_wait_ns: int = 0
    """For how long at most a new file waits until it is no longer open for writing; 0: not at all."""
    copies_aside: bool = False
    """Whether conflict copies are stored in `.l2sync/conflicts`, and not beside their files."""
    owners_by_name: bool = False
    """Whether entries name their users and groups. Else they have this host's numbers."""
    withheld: tuple[TreePath, ...] = ()
    """The agent's own files in the tree: they are not scanned, and other hosts' changes of them are refused."""
    warnings: tuple[str, ...] = ()
    """What the status says about these options."""

    @property
    def patterns(self) -> tuple[str, ...]:
        """All patterns that no file of the tree can cancel."""
        return self.ignore + tuple(map(os.fsdecode, exact_patterns(self.withheld)))


@dataclass(frozen=True, slots=True)
class AgentTreeOptions(TreeOptions):
    """Adds the options that are not part of the exported class."""

    exclude: tuple[str, ...] = ()


def exclude_of(options: TreeOptions) -> tuple[str, ...]:
    """Patterns of the paths that this host does without. They are neither scanned nor in the index."""
    return options.exclude if isinstance(options, AgentTreeOptions) else ()
