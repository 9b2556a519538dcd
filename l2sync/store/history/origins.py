"""The inodes and stamps with which versions left the tree before the agent started (decision 142)."""

from __future__ import annotations

import os
from collections import defaultdict
from contextlib import suppress

from l2sync.base.time_units import SECOND
from l2sync.modtree import TreePath, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.stat import signed_ctime, signed_inode, signed_mtime, signed_size
from l2sync.store.fs.statx import birth_time
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.former_rows import FormerRows
from l2sync.store.staging.references import References
from l2sync.store.staging.retired_names import Stamp

from .kept import AREA, Kept


class Origins:
    """Those of one tree's unsettled versions. `tar x` may have changed their own inodes, and `touch` their stamps."""

    def __init__(self, beneath: Beneath, former: FormerRows, references: References) -> None:
        self._beneath, self._recorded, self._references = beneath, former.origins, references
        claimed = {(parent(place)[len(AREA) + 1 :], *_origin(signed)) for place, signed in self._recorded.items()}
        self._unclaimed = defaultdict[TreePath, list[bytes]](list)
        """By path, the signatures of the other former rows, latest first. A killed commit has recorded no origins."""
        self._with_row = {_origin(row.signature) for _, row in former.rows}
        for path, row in reversed(former.rows):
            if row.signature and (path, *_origin(row.signature)) not in claimed:
                self._unclaimed[path].append(row.signature)

    def has_unclaimed_row(self, path: TreePath) -> bool:
        """Whether a killed commit may have kept a version of this path."""
        return path in self._unclaimed

    def of(self, kept: Kept) -> tuple[int | None, Stamp]:
        """A version's former inode, if known, and its former stamp, or one that it lacks if it was written to."""
        if (signed := self._recorded.get(kept.place)) and _origin(signed) in self._with_row:
            return _origin(signed)
        probed, rows = self._references.inode_at(kept.place), self._unclaimed.get(kept.path, ())
        with suppress(OSError), opened(self._beneath.open(kept.place, os.O_PATH)) as fd:
            status = os.fstat(fd)
            own = (one for one in rows if signed_inode(one) == (probed or status.st_ino))
            copied = (one for one in rows if not probed and _may_be_copy(kept, birth_time(fd), one))
            if signed := next(own, None) or next(copied, None):
                return _origin(signed)
            is_rounded = not kept.mtime_ns % SECOND and birth_time(fd) > kept.kept_ns  # by an archive
            # After its ctime: it came with a time in the future.
            if kept.kept_ns < kept.mtime_ns + SECOND * is_rounded and kept.mtime_ns <= status.st_ctime_ns:
                return probed, (kept.size, kept.kept_ns)
        return probed, (kept.size, kept.mtime_ns)


def _origin(signed: bytes) -> tuple[int, Stamp]:
    return signed_inode(signed), (signed_size(signed), signed_mtime(signed) or 0)


def _may_be_copy(kept: Kept, born_ns: int, signed: bytes) -> bool:
    """Whether a version is younger than a signature, and has as much of its stamp as an archive keeps."""
    size, mtime_ns = _origin(signed)[1]
    is_younger = born_ns > max(kept.kept_ns, signed_ctime(signed) or 0)
    return is_younger and (kept.size, kept.mtime_ns // SECOND) == (size, mtime_ns // SECOND)
