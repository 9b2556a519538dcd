"""The append-only record of all versions of all paths, from which the judges know who had seen what."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.modtree import Entry, Kind, TreePath

from .index import Index


class VersionLog:
    """Each version as its author made it. Nothing is ever erased, or rebuilt from an index.

    A node persists a version before it sends it. So the first index that has a dot is the author's, and the vector
    there says what the author had seen. Merges extend that vector later, which says nothing about the author.

    A host may drop versions that nobody else has. That is one more record, and it is void if the version comes to an
    index afterwards, as when it was in flight.
    """

    def __init__(self) -> None:
        self.written: dict[TreePath, dict[Entry, int]] = {}
        """By path: its versions, each with the number of the host that made it."""
        self.indexed: dict[TreePath, list[Entry]] = {}
        """By path: all entries that came to any index, in order."""
        self.chmods: dict[tuple[int, int], tuple[int, int]] = {}
        """By the dot of a write that has changed only a file's mode: the dot of the write that made its content."""
        self._last: dict[tuple[int, TreePath], Entry] = {}
        self._dropped: dict[TreePath, list[tuple[Entry, int]]] = {}
        """By path: the dropped versions, each with the length of ``indexed`` at that time."""

    def record(self, host: int, entry: Entry) -> None:
        """Note that an entry has come to a host's index. It is a new version unless a merge made it of a known one."""
        self.indexed.setdefault(entry.path, []).append(entry)
        versions = self.written.setdefault(entry.path, {})
        before, self._last[host, entry.path] = self._last.get((host, entry.path)), entry
        if before is not None and all(entry.dot != version.dot for version in versions):
            self._note_chmod(before, entry)
        if not any(_is_merged_from(entry, version) for version in versions):
            versions[entry] = host

    def _note_chmod(self, old: Entry, new: Entry) -> None:
        """A write that repeats a chmod under a new dot is one too, unless it repeats the content's write as well."""
        replica, count = content = self.chmods.get(old.dot, old.dot)
        is_kept = new.kind is Kind.FILE and new.same_content(old) and new.mtime_ns == old.mtime_ns
        is_kept &= new.version.counter(replica) >= count
        if is_kept and not new.found and (new.mode != old.mode or old.dot in self.chmods):
            self.chmods[new.dot] = content

    def drop(self, path: TreePath, remaining: Iterable[Index], author: int | None = None) -> None:
        """Note that a path's versions are dropped if no ``remaining`` index includes them; ``author``: only his."""
        kept = [entry for index in remaining if (entry := index.get(path)) is not None]
        for version, host in self.written.get(path, {}).items():
            if author in (None, host) and not _includes(kept, version):
                self._dropped.setdefault(path, []).append((version, len(self.indexed[path])))

    def surviving(self, path: TreePath) -> dict[Entry, int]:
        """The part of ``written`` for a path that was not dropped for good."""
        indexed = self.indexed[path]
        gone = {version for version, at in self._dropped.get(path, ()) if not _includes(indexed[at:], version)}
        return {version: host for version, host in self.written[path].items() if version not in gone}


def _is_merged_from(entry: Entry, version: Entry) -> bool:
    return entry.dot == version.dot and entry.look() == version.look() and entry.version.covers(version.version)


def _includes(entries: Iterable[Entry], version: Entry) -> bool:
    return any(entry.version.covers(version.version) for entry in entries)
