"""A simulated disk: it holds a tree in memory, and answers a node's disk requests as a real store does."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from itertools import count

from blake3 import blake3
from msgspec.structs import astuple

from l2sync.base.commit_outcome import Outcome
from l2sync.base.in_use import IN_USE
from l2sync.base.time_units import SECOND
from l2sync.modtree import (
    ROOT,
    Chunk,
    Entry,
    Kind,
    ModTree,
    Observation,
    Target,
    TreePath,
    ancestors,
    covers,
    pack_chunks,
    parent,
    refusal,
    tree_path,
)
from l2sync.modtree.exclude_rules import NOTHING, ExcludeRules
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.redirects import has_followed, is_vacated
from l2sync.modtree.rights_version import ChangedInPlace, rights
from l2sync.node.api import (
    AwaitScans,
    CheckWriters,
    ChunkRead,
    ChunksRead,
    Commit,
    Committed,
    Direction,
    Discard,
    DiskEvent,
    DiskLook,
    Explain,
    Explained,
    Forget,
    GaveBack,
    GiveBack,
    JoinMark,
    KeptBack,
    Observed,
    Persist,
    Prepare,
    Prepared,
    ReadChunks,
    RecordInSync,
    ReloadIndex,
    RememberJoin,
    RememberKept,
    ReplaceReplicaId,
    Rescan,
    ScansDone,
    SetAside,
    Store,
    Stored,
    TakenUp,
    TreeSetup,
    WritersChecked,
)
from l2sync.node.api.effects import MergeStaged, RecordLastFinal, StorePositions
from l2sync.node.api.events import PositionsStored
from l2sync.node.api.settings import JoinRecord

CHUNK = 1 << 16


@dataclass(frozen=True)
class Node:
    """What is at a path. Only files have ``data``."""

    kind: Kind
    data: bytes = b""
    mode: int = 0o644
    mtime_ns: int = 0
    target: bytes = b""
    xattrs: tuple[tuple[bytes, bytes], ...] = ()
    uid: int = 0
    gid: int = 0
    inode: int = field(default_factory=count(1).__next__, compare=False, repr=False)
    """A copy by ``replace`` keeps it, as a change in place does."""


@dataclass
class SimDisk:
    """One node's tree: its files, its index and its staging area."""

    name: str
    replica: int
    files: dict[TreePath, Node] = field(default_factory=lambda: {ROOT: Node(Kind.DIR, mode=0o755)})
    index: dict[TreePath, Entry] = field(default_factory=dict)
    indexed_inodes: dict[TreePath, int] = field(default_factory=dict)
    scanned_inodes: dict[TreePath, int] = field(default_factory=dict)
    """Those of reported changes, until the index has them."""
    counter: int = 0
    staged: dict[tuple[int, int], tuple[list[Chunk], dict[bytes, bytes]]] = field(default_factory=dict)
    paused: str | None = None
    cannot_apply: dict[TreePath, str] = field(default_factory=dict)
    """Paths that can't be changed, with the reason."""
    open_for_writing: set[TreePath] = field(default_factory=set)
    """Files that are neither replaced nor removed."""
    cannot_read: dict[TreePath, str] = field(default_factory=dict)
    """Files that can't be read, with the reason."""
    ignored: dict[TreePath, str] = field(default_factory=dict)
    """The ignore pattern that `Explain` reports for a path. Scans don't ignore the path."""
    together: int | None = None
    kept_back: KeptBack | None = None
    positions: dict[int, int] = field(default_factory=dict)
    lost: bool = False
    join: JoinMark | None = None
    join_record: JoinRecord | None = None
    last_final: tuple[int, int] | None = None
    tombstone_days: int = 90
    aside: dict[TreePath, Node] = field(default_factory=dict)
    privileged: bool = True
    """Whether other hosts may bring set-id bits and files of root."""
    direction: Direction = "both"
    brake: int = 50
    grace: int = 60 * SECOND
    spares: Callable[[TreePath, bool], bool] | None = None
    reusable: deque[dict[bytes, bytes]] = field(default_factory=lambda: deque(maxlen=8))
    kept: dict[TreePath, Node] = field(default_factory=dict)
    """Files that other nodes have deleted here, which `GiveBack` restores."""
    exclude: ExcludeRules = NOTHING
    mute: bool = False
    """Whether `Explain` is never answered."""

    # --- changes by a user ------------------------------------------------------------------------

    def write(self, path: bytes, data: bytes, mtime: int) -> TreePath:
        """Write a file, and create the directories above it."""
        place = tree_path(path)
        for above in list(ancestors(place)):
            if self.files.get(above) is None or self.files[above].kind is not Kind.DIR:
                self.files[above] = Node(Kind.DIR, mode=0o755, mtime_ns=mtime)
        if place in self.files and self.files[place].kind is Kind.DIR:
            self.delete(path)
        self.files[place] = Node(Kind.FILE, data, mtime_ns=mtime)
        return place

    def mkdir(self, path: bytes, mtime: int) -> TreePath:
        """Create a directory."""
        place = tree_path(path)
        self.files.setdefault(place, Node(Kind.DIR, mode=0o755, mtime_ns=mtime))
        return place

    def symlink(self, path: bytes, target: bytes, mtime: int) -> TreePath:
        """Create or replace a symbolic link."""
        place = self.write(path, b"", mtime)
        self.files[place] = Node(Kind.LINK, mode=0o777, mtime_ns=mtime, target=target)
        return place

    def chmod(self, path: bytes, mode: int) -> TreePath:
        """Change the mode of a path."""
        place = tree_path(path)
        self.files[place] = replace(self.files[place], mode=mode)
        return place

    def chown(self, path: bytes, uid: int) -> TreePath:
        """Change the owner of a path."""
        place = tree_path(path)
        self.files[place] = replace(self.files[place], uid=uid)
        return place

    def delete(self, path: bytes) -> TreePath:
        """Remove a path and everything below it."""
        place = tree_path(path)
        for known in [p for p in self.files if covers(place, p)]:
            del self.files[known]
        return place

    def rename(self, source: bytes, target: bytes) -> list[TreePath]:
        """Move a path and everything below it, and create the directories above the target."""
        old, new = tree_path(source), tree_path(target)
        for above in ancestors(new):
            self.files.setdefault(above, Node(Kind.DIR, mode=0o755))
        moved = {p: n for p, n in self.files.items() if covers(old, p)}
        for path in moved:
            del self.files[path]
        for path, node in moved.items():
            self.files[TreePath(new + path[len(old) :])] = node
        return [old, new]

    def tree(self) -> dict[bytes, tuple[object, ...]]:
        """Return the whole tree in a form that can be compared with other disks."""
        return {
            bytes(p): (n.kind, n.data, n.mode, n.mtime_ns, n.target, n.xattrs, n.uid, n.gid)
            for p, n in self.files.items()
        }

    # --- requests of the node ---------------------------------------------------------------------

    def setup(self) -> TreeSetup:
        """The tree's state, from which a node starts."""
        self.index = {path: entry for path, entry in self.index.items() if not self.exclude(path)}
        return TreeSetup(
            self.name,
            "/" + self.name,
            self.replica,
            self.counter,
            ModTree(self.index.values()),
            max_delete_percent=self.brake,
            brake_grace=self.grace,
            spares=self.spares,
            tombstone_days=self.tombstone_days,
            last_in_sync_s=self.together,
            lost=self.lost,
            direction=self.direction,
            kept=self.kept_back,
            positions=self.positions,
            join=self.join,
            join_record=self.join_record,
            last_final=self.last_final,
            exclude=self.exclude,
        )

    def lose_state(self, replica: int) -> None:
        """Drop the index. The marker still shows that there was one. ``replica``: the new replica id."""
        self.index, self.counter, self.replica, self.together, self.lost = {}, 0, replica, None, True
        self.positions = {}

    def scan(self, paths: tuple[TreePath, ...] | None) -> Observed:
        """Return what differs from the index at and below these paths, or in the whole tree (None)."""
        looked = sorted(set(self.files) | set(self.index))
        if paths is not None:
            looked = [p for p in looked if any(covers(path, p) for path in paths)]
        found = []
        for path in looked:
            if path in self.cannot_read or self.exclude(path):
                continue
            seen = self._observe(path)
            old = self.index.get(path)
            inode = 0 if seen.deleted else self.files[path].inode
            if seen.look() == look_of(old):
                self.indexed_inodes[path] = inode
                continue
            is_in_place = (
                old is not None and not (old.deleted or seen.deleted) and self.indexed_inodes.get(path) == inode
            )
            found.append(ChangedInPlace(*astuple(seen)) if is_in_place and rights(old) != rights(seen) else seen)
            self.scanned_inodes[path] = inode
        event = Observed(self.name, tuple(found), paths is None, dict(self.cannot_read), looked=paths)
        return replace(event, new_names=self._new_names(found)) if self.exclude else event

    def _new_names(self, found: list[Observation]) -> dict[TreePath, TreePath]:
        places = {node.inode: path for path, node in self.files.items() if node.kind is Kind.DIR}
        inodes = {seen.path: self.indexed_inodes.get(seen.path) for seen in found if seen.kind is not Kind.DIR}
        return {old: places[inode] for old, inode in inodes.items() if inode in places}

    def _observe(self, path: TreePath) -> Observation:
        node = self.files.get(path)
        if node is None:
            return Observation(path=path, kind=Kind.TOMBSTONE)
        chunks = pack_chunks(chunks_of(node.data)) if node.kind is Kind.FILE else b""
        return Observation(
            path=path,
            kind=node.kind,
            mode=node.mode,
            uid=node.uid,
            gid=node.gid,
            mtime_ns=node.mtime_ns,
            size=len(node.data),
            target=node.target,
            xattrs=node.xattrs,
            chunks=chunks,
        )

    def handle(self, request: object) -> DiskEvent | tuple[DiskEvent, ...] | None:
        """Carry out one request of the node; returns the events that answer it, if there are any."""
        match request:
            case Persist(_, entries, counter):
                self.index.update((e.path, e) for e in entries)
                for path in self.scanned_inodes.keys() & {entry.path for entry in entries}:
                    self.indexed_inodes[path] = self.scanned_inodes.pop(path)
                self.counter = max(self.counter, counter)
            case RecordLastFinal(_, dot):
                self.last_final = dot
            case ReplaceReplicaId(_, replica, counter):
                self.replica, self.counter = replica, counter
            case Rescan(_, paths, number):
                return replace(self.scan(paths), number=number)
            case ReloadIndex():
                self.staged.clear()
                known = ModTree(self.index.values())
                return TakenUp(
                    self.name,
                    known,
                    self.replica,
                    self.counter,
                    self.together,
                    self.lost,
                    kept=self.kept_back,
                    positions=self.positions,
                )
            case StorePositions(_, epoch, positions):
                self.positions = dict(positions)
                return PositionsStored(self.name, epoch, positions)
            case RememberJoin(_, mark, _, record):
                self.join, self.join_record = mark, record
            case RememberKept(_, kept):
                self.kept_back = kept
            case RecordInSync(_, wall):
                self.together, self.lost = wall or self.together, False
            case Forget(_, digests):
                known = ModTree(self.index.values())
                for path in [path for path, digest in digests.items() if known.entry_digest(path) == digest]:
                    self.index.pop(path, None)
            case SetAside(_, digests, look, buried):
                known = ModTree(self.index.values())
                changed = {path for path, digest in digests.items() if known.entry_digest(path) != digest}
                going = digests.keys() - changed.union(*map(ancestors, changed))
                for path in [p for p in self.files if any(covers(gone, p) for gone in going)]:
                    self.aside[path] = self.files.pop(path)
                for path in digests.keys() - changed - set(buried):
                    self.index.pop(path, None)
                return self.scan(None) if look else None
            case GiveBack(_, token, paths):
                return self._give_back(paths), GaveBack(self.name, token, tuple(set(paths) - self.files.keys()))
            case AwaitScans(_, asked_at):
                return ScansDone(self.name, asked_at)
            case CheckWriters(_, paths):
                return WritersChecked(self.name, tuple(path for path in paths if path not in self.open_for_writing))
            case Explain() if self.mute:
                return None
            case Explain(_, token, path):
                return Explained(self.name, token, self.ignored.get(path), self._look(path))
            case Prepare(_, key, entries, chunks):
                return self._prepare(key, entries, list(chunks))
            case Store(_, key, chunks):
                if key in self.staged:
                    table, have = self.staged[key]
                    for index, data in chunks:
                        assert blake3(data).digest() == table[index].hash
                        have[table[index].hash] = bytes(data)
                return Stored(self.name, key, sum(len(d) for _, d in chunks))
            case MergeStaged(_, key, later) if key in self.staged:
                for other in later:
                    self.staged[key][1].update(self.staged.pop(other, ([], {}))[1])
            case Commit(_, key, targets, last):
                return self._commit(key, targets, last)
            case Discard(_, key):
                self._end(key, ())
            case ReadChunks(_, key, reads):
                return ChunksRead(self.name, key, tuple((r.index, self._read(r)) for r in reads))
        return None

    def _give_back(self, paths: tuple[TreePath, ...]) -> Observed:
        for path in sorted(paths):
            above = self.files.get(parent(path))
            if path in self.kept and path not in self.files and above is not None and above.kind is Kind.DIR:
                self.files[path] = self.kept[path]
        return self.scan(paths)

    def _look(self, path: TreePath) -> DiskLook | None:
        node = self.files.get(path)
        if node is None:
            return None
        return DiskLook(node.kind, node.mode, 0, 0, len(node.data), node.mtime_ns)

    def _read(self, read: ChunkRead) -> bytes | None:
        if read.path in self.cannot_read:
            return None
        node = self.files.get(read.path)
        data = node.data[read.offset : read.offset + read.length] if node is not None else b""
        return data if blake3(data).digest() == read.digest else None

    def _prepare(self, key: tuple[int, int], entries: tuple[Entry, ...], chunks: list[Chunk]) -> Prepared:
        local = {
            chunk.hash: piece
            for node in self.files.values()
            if node.kind is Kind.FILE
            for chunk, piece in zip(chunks_of(node.data), pieces_of(node.data), strict=True)
        }
        for _, staged in self.staged.values():
            local.update(staged)
        for staged in self.reusable:
            local.update(staged)
        needed = {chunk.hash for entry in entries for chunk in entry.chunk_list()}
        have = {h: local[h] for h in needed if h in local}
        self.staged[key] = (chunks, have)
        missing = tuple(i for i, c in enumerate(chunks) if c.hash in needed and c.hash not in have)
        return Prepared(self.name, key, missing, {})

    def _commit(self, key: tuple[int, int], targets: tuple[Target, ...], last: bool) -> Committed:
        have = dict(self.staged.get(key, ([], {}))[1])
        for node in list(self.files.values()):
            if node.kind is Kind.FILE:
                have.update((c.hash, p) for c, p in zip(chunks_of(node.data), pieces_of(node.data), strict=True))
        applied, changed, failed, outcomes = [], [], {}, {}
        order = sorted(targets, key=lambda t: (t.entry.deleted, -len(t.entry.path) if t.entry.deleted else 0))
        failing = [target for target in order if target.entry.path in self.cannot_apply]
        for target in order:
            entry = target.entry
            if entry.path in self.cannot_apply:
                failed[entry.path] = self.cannot_apply[entry.path]
                continue
            if any(_depends_on(target, other) for other in failing):
                changed.append(entry.path)
                outcomes[entry.path] = Outcome.SKIPPED
                continue
            known = self.index.get(entry.path)
            if not self.privileged and (why := refusal(entry, known)) is not None:
                failed[entry.path] = why
                continue
            if known is not None and not known.deleted and known.same_state(entry):
                self.index[entry.path] = entry  # only the version is new, so a user's change on disk stays
                applied.append(entry)
                continue
            if entry.path in self.open_for_writing:
                failed[entry.path] = IN_USE
                continue
            there = self._observe(entry.path).look()
            if there not in (look_of(self.index.get(entry.path)), look_of(entry)):
                changed.append(entry.path)
                continue
            if entry.path != ROOT and not entry.deleted:
                above = self.files.get(parent(entry.path))
                if above is None or above.kind is not Kind.DIR:
                    failed[entry.path] = "no directory"
                    continue
            below = [p for p in self.files if p != entry.path and covers(entry.path, p)]
            if lacks_source := any(chunk.hash not in have for chunk in entry.chunk_list()):
                outcomes[entry.path] = Outcome.NO_CONTENT
            if (entry.kind is not Kind.DIR and below) or lacks_source or _is_unmoved(target, targets, applied):
                changed.append(entry.path)
                continue
            if entry.deleted:
                if (gone := self.files.pop(entry.path, None)) is not None:
                    self.kept[entry.path] = gone
            else:
                data = b"".join(have[c.hash] for c in entry.chunk_list())
                look = (entry.mode, entry.mtime_ns, entry.target, entry.xattrs, entry.uid, entry.gid)
                self.files[entry.path] = Node(entry.kind, data, *look)
                self.indexed_inodes[entry.path] = self.files[entry.path].inode
            self.index[entry.path] = entry
            applied.append(entry)
        waiting = {*changed, *(path for path, reason in failed.items() if reason == IN_USE)}
        if last:
            self._end(key, (target.entry for target in targets if target.entry.path not in waiting))
        return Committed(self.name, key, tuple(applied), tuple(changed), failed, (), outcomes)

    def _end(self, key: tuple[int, int], used: Iterable[Entry]) -> None:
        """End a batch. As a store does, keep the content that its commits have not used."""
        _, have = self.staged.pop(key, ([], {}))
        if unused := have.keys() - {chunk.hash for entry in used for chunk in entry.chunk_list()}:
            self.reusable.append({digest: have[digest] for digest in unused})


