"""The index of one tree: every entry, with the signature that its file had when it was last scanned."""

from __future__ import annotations

import secrets
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cache
from itertools import batched, compress, count
from pathlib import Path
from typing import NamedTuple

import msgspec
from blake3 import blake3

from l2sync.base.formats import LaterFormat
from l2sync.modtree import (
    FORMAT,
    Entry,
    Kind,
    TreePath,
    compact,
    expand,
    fault,
    looks_new,
    pack_entry,
    tree_path,
    unpack_entry,
)
from l2sync.modtree.codec import DOT_COUNT_AT, RIGHTS_AT
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import NEW_CONTENT, SUPERSEDING, Comparison, Relation
from l2sync.store.owners.owner_map import OwnerMap

from .database import Database
from .index_rows import Change, SignedEntries, chunk_rows, short_hashes
from .journal import Journal, Noted, unpack_all
from .outbox import Batch, Outbox
from .undo_log import ABSENT, After, Record, UndoLog

_ONE_BY_ONE = 4
"""Up to this number, chunks are queried one by one."""
_HASHES_A_STEP = 128
_BAD_OF = 100
"""One entry in this many may be unreadable, and one in any case. More mean that the whole index is damaged."""
_CANDIDATES = 4
"""Number of local places that are tried for one chunk."""
_kind = cache(Kind)
_VISIBLE = NEW_CONTENT | {Relation.DELETE, Relation.RIGHTS}
_COUNTER_COPY = "counter_copy"
"""A key in the table ``meta``. Releases up to 0.2.0 advance the counter without it."""


def was_written_by_earlier_release(index: Index) -> bool:
    """Whether a release up to 0.2.0 has made the index's last write. Raises sqlite3.Error."""
    return index.meta("counter") != index.meta(_COUNTER_COPY)


_OUTBOX_PATHS = 2000
"""The changes of a larger transaction take several rows of the outbox, so that hooks still get their paths."""
_UPDATE_ENTRY = """ ON CONFLICT(id) DO UPDATE
    SET kind=excluded.kind, packed=excluded.packed, signature=excluded.signature"""
"""Unlike a replacement, it leaves the index of paths alone."""
_RENAME_ENTRY = " ON CONFLICT(id) DO UPDATE SET path=excluded.path, packed=excluded.packed"
_DELETE_CHUNKS = ") DELETE FROM chunk WHERE (hash, entry, offset) IN (SELECT * FROM gone)"


class Row(msgspec.Struct, gc=False):
    """The index's row of one path. ``signature`` is empty if the file must be read to compare it."""

    id: int
    kind: Kind
    packed: bytes
    signature: bytes
    owners: OwnerMap
    _entry: Entry | None = None

    @property
    def alive(self) -> bool:
        """Whether the path exists by the index: it is no tombstone."""
        return self.kind is not Kind.TOMBSTONE

    @property
    def digest(self) -> bytes:
        """The digest of the entry, as `ModTree.entry_digest` returns it."""
        return blake3(expand(self.packed)).digest()

    def entry(self) -> Entry:
        """The entry in its local form. It was checked when it was put into the index, and when the index was opened."""
        if self._entry is None:
            self._entry = self.owners.local(unpack_entry(expand(self.packed), sound=True)[0])
        return self._entry


def has_packed_rows(entries: PackedEntries, rows: Mapping[TreePath, Row]) -> bool:
    """Whether the path of any packed entry has a row. In a batch of new files, only some directories have one."""
    return bool(rows) and bytes in map(type, compress(entries.items, map(rows.__contains__, entries.paths)))


def compare_with_rows(entries: PackedEntries, rows: Mapping[TreePath, Row]) -> Comparison:
    """Compare a batch with the rows of its paths."""
    if not has_packed_rows(entries, rows):
        return Comparison.of(entries, [None] * len(entries))
    return Comparison.of(entries, [None if row is None else row.packed for row in map(rows.get, entries.paths)])


class Place(NamedTuple):
    """Where a local file may hold a chunk. It must be checked by its hash, since the file may have changed."""

    path: TreePath
    offset: int


