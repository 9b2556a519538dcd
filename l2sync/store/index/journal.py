"""The journal: the entries of batches that are being staged or committed. After a crash, recovery goes by it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

import msgspec

from l2sync.modtree import Entry, TreePath, compact, expand, fault, pack_entry, unpack_entry
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.store.owners.owner_map import OwnerMap

from .database import Database


class Noted(msgspec.Struct, frozen=True, gc=False):
    """An entry of a batch with its packed form, which the journal and the index share."""

    entry: Entry
    packed: bytes


class Journal:
    """The journal of one index. It need not be durable: after a power failure, the tree is scanned again.

    Some batches end before their content is used. Their staged files are kept for a while, and so are their entries.
    """

    def __init__(self, database: Database, owners: OwnerMap) -> None:
        self._owners = owners
        self._database = database

    def write(self, batch: str, entries: Iterable[Entry]) -> dict[TreePath, Noted | bytes]:
        """Write the entries that a batch will bring to the journal.

        The journal survives the end of the process. A power failure may lose it: then the next scan makes new versions
        of what the batch had put in place. Returns what it has of each path: packed entries as they are.
        """
        listed = PackedEntries.of(entries)
        forms = zip(listed.exceptions, self._owners.all_portable(listed.exceptions), strict=True)
        files = listed.packed()
        noted: dict[TreePath, Noted | bytes] = {
            entry.path: Noted(entry, pack_entry(portable)) for entry, portable in forms if fault(portable) is None
        }
        noted.update(zip(files.paths, files.as_bytes(), strict=True))
        packed = b"".join([one if isinstance(one, bytes) else one.packed for one in noted.values()])
        self._database.lazily("INSERT INTO journal VALUES(?, ?)", [(batch, compact(packed))] if packed else [])
        return noted

    def entries(self, batches: Collection[str] | None = None) -> list[Entry]:
        """The journaled entries of unfinished batches (None: of all)."""
        rows = self._database.execute("SELECT batch, packed FROM journal")
        chosen = [packed for batch, packed in rows if batches is None or batch in batches]
        return [self._owners.local(entry) for packed in chosen for entry in unpack_all(packed)]

    def close(self, batch: str | None) -> None:
        """Delete the journal of a batch (None: all)."""
        self._database.lazily("DELETE FROM journal WHERE batch=coalesce(?, batch)", [(batch,)])

    def keep(self, batch: str | None = None) -> None:
        """Note the entries of a batch (None: all) whose staged files are kept after its end."""
        query = "INSERT INTO leftover SELECT batch, packed FROM journal WHERE batch=coalesce(?, batch)"
        self._database.lazily(query, [(batch,)])

    def kept(self) -> dict[str, list[Entry]]:
        """The entries of the batches whose staged files are kept, by batch."""
        found: dict[str, list[Entry]] = {}
        for batch, packed in self._database.execute("SELECT batch, packed FROM leftover"):
            found.setdefault(batch, []).extend(map(self._owners.local, unpack_all(packed)))
        return found

    def drop(self, batch: str) -> None:
        """Forget a batch whose staged files were removed."""
        self._database.lazily("DELETE FROM leftover WHERE batch=?", [(batch,)])


def unpack_all(packed: bytes) -> Iterator[Entry]:
    """Unpack the entries of a journal row, which holds many."""
    at, packed = 0, expand(packed)
    while at < len(packed):
        entry, at = unpack_entry(packed, at)
        yield entry
