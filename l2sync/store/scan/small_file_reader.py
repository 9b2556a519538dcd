"""Reads the new and changed small files of a directory in one call (decision 144).

The checks, and their order, are those of `OpenFiles` and `hash_file`. A file that meets anything unusual is left to
these.
"""

from __future__ import annotations

import time
from collections.abc import Mapping

from msgspec.structs import replace

from l2sync.modtree import TreePath
from l2sync.modtree.codec import RIGHTS_AT, packed_attributes, unpack_scanned
from l2sync.native.batch_loops import inspect_entries, scan_files
from l2sync.native.files_twin import ScannedFile
from l2sync.store.fs.timestamp_granularity import start_of_tick
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import current_test
from l2sync.store.index.index import Row

from .conclusions import Conclusions
from .dirty_pages import dirty_since
from .hard_links import Sighting
from .scan_options import ScanOptions

_AT_ONCE = 128
"""The content of so many files is in memory at a time: 16 MiB at most."""
_NEVER = (1 << 63) - 1
_LABEL = b"security.selinux"


class SmallFileReader:
    """Reads files of one chunk and one name for one scan. Nothing may be mounted within the tree."""

    def __init__(self, beneath: Beneath, options: ScanOptions, conclusions: Conclusions) -> None:
        self._beneath, self._options, self._conclusions = beneath, options, conclusions

    def read(self, directory: int, files: dict[TreePath, bytes], rows: Mapping[TreePath, Row]) -> list[TreePath]:
        """Read and conclude files, by path and name. Returns those that it has read.

        ``rows``: the index's living rows of these paths. A path is left out if its row is no plain file.
        """
        hasher, content = self._options.hasher, self._options.content
        known = dict(zip(rows, inspect_entries([row.packed for row in rows.values()])[2], strict=True)) if rows else {}
        files = {path: name for path, name in files.items() if known.get(path, b"") is not None} if known else files
        paths = list(files) if hasher is None else hasher.untracked(files)
        done = list[TreePath]()
        for at in range(0, len(paths), _AT_ONCE):
            some = paths[at : at + _AT_ONCE]
            try:
                prefix = some[0][: -len(files[some[0]])]
                found = scan_files(directory, [files[path] for path in some], prefix, *self._conditions())
                read = {path: one for path, one in zip(some, found, strict=True) if one is not None}
                sightings = self._sightings(read, rows, known) if rows else []
            except Exception:  # reading them one by one confines the error to its path, and reports it (decision 52)
                continue
            done += read
            self._conclusions.list_bytes += sum([len(chunks) for _, _, chunks, _ in read.values()])
            for sighting in sightings:
                self._conclusions.conclude(sighting)
                del read[sighting.seen.path]
            self._conclude({path: one[:2] for path, one in read.items()})
            if content is not None:
                content.add({chunks: data for _, _, chunks, data in read.values()})
        return done

    def _conclude(self, files: dict[TreePath, tuple[bytes, bytes]]) -> None:
        """Report files by their signatures and packed forms. Only the plain ones stay packed."""
        plain = inspect_entries([packed for _, packed in files.values()])[0]
        for path in [path for path, found in zip(files, plain, strict=True) if found is None]:
            sig, packed = files.pop(path)
            self._conclusions.conclude_new({path: (sig, unpack_scanned(packed))})
        self._conclusions.conclude_packed(files)

    def _sightings(
        self, read: Mapping[TreePath, ScannedFile], rows: Mapping[TreePath, Row], known: Mapping[TreePath, bytes]
    ) -> list[Sighting]:
        """The files with their rows' content, with other rights, or with the nearest time to theirs. Raises OSError."""
        sightings = list[Sighting]()
        for path in filter(rows.__contains__, read):
            (sig, packed, chunks, _), row = read[path], rows[path]
            shown = packed_attributes(packed)[3]
            mtime_ns = self._beneath.home.times.seen(shown, packed_attributes(row.packed)[3])
            if mtime_ns != shown or chunks == known[path] or packed[RIGHTS_AT] != row.packed[RIGHTS_AT]:
                sightings.append(Sighting(replace(unpack_scanned(packed), mtime_ns=mtime_ns), sig, row, row.entry()))
        return sightings

    def _conditions(self) -> tuple[int, int, bool, bytes]:
        """The further arguments of `scan_files`."""
        system, open_files = self._beneath.home, self._options.open_files
        young = _NEVER if system.fine_times else start_of_tick()
        recent = time.time_ns() - open_files.limit_ns if open_files is not None and open_files.limit_ns else _NEVER
        recent = min(recent, dirty_since(system) or _NEVER)
        return young, max(recent, 0), current_test().exact, b"" if system.xattrs.keeps(_LABEL) else _LABEL