class Index(Database):
    """The entries of one tree, in an SQLite file. One thread at a time uses it. Methods raise sqlite3.Error.

    `put`, `forget` and `mend` are durable when they return. Signatures, the journal and blind paths need not be: after
    a power failure they only cost another scan.
    """

    def __init__(self, path: Path, owners: OwnerMap | None = None) -> None:
        super().__init__(path)
        self.owners = owners or OwnerMap()
        """Translates entries: the file and `packed` have their portable form, all other methods the local one."""
        self._blind: set[TreePath] | None = None
        self.journal = Journal(self, self.owners)
        try:
            if self.meta("replica") is None:
                self.renew(None, 0)
                self.set_meta("marker", secrets.token_hex(16))
            self.outbox = Outbox(self, self.meta("marker") or "")
            self.undo_log = UndoLog(self, self.outbox)
            self._next_id = 1 + int(self._db.execute("SELECT coalesce(max(id), 0) FROM entry").fetchone()[0])
        except BaseException:
            self._db.close()
            raise

    def reconnect(self) -> None:
        """Open the file again: a connection keeps some errors (locks, mapped memory) after their cause is gone."""
        super().reconnect()
        self._blind = None
        self.outbox.read_again()

    @property
    def together(self) -> int | None:
        """When the tree was last in sync, in seconds since 1970."""
        known = self.meta("together")
        return int(known) if known else None

    @property
    def replica(self) -> int:
        """The replica number: this index's own writes are counted under it."""
        return int(self.meta("replica") or 0)

    @property
    def counter(self) -> int:
        """The number of this replica's last write."""
        return int(self.meta("counter") or 0)

    def renew(self, replica: int | None, counter: int) -> int:
        """Count writes under this replica from now on (None: a new random one). Returns the replica."""
        chosen = replica or secrets.randbits(63) + 1
        with self.transaction():
            self.set_meta("replica", str(chosen))
            self._set_counter(counter)
        return chosen

    def _set_counter(self, counter: int) -> None:
        """Store the counter and its copy in one statement, since each one releases the interpreter lock."""
        value = str(counter)
        self.execute("INSERT OR REPLACE INTO meta VALUES('counter', ?), (?, ?)", (value, _COUNTER_COPY, value))
        if self._meta is not None:
            self._meta["counter"] = self._meta[_COUNTER_COPY] = value

    # --- reading ----------------------------------------------------------------------------------

    def packed(self) -> Iterator[bytes]:
        """Every entry in packed form, tombstones included, in no order: sorting by path would look up each row.

        Raises ValueError at an entry with an invalid path: see `mend`.
        """
        for path, packed in self._db.execute("SELECT path, packed FROM entry"):
            tree_path(path)
            yield expand(packed)

    def populated(self) -> bool:
        """Whether the index has any existing path except the root."""
        return self._db.execute("SELECT 1 FROM entry WHERE kind<>0 AND path<>x'' LIMIT 1").fetchone() is not None

    def row(self, path: TreePath) -> Row | None:
        """The row of one path; None if there is none."""
        found = self._db.execute("SELECT id, kind, packed, signature FROM entry WHERE path=?", (path,)).fetchone()
        return None if found is None else Row(found[0], _kind(found[1]), found[2], found[3], self.owners)

    def entry(self, path: TreePath) -> Entry | None:
        """The entry of one path; None if there is none."""
        return None if (row := self.row(path)) is None else row.entry()

    def rows(self, paths: Iterable[TreePath]) -> dict[TreePath, Row]:
        """The rows of many paths. Paths without a row are left out."""
        query = "SELECT path, id, kind, packed, signature FROM wanted CROSS JOIN entry ON path=key"
        return self._by_path(self.lookup(query, sorted(paths)))

    @property
    def most_rows(self) -> int:
        """All row numbers are lower than this."""
        return self._next_id

    def signatures(self, paths: Iterable[TreePath]) -> list[tuple[TreePath, int, bytes]]:
        """Path, row number and signature of those of the paths that exist by the index."""
        query = "SELECT path, id, signature FROM wanted CROSS JOIN entry ON path=key WHERE kind<>0"
        return self.lookup(query, sorted(set(paths)))

    def numbers(self) -> Iterator[tuple[TreePath, int]]:
        """Path and row number of every existing path, in no order."""
        yield from self._db.execute("SELECT path, id FROM entry WHERE kind<>0")

    def seen(self) -> Iterator[tuple[TreePath, bytes]]:
        """Path and signature of every existing path that has a signature, in no order."""
        query = "SELECT path, signature FROM entry WHERE kind<>0 AND length(signature)>0"
        return ((TreePath(path), sig) for path, sig in self._db.execute(query))

    def ending_in(self, endings: Collection[bytes]) -> list[TreePath]:
        """Every existing path that ends in one of these, each of at least four bytes. It reads all paths."""
        query = f"SELECT path FROM entry WHERE substr(path, -4) IN ({', '.join('?' * len(endings))}) AND kind<>0"
        found = self._db.execute(query, tuple(ending[-4:] for ending in endings))
        return [TreePath(path) for (path,) in found if path.endswith(tuple(endings))]

    def any_below(self, directory: TreePath) -> bool:
        """Whether the index has anything below a directory, tombstones included."""
        query = "SELECT 1 FROM entry WHERE path>? AND path<? LIMIT 1"
        return self._db.execute(query, _span(directory)).fetchone() is not None

    def alive(self, under: TreePath) -> list[TreePath]:
        """Every existing path below a directory."""
        found = self._db.execute("SELECT path FROM entry WHERE kind<>0 AND path>? AND path<?", _span(under))
        return [TreePath(path) for (path,) in found]

    def subtree(self, directory: TreePath) -> dict[TreePath, Row]:
        """The rows at and below a directory that is not the root, tombstones included, by path."""
        query = "SELECT path, id, kind, packed, signature FROM entry WHERE path>? AND path<? ORDER BY path"
        return self.rows([directory]) | self._by_path(self._db.execute(query, _span(directory)))

    def with_alive_below(self, paths: Iterable[TreePath]) -> set[TreePath]:
        """Those of the paths below which any path exists. None of them may be the root."""
        below = "path>CAST(key||'/' AS BLOB) AND path<CAST(key||'0' AS BLOB)"
        query = f"SELECT key FROM wanted WHERE EXISTS(SELECT 1 FROM entry WHERE {below} AND kind<>0)"
        return {path for (path,) in self.lookup(query, paths)}

    def alive_with(self, part: bytes) -> list[TreePath]:
        """Every existing path that contains these bytes."""
        found = self._db.execute("SELECT path FROM entry WHERE instr(path, ?) AND kind<>0", (part,))
        return [TreePath(path) for (path,) in found]

    def links(self) -> list[Entry]:
        """All symbolic links, in their portable form. It reads all rows."""
        found = self._db.execute("SELECT packed FROM entry WHERE kind=?", (int(Kind.LINK),))
        return [unpack_entry(expand(packed), sound=True)[0] for (packed,) in found]

    def private(self) -> Iterator[Entry]:
        """At least all files without rights for group and others that have several dots. It reads all rows."""
        is_private = f"substr(packed, {RIGHTS_AT.start + 2}, 1) IN (x'00', x'40', x'80', x'c0')"
        has_several = f"substr(packed, {DOT_COUNT_AT + 1}, 1) > x'01'"
        is_compressed = f"substr(packed, 1, 1) <> x'{FORMAT:02x}'"
        condition = f"kind NOT IN (0, 2) AND ({is_private} AND {has_several} OR {is_compressed})"
        query = f"SELECT packed FROM entry WHERE {condition}"
        return (unpack_entry(expand(packed))[0] for (packed,) in self._db.execute(query))

    def children(self, directory: TreePath) -> dict[TreePath, bytes]:
        """Signatures of the existing children of a directory. Deeper paths are skipped, not read."""
        start, high = _span(directory)
        found: dict[TreePath, bytes] = {}
        skip = len(directory) + 1 if directory else 0
        query = "SELECT path, kind, signature FROM entry WHERE path>=? AND path<? ORDER BY path"
        while start:
            rows, start = self._db.execute(query, (start, high)), b""
            for path, kind, sig in rows:
                deep = path.find(b"/", skip)
                if deep >= 0:
                    start = path[:deep] + b"0"  # the byte after "/": past all that is below this child
                    rows.close()
                    break
                if kind:
                    found[TreePath(path)] = sig
        return found

    def find_chunks(self, hashes: Iterable[bytes]) -> dict[bytes, list[Place]]:
        """Local places of these chunks. They are found by 64 bits of the hash, so others may be among them."""
        hashes = list(hashes)
        wanted = dict(zip(short_hashes(hashes), hashes, strict=True))
        if not wanted or self._db.execute("SELECT 1 FROM chunk LIMIT 1").fetchone() is None:
            return {}
        found: dict[bytes, list[Place]] = {}
        new = tuple.__new__
        for short, path, offset in self._chunks(list(wanted)):
            places = found.setdefault(wanted[short], [])
            if len(places) < _CANDIDATES:
                places.append(new(Place, (path, offset)))
        return found

    def _chunks(self, wanted: list[int]) -> Iterator[tuple[int, bytes, int]]:
        """Short hash, path and offset of chunks with these hashes: of each at least `_CANDIDATES`, or all."""
        query = "SELECT hash, path, offset FROM chunk CROSS JOIN entry ON entry.id=entry WHERE hash IN ({}) LIMIT ?"
        step = 1 if len(wanted) <= _ONE_BY_ONE else _HASHES_A_STEP
        together, alone = query.format(", ".join("?" * step)), query.format("?")
        for at in range(0, len(wanted), step):
            some = wanted[at : at + step]
            padding = [None] * (step - len(some))  # so that there is one prepared statement
            found = self._db.execute(together, [*some, *padding, step * _CANDIDATES + 1]).fetchall()
            if len(found) <= step * _CANDIDATES:
                yield from found
            else:  # any number of files may have the same content
                for one in some:
                    yield from self._db.execute(alone, (one, _CANDIDATES))

    def files_after(self, path: TreePath, limit: int) -> list[tuple[TreePath, bytes, bytes]]:
        """Path, signature and stored entry of the next regular files, in the order of their paths."""
        query = "SELECT path, signature, packed FROM entry WHERE path>? AND +kind=? ORDER BY path LIMIT ?"
        return self._db.execute(query, (path, int(Kind.FILE), limit)).fetchall()

    def sharing(self, inode: int) -> dict[TreePath, Row]:
        """The rows of the paths that were names of this inode when they were last scanned, on any file system."""
        where = "substr(signature, 1, 8)=? AND kind NOT IN (0, 2)"  # as the index of that name is declared
        query = f"SELECT path, id, kind, packed, signature FROM entry WHERE {where}"
        return self._by_path(self._db.execute(query, (inode.to_bytes(8, "big"),)))

    def labelled(self, label: bytes) -> dict[TreePath, Row]:
        """The rows of the existing paths with this hard-link label."""
        query = "SELECT path, id, kind, packed, signature FROM link JOIN entry ON entry.id=entry WHERE label=?"
        return self._by_path(self._db.execute(query, (label,)))

    def link_groups(self) -> Iterable[list[TreePath]]:
        """The existing paths of each hard-link label."""
        groups: dict[bytes, list[TreePath]] = {}
        for label, path in self._db.execute("SELECT label, path FROM link JOIN entry ON entry.id=entry"):
            groups.setdefault(label, []).append(TreePath(path))
        return groups.values()

    def _by_path(self, rows: Iterable[tuple[TreePath, int, int, bytes, bytes]]) -> dict[TreePath, Row]:
        owners = self.owners
        return {path: Row(number, _kind(kind), packed, sig, owners) for path, number, kind, packed, sig in rows}

    # --- writing ----------------------------------------------------------------------------------

    def put(
        self,
        records: SignedEntries | list[tuple[Entry, bytes]],
        counter: int | None = None,
        batch: str | None = None,
        known: Mapping[TreePath, Row] | None = None,
        noted: Mapping[TreePath, Noted | bytes] | None = None,
        silent: bool = False,
    ) -> None:
        """Write entries with their signatures, and the counter, durably, in one transaction. It also closes the journal
        ``batch``.

        ``known``: the current rows of these paths, if the caller has read them. ``noted``: what the batch's journal has
        of them. An entry that could not be unpacked again is left out, so that it harms nothing else. ``silent``: these
        entries are no change, so the outbox doesn't get them.
        """
        signed = records if isinstance(records, SignedEntries) else SignedEntries.of(records)
        old = known if known is not None else self.rows(signed.entries.paths)
        compared = compare_with_rows(signed.entries, old).unpacking_all_but(Relation.NEW, *SUPERSEDING)
        signed = signed._replace(entries=compared.entries)
        change, changed, undo = Change(), list[TreePath](), Record()
        is_filling, first_new = (silent or counter is None) and self.undo_log.is_filling, self._next_id
        for entry, sig in signed.exceptions():
            row, journaled = old.get(entry.path), noted.get(entry.path) if noted else None
            if isinstance(journaled, Noted) and journaled.entry is entry:
                packed = journaled.packed  # the journal has checked it
            elif fault(portable := self.owners.portable(entry)) is None:
                packed = pack_entry(portable)
            else:
                continue
            if row is None:
                number, before = self._next_id, None
                self._next_id += 1
            else:
                number, before = row.id, row.entry()
            change.add(number, entry, before)
            if not silent and looks_new(before, entry):
                changed.append(entry.path)
                after = After.MOVED_AWAY if entry.moved else After(entry.deleted)
                undo.add(entry, packed, ABSENT if row is None else row.packed, after)
            elif not silent and row is not None and entry.kind is Kind.DIR:
                undo.add(entry, packed, row.packed, After.SAME_DIRECTORY)
            change.rows.append((number, entry.path, int(entry.kind), compact(packed), sig))
        if signed.entries.has_packed:
            files, unused = compared.packed(), count(self._next_id)
            rows = list(map(old.get, files.entries.paths))
            numbers = [next(unused) if row is None else row.id for row in rows]
            former = [b"" if row is None else row.signature for row in rows]
            self._next_id = next(unused)
            change.add_packed(numbers, files, list(compress(signed.signatures, compared.relations)), former)
            if not silent:
                changed += (visible := files.select(files.having(_VISIBLE))).entries.paths
                undo.add_packed(visible)
        undo.size = sum(signed.entries.sizes)
        with self.transaction():
            # In the order of their keys, since a large transaction has more pages than the cache.
            self.insert("WITH gone(hash, entry, offset) AS (", sorted(change.gone), _DELETE_CHUNKS)
            self.insert("INSERT INTO entry", change.renamed, _RENAME_ENTRY)
            self.insert("INSERT OR REPLACE INTO entry", change.rows, _UPDATE_ENTRY)
            self.insert("INSERT OR IGNORE INTO chunk", sorted(change.made))
            if change.parted:
                self._db.executemany("DELETE FROM link WHERE label=? AND entry=?", change.parted)
            self.insert("INSERT OR IGNORE INTO link", change.linked)
            if counter is not None and counter > self.counter:
                self._set_counter(counter)
            if batch is not None:
                self._db.execute("DELETE FROM journal WHERE batch=?", (batch,))
            outbox_batches = self._log(
                changed, None if is_filling and self._next_id > first_new else undo, counter is None
            )
        self._logged(outbox_batches)
        if self.blind:
            others = (entry.path for entry in signed.entries.exceptions if entry.kind is not Kind.FILE)
            self.set_blind(self.blind.difference(signed.signed_paths(), signed.entries.deleted_paths(), others))

    def _log(self, changed: list[TreePath], undo: Record | None, by_commit: bool = False) -> list[Batch]:
        """Write outbox and undo log within a transaction. ``undo``: None if the tree's past is unknown up to now."""
        self.undo_log.check()
        outbox_batches = [self.outbox.write(some) for some in batched(changed, _OUTBOX_PATHS, strict=False)]
        number = outbox_batches[-1].number if outbox_batches else self.outbox.last
        if undo is None:
            self.undo_log.restart(number)
        elif undo.paths:
            self.undo_log.write(undo, number, by_commit)
        return outbox_batches

    def _logged(self, outbox_batches: list[Batch]) -> None:
        self.undo_log.committed()
        for batch in outbox_batches:
            self.outbox.committed(batch)

    def changed(self, digests: Mapping[TreePath, bytes]) -> set[TreePath]:
        """The paths whose entries have other digests than these. That of a path without an entry is all zeros."""
        rows = self.rows(digests)
        return {path for path, told in digests.items() if told != (rows[path].digest if path in rows else bytes(32))}

    def forget(
        self, paths: Iterable[TreePath], digests: Mapping[TreePath, bytes] | None = None, silent: bool = False
    ) -> None:
        """Delete the rows of these paths, durably; if ``digests`` are given, only those whose entries have them.

        ``silent``: this is no change of the tree, so neither the outbox nor the undo log hears of it.
        """
        rows = self.rows(paths)
        if digests is not None:
            rows = {path: row for path, row in rows.items() if row.digest == digests[path]}
        changed = [path for path, row in rows.items() if row.alive and not silent]
        links = [(label, row.id) for row in rows.values() if (label := row.entry().link_group)]
        gone = [item for row in rows.values() for item in chunk_rows(row.id, row.entry())]
        with self.transaction():
            self._db.executemany("DELETE FROM chunk WHERE hash=? AND entry=? AND offset=?", gone)
            self._db.executemany("DELETE FROM link WHERE label=? AND entry=?", links)
            self._db.executemany("DELETE FROM entry WHERE path=?", [(path,) for path in rows])
            if changed:
                self.undo_log.set_filling(True)
            outbox_batches = self._log(changed, None if changed else Record())
        self._logged(outbox_batches)

    def mend(self) -> int:
        """Delete the rows that can't be read, durably. Returns their number. Their paths are then scanned again.

        If there are more than a few, the whole index is damaged, and nothing is deleted: without tombstones, files that
        were deleted elsewhere would come back. Raises LaterFormat if they are a later release's entries.
        """
        total = self._db.execute("SELECT count(*) FROM entry").fetchone()[0]
        entries = self._db.execute("SELECT id, path, packed FROM entry")
        bad = [(number,) for number, path, packed in entries if not _reads(packed, path)]
        if len(bad) > max(1, total // _BAD_OF) or len(bad) == total:
            self._check_entry_format(len(bad))
            bad = []
        noted = [
            (table, number)
            for table in ("journal", "leftover")
            for number, packed in self._db.execute(f"SELECT rowid, packed FROM {table}")
            if not _reads(packed)
        ]
        with self.transaction():
            for table, column in (("chunk", "entry"), ("link", "entry"), ("entry", "id")):
                self._db.executemany(f"DELETE FROM {table} WHERE {column}=?", bad)
            for table, number in noted:
                self._db.execute(f"DELETE FROM {table} WHERE rowid=?", (number,))
            if bad:
                self.undo_log.set_filling(True)
                self._log([], None)
        return len(bad) + len(noted)

    def _check_entry_format(self, unreadable: int) -> None:
        """Raise LaterFormat if most unreadable entries have the next format: damage isn't so regular."""
        query = "SELECT count(*) FROM entry WHERE substr(packed, 1, 1)=?"
        later = self._db.execute(query, (bytes([FORMAT + 1]),)).fetchone()[0]
        if later and 2 * later > unreadable:
            raise LaterFormat("an entry of the index", FORMAT + 1, FORMAT)

    def set_signatures(self, signatures: Iterable[tuple[TreePath, bytes]]) -> None:
        """Store new signatures of files whose entries are still right. Need not be durable."""
        self.lazily("UPDATE entry SET signature=? WHERE path=?", [(sig, path) for path, sig in signatures])

    @property
    def blind(self) -> set[TreePath]:
        """Existing paths that the last scan of the whole tree could not read, each with all below it (decision 73)."""
        if self._blind is None:
            self._blind = {TreePath(path) for (path,) in self._db.execute("SELECT path FROM blind")}
        return self._blind

    def set_blind(self, paths: set[TreePath]) -> None:
        """Replace the blind paths."""
        before, self._blind = self.blind, None
        self.lazily("DELETE FROM blind WHERE path=?", [(path,) for path in before - paths])
        self.lazily("INSERT INTO blind VALUES(?)", [(path,) for path in paths - before])


def _span(directory: TreePath) -> tuple[bytes, bytes]:
    """The bounds between which all paths below a directory are sorted."""
    return (directory + b"/", directory + b"0") if directory else (b"\0", b"\xff" * 256)


def _reads(packed: bytes, path: bytes | None = None) -> bool:
    """Whether a row can be unpacked, and holds the entry of ``path``, if one is given."""
    try:
        found = [entry.path for entry in unpack_all(packed)]
    except Exception:  # damaged bytes may raise anything
        return False
    return path is None or found == [path]
