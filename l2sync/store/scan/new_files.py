"""Reads the new small files of a directory in one call (decision 144).

The checks, and their order, are those of `OpenFiles` and `hash_file`. A file that meets anything unusual is left to
these.
"""

from __future__ import annotations

import time

from l2sync.modtree import Kind, Observation, TreePath
from l2sync.native.batch_loops import scan_files
from l2sync.store.fs.timestamp_granularity import start_of_tick
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import current_test

from .conclusions import Conclusions
from .scan_options import ScanOptions

_AT_ONCE = 128
"""The content of so many files is in memory at a time: 16 MiB at most."""
_NEVER = (1 << 63) - 1
_LABEL = b"security.selinux"
_FILE = Kind.FILE


class NewFileReader:
    """Reads files of one chunk and one name for one scan. Nothing may be mounted within the tree."""

    def __init__(self, beneath: Beneath, options: ScanOptions, conclusions: Conclusions) -> None:
        self._beneath, self._options, self._conclusions = beneath, options, conclusions

    def read(self, directory: int, files: dict[TreePath, bytes]) -> list[TreePath]:
        """Read and conclude files of which the index has no row, by path and name. Returns those that it has read."""
        hasher, content = self._options.hasher, self._options.content
        paths = list(files) if hasher is None else hasher.untracked(files)
        done = list[TreePath]()
        for at in range(0, len(paths), _AT_ONCE):
            some = paths[at : at + _AT_ONCE]
            try:
                found = scan_files(directory, [files[path] for path in some], *self._conditions())
            except Exception:  # reading them one by one confines the error to its path, and reports it (decision 52)
                continue
            read = [(path, one) for path, one in zip(some, found, strict=True) if one is not None]
            signed = {
                path: (sig, Observation(path, _FILE, mode, uid, gid, mtime_ns, size, b"", 0, (), b"", chunks))
                for path, (sig, mode, uid, gid, mtime_ns, size, chunks, _) in read
            }
            self._conclusions.conclude_new(signed)
            self._conclusions.list_bytes += sum([len(one[-2]) for _, one in read])
            if content is not None:
                content.add({one[-2]: one[-1] for _, one in read})
            done += signed
        return done

    def _conditions(self) -> tuple[int, int, bool, bytes]:
        """The further arguments of `scan_files`."""
        system, open_files = self._beneath.home, self._options.open_files
        young = _NEVER if system.fine_times else start_of_tick()
        recent = time.time_ns() - open_files.limit_ns if open_files is not None and open_files.limit_ns else _NEVER
        return young, max(recent, 0), current_test().exact, b"" if system.xattrs.keeps(_LABEL) else _LABEL
