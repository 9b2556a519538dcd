"""Reads the new and changed small files of a directory in one call (decision 144).

The checks, and their order, are those of `OpenFiles` and `hash_file`. A file that meets anything unusual is left to
these.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import TypeAlias

from msgspec.structs import replace

from l2sync.modtree import Kind, Observation, TreePath
from l2sync.modtree.codec import packed_attributes
from l2sync.native.batch_loops import inspect_entries, scan_files
from l2sync.store.fs.timestamp_granularity import start_of_tick
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import current_test
from l2sync.store.index.index import Row

from .conclusions import Conclusions
from .hard_links import Sighting
from .scan_options import ScanOptions

_AT_ONCE = 128
"""The content of so many files is in memory at a time: 16 MiB at most."""
_NEVER = (1 << 63) - 1
_LABEL = b"security.selinux"
_FILE = Kind.FILE
_Signed: TypeAlias = dict[TreePath, tuple[bytes, Observation]]


class SmallFileReader:
    """Reads files of one chunk and one name for one scan. Nothing may be mounted within the tree."""

    def __init__(self, beneath: Beneath, options: ScanOptions, conclusions: Conclusions) -> None:
        self._beneath, self._options, self._conclusions = beneath, options, conclusions

    def read(self, directory: int, files: dict[TreePath, bytes], rows: Mapping[TreePath, Row]) -> list[TreePath]:
        """Read and conclude files, by path and name. Returns those that it has read.

        ``rows``: the index's rows of these paths. A path is left out if its row is no plain file.
        """
        hasher, content = self._options.hasher, self._options.content
        known = dict(zip(rows, inspect_entries([row.packed for row in rows.values()])[2], strict=True))
        files = {path: name for path, name in files.items() if known.get(path, b"") is not None} if known else files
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
            signed = self._with_known_times(signed, rows) if rows else signed
            done += signed
            for path in [path for path, (_, seen) in signed.items() if known.get(path) == seen.chunks] if rows else ():
                sig, seen = signed.pop(path)
                self._conclusions.conclude(Sighting(seen, sig, rows[path], rows[path].entry()))
            self._conclusions.conclude_new(signed)
            self._conclusions.list_bytes += sum([len(one[-2]) for _, one in read])
            if content is not None:
                content.add({one[-2]: one[-1] for path, one in read if path in signed})
        return done

    def _with_known_times(self, signed: _Signed, rows: Mapping[TreePath, Row]) -> _Signed:
        """Give each file the time in its row if it shows the nearest one that it can. After an error, none is left."""
        times = self._beneath.home.times
        try:
            for path in signed.keys() & rows.keys():
                sig, seen = signed[path]
                if (mtime_ns := times.seen(seen.mtime_ns, packed_attributes(rows[path].packed)[3])) != seen.mtime_ns:
                    signed[path] = sig, replace(seen, mtime_ns=mtime_ns)
        except OSError:
            return {}
        return signed

    def _conditions(self) -> tuple[int, int, bool, bytes]:
        """The further arguments of `scan_files`."""
        system, open_files = self._beneath.home, self._options.open_files
        young = _NEVER if system.fine_times else start_of_tick()
        recent = time.time_ns() - open_files.limit_ns if open_files is not None and open_files.limit_ns else _NEVER
        return young, max(recent, 0), current_test().exact, b"" if system.xattrs.keeps(_LABEL) else _LABEL
