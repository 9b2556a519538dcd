"""Which paths of a `Past` a restore may change."""

from __future__ import annotations

from dataclasses import dataclass

from l2sync.modtree import ROOT, TreePath
from l2sync.modtree.exclude_rules import NOTHING, ExcludeRules


@dataclass(frozen=True, slots=True)
class Selection:
    """All at and below ``top`` that is not excluded. Of a `Past` with ``results``, only the paths that have one.

    ``only_missing``: all that exists now stays as it is. ``force``: a path is changed even if it differs from its
    result, and missing directories above it are made.
    """

    top: TreePath = ROOT
    only_missing: bool = False
    exclude: ExcludeRules = NOTHING
    force: bool = False

    def excludes(self, path: TreePath) -> bool:
        """Whether a pattern matches. One with a slash may start at the tree's root or, as for rsync, at ``top``."""
        if not self.exclude:
            return False
        return self.exclude(path) or self.exclude(TreePath(path.removeprefix(self.top + b"/")))
