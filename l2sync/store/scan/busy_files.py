"""Files that change while they are read or sent. The bytes that a scan hashes are kept for sending (decision 123)."""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from l2sync.modtree import CHUNK_RECORD, TreePath, chunk_hash
from l2sync.store.fs.chunker import Keep
from l2sync.store.fs.kept_chunks import KeptChunks
from l2sync.store.fs.tree_root import System

MAX_FILES = 128
"""The most busy files of a tree. Each takes a descriptor."""
IDLE_NS = 60_000_000_000
"""A file that was neither scanned nor sent for this long is no longer busy."""
SMALL = 64 << 20
"""Below this size (bytes), all of a busy file is kept. Of a larger one, at first only the chunks that change."""
_SHARE_OF_FREE = 4
"""The kept chunks of a tree take at most this part of the space that is free without them."""


@dataclass(slots=True)
class _BusyFile:
    inode: tuple[int, int]
    used_at: int = 0
    misses: int = 0
    """The number of its versions of which a chunk was gone when it was to be sent."""
    missed: bool = False
    """Whether `misses` counts the last version that was read."""
    rewritten_at_size: int | None = None
    """Its size when it last changed in place during a scan."""
    chunks: KeptChunks | None = None
    recent: deque[bytes] = field(default_factory=lambda: deque(maxlen=2))
    """Chunk lists of the last versions that were read. The node may begin to send either at any time."""


class BusyFiles:
    """A cache of the content of one tree's busy files. No path waits in it, and it doesn't survive the process."""

    def __init__(self) -> None:
        self._files: dict[TreePath, _BusyFile] = {}

    def __contains__(self, path: TreePath) -> bool:
        return path in self._files

    def __len__(self) -> int:
        return len(self._files)

    @property
    def kept_bytes(self) -> int:
        """The space that the kept chunks take."""
        return sum(file.chunks.size for file in self._files.values() if file.chunks is not None)

    def note_rewritten(self, path: TreePath, status: os.stat_result) -> None:
        """A file has changed while a scan read it."""
        if (file := self._add(path, status)) is not None:
            file.rewritten_at_size = status.st_size

    def note_miss(self, path: TreePath, status: os.stat_result) -> None:
        """A file no longer has a chunk that is to be sent."""
        if (file := self._add(path, status)) is not None and not file.missed:
            file.missed = True
            file.misses += 1

    def note_read(self, path: TreePath, status: os.stat_result, chunks: bytes) -> None:
        """A scan has read a version of a file."""
        if (file := self._find(path, status)) is not None:
            file.recent.append(chunks)
            file.missed = False

    def note_sent(self, path: TreePath) -> None:
        """Chunks of a file are read for sending."""
        if (file := self._files.get(path)) is not None:
            file.used_at = time.monotonic_ns()

    def keeps(self, path: TreePath, status: os.stat_result) -> bool:
        """Whether chunks of this file are kept."""
        return (file := self._find(path, status)) is not None and file.chunks is not None

    def keeper(
        self,
        path: TreePath,
        status: os.stat_result,
        system: System,
        known: bytes,
        sent: Iterable[bytes],
        restless: bool,
    ) -> Keep | None:
        """What keeps the chunks of the version that is read next; None if the file isn't busy, or nothing can be kept.

        ``known``: the chunk list in the index. ``sent``: those that a peer has yet to commit. ``restless``: the
        file has changed during every scan for long. A large file that was overwritten once isn't busy. No other
        reading of the file may be under way.
        """
        if (file := self._find(path, status)) is None:
            return None
        rewritten = restless and file.rewritten_at_size == status.st_size
        whole = file.misses > (0 if status.st_size < SMALL or rewritten or file.chunks is not None else 1)
        if file.chunks is None and not (rewritten or whole):
            return None
        try:
            kept = file.chunks = file.chunks or KeptChunks(system.private)
            space = os.fstatvfs(system.private)
        except OSError:
            return None
        file.used_at, total = time.monotonic_ns(), self.kept_bytes
        kept.limit = (space.f_bavail * space.f_frsize + total) // _SHARE_OF_FREE - (total - kept.size)
        kept.retain(_hashes([*file.recent, *sent]))
        if (whole or status.st_size < SMALL) and status.st_blocks * 512 <= kept.limit:
            return kept.add
        unchanged = _hashes([known])
        return lambda digest, data: None if digest in unchanged else kept.add(digest, data)

    def chunk(self, digest: bytes) -> bytes | None:
        """The kept chunk with this hash, of whichever file; None if there is none."""
        for file in self._files.values():
            data = None if file.chunks is None else file.chunks.get(digest)
            if data is not None and chunk_hash(data) == digest:
                return data
        return None

    def expire(self) -> None:
        """Forget the files that have been idle for `IDLE_NS`, and free their chunks."""
        oldest = time.monotonic_ns() - IDLE_NS
        self._forget([path for path, file in self._files.items() if file.used_at <= oldest])

    def clear(self) -> None:
        """Forget all files, and free their chunks."""
        self._forget(list(self._files))

    def _forget(self, paths: Iterable[TreePath]) -> None:
        for path in paths:
            if (chunks := self._files.pop(path).chunks) is not None:
                chunks.close()

    def _find(self, path: TreePath, status: os.stat_result) -> _BusyFile | None:
        """A scan reads an inode with several names under any one of them."""
        if (file := self._files.get(path)) is not None or status.st_nlink == 1:
            return file
        return next((file for file in self._files.values() if file.inode == (status.st_dev, status.st_ino)), None)

    def _add(self, path: TreePath, status: os.stat_result) -> _BusyFile | None:
        if (file := self._find(path, status)) is None:
            if len(self._files) >= MAX_FILES:
                # Many files change once while they are sent. They must not take the places of those that go on.
                suspects = (other for other, one in self._files.items() if one.chunks is None)
                if (oldest := next(suspects, None)) is None:
                    return None
                del self._files[oldest]
            file = self._files[path] = _BusyFile((status.st_dev, status.st_ino))
        file.inode, file.used_at = (status.st_dev, status.st_ino), time.monotonic_ns()
        return file


def _hashes(lists: Iterable[bytes]) -> set[bytes]:
    return {chunks[at : at + 32] for chunks in lists for at in range(0, len(chunks), CHUNK_RECORD)}