def _depends_on(target: Target, other: Target) -> bool:
    """Whether the store skips a target after another one has failed in the same commit."""
    if target.entry.is_pointer and target.entry.kind in (Kind.LINK, Kind.TOMBSTONE):
        return True
    if covers(other.entry.path, target.entry.path):
        return other.entry.kind is Kind.DIR and opens(other.entry, other.expected) and not target.entry.deleted
    return covers(target.entry.path, other.entry.path) and other.entry.deleted and opens(target.expected, target.entry)


def _is_unmoved(target: Target, targets: tuple[Target, ...], applied: list[Entry]) -> bool:
    """Whether a target would remove the old name of a file that has not followed a partial host's rename."""
    old, entries = target.expected, (other.entry for other in targets)
    if old is None or not is_vacated(target.entry):
        return False
    return any(has_followed(new) and new.same_content(old) and new not in applied for new in entries)


def look_of(entry: Entry | None) -> tuple[object, ...]:
    if entry is None or entry.deleted:
        return Observation(path=ROOT, kind=Kind.TOMBSTONE).look()
    return entry.look()


def pieces_of(data: bytes) -> list[bytes]:
    return [data[at : at + CHUNK] for at in range(0, len(data), CHUNK)]


def chunks_of(data: bytes) -> list[Chunk]:
    return [Chunk(blake3(piece).digest(), len(piece)) for piece in pieces_of(data)]
