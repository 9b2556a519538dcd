"""Reads the new and changed small files of a directory in one call (decision 144).

The checks, and their order, are those of `OpenFiles` and `hash_file`. A file that meets anything unusual is left to
these.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Set

from msgspec.structs import replace

from l2sync.modtree import TreePath
from l2sync.modtree.codec import RIGHTS_AT, TIME_AT, USER_AT, as_changed_in_place, packed_attributes, unpack_scanned
from l2sync.native.batch_loops import birth_times, inspect_entries, inspect_small, scan_files
from l2sync.native.files_twin import ScannedFile
from l2sync.store.fs.stat import signed_ctime, signed_inode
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


class SmallFileReader:
    """Reads files of one chunk and one name for one scan. Nothing may be mounted within the tree."""

    def __init__(self, beneath: Beneath, options: ScanOptions, conclusions: Conclusions) -> None:
        self._beneath, self._options, self._conclusions = beneath, options, conclusions

    def read(self, directory: int, files: dict[TreePath, bytes], rows: Mapping[TreePath, Row]) -> list[TreePath]:
        """Read and conclude files, by path and name. Returns those that it has read.

        ``rows``: the index's living rows of these paths. A path is left out if its row is no small file.
        """
        hasher, content = self._options.hasher, self._options.content
        known = dict(zip(rows, inspect_small([row.packed for row in rows.values()])[2], strict=True)) if rows else {}
        files = {path: name for path, name in files.items() if known.get(path, b"") is not None} if known else files
        paths = list(files) if hasher is None else hasher.untracked(files)
        done = list[TreePath]()
        for at in range(0, len(paths), _AT_ONCE):
            some = paths[at : at + _AT_ONCE]
            try:
                prefix = some[0][: -len(files[some[0]])]
                found = scan_files(directory, [files[path] for path in some], prefix, *self._conditions())
                read = {path: one for path, one in zip(some, found, strict=True) if one is not None}
                in_place = _changed_in_place(directory, files, read, rows, known) if rows else []
                sightings = self._sightings(read, read.keys() - in_place, rows, known) if rows else []
            except Exception:  # reading them one by one confines the error to its path, and reports it (decision 52)
                continue
            done += read
            self._conclusions.list_bytes += sum([len(chunks) for _, _, chunks, _ in read.values()])
            if in_place:
                self._conclude({path: ((one := read.pop(path))[0], as_changed_in_place(one[1])) for path in in_place})
            for sighting in sightings:
                self._conclusions.conclude(sighting)
                del read[sighting.seen.path]
            self._conclude({path: one[:2] for path, one in read.items()})
            if content is not None:
                self._conclusions.kept_bytes += content.add({chunks: data for _, _, chunks, data in read.values()})
        return done

    def _conclude(self, files: dict[TreePath, tuple[bytes, bytes]]) -> None:
        """Report files by their signatures and packed forms. Only the plain ones stay packed."""
        plain = inspect_entries([packed for _, packed in files.values()])[0]
        for path in [path for path, found in zip(files, plain, strict=True) if found is None]:
            sig, packed = files.pop(path)
            self._conclusions.conclude_new({path: (sig, unpack_scanned(packed))})
        self._conclusions.conclude_packed(files)

    def _sightings(
        self,
        read: Mapping[TreePath, ScannedFile],
        paths: Set[TreePath],
        rows: Mapping[TreePath, Row],
        known: Mapping[TreePath, bytes],
    ) -> list[Sighting]:
        """The files with their rows' content, with other rights, or with the nearest time to theirs. Raises OSError."""
        sightings = list[Sighting]()
        for path in sorted(rows.keys() & paths):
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
        return young, max(recent, 0), current_test().exact, system.xattrs.unsynced_label


def _changed_in_place(
    directory: int,
    names: Mapping[TreePath, bytes],
    read: Mapping[TreePath, ScannedFile],
    rows: Mapping[TreePath, Row],
    known: Mapping[TreePath, bytes],
) -> list[TreePath]:
    """The files of which only the rights differ from their rows, on the same inode, as `Conclusions` would find."""
    same_user, other_user = list[TreePath](), list[TreePath]()
    for path, (sig, packed, chunks, _) in read.items():
        if (row := rows.get(path)) is None or chunks != known[path] or sig[:8] != row.signature[:8]:
            continue
        if packed[RIGHTS_AT] != (old := row.packed)[RIGHTS_AT] and packed[TIME_AT] == old[TIME_AT]:
            (same_user if packed[USER_AT] == old[USER_AT] else other_user).append(path)
    for path, (inode, born) in zip(other_user, birth_times(directory, [names[one] for one in other_user]), strict=True):
        if inode == signed_inode(sig := rows[path].signature) and 0 < born <= (signed_ctime(sig) or 0):
            same_user.append(path)
    return same_user
