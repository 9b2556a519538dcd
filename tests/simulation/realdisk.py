"""A tree on a real file system, in the place of a disk in memory: what only an inode can show."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from l2sync.modtree import ModTree, Observation, TreePath
from l2sync.node import api
from l2sync.node.api.effects import RecordLastFinal
from l2sync.store import TreeOptions, TreeStore
from l2sync.store.commit.outcomes import outcomes_of
from l2sync.store.index.suspect_paths import read_suspect_paths, write_suspect_paths
from l2sync.store.scan.scan_result import rewritten_paths
from l2sync.store.tree_store import run_commit

_NAME = "www"


class RealDisk:
    """As `disk.SimDisk` for a world's host; a user's changes are made at `root`. ``replica``: under which it writes."""

    def __init__(self, base: Path, name: str, replica: int) -> None:
        self.root = base / name
        self.root.mkdir()
        self.staged: dict[tuple[int, int], object] = {}
        self.last_final: tuple[int, int] | None = None
        self._whole = False
        """Whether the look that comes in portions is one at all of the tree."""
        self.store = TreeStore.open(_NAME, self.root, base / f"{name}-state", TreeOptions(), name)
        self.store.new_replica(replica << 40)  # of two changes with one time, the greater wins

    def close(self) -> None:
        """Let go of the index."""
        self.store.close()

    def setup(self) -> api.TreeSetup:
        """What the node starts from."""
        store = self.store
        known = ModTree(store.load())
        setup = api.TreeSetup(_NAME, str(self.root), store.replica, store.counter, known, last_final=self.last_final)
        return replace(setup, suspect=read_suspect_paths(store.index))

    def scan(self, paths: tuple[TreePath, ...] | None) -> api.Observed:
        """Whatever differs from the index."""
        if paths is None:
            return self.look_on(anew=True)
        found, more = self.store.look_at(paths)
        self._whole &= not more
        return self._told(found, False, more)

    def look_on(self, anew: bool) -> api.Observed:
        self._whole |= anew
        found, more = self.store.look_on(anew)
        return self._told(found, self._whole and not more, more)

    def _told(self, found: list[Observation], whole: bool, more: bool) -> api.Observed:
        told = api.Observed(_NAME, tuple(found), whole, dict(self.store.unreadable), more)
        rewritten = frozenset(rewritten_paths(self.store.take_scan_result()))
        deferred = frozenset(self.store.unsettled)
        return replace(told, unwatched=self.store.unwitnessed, rewritten=rewritten, deferred=deferred)

    def handle(self, request: object) -> object | None:
        """Carry out one request; returns the event that answers it."""
        store = self.store
        match request:
            case api.Persist(_, entries, counter):
                store.persist(entries, counter)
            case RecordLastFinal(_, dot):
                self.last_final = dot
            case api.ReplaceReplicaId(_, replica, counter):
                store.new_replica(replica, counter)
            case api.RecordInSync(_, wall, suspect):
                write_suspect_paths(store.index, suspect)
                store.note_together(wall)
            case api.Forget(_, digests):
                store.forget(digests)
            case api.SetAside(_, digests, _, buried):
                store.set_aside(digests, buried)
            case api.Rescan(_, paths, number):
                return replace(self.scan(paths), number=number)
            case api.AwaitScans(_, asked_at):
                return api.ScansDone(_NAME, asked_at)
            case api.ContinueScan():
                return self.look_on(anew=False)
            case api.Prepare(_, key, entries, chunks):
                prepared = store.prepare(key, entries, list(chunks))
                return api.Prepared(_NAME, key, tuple(prepared.missing), dict(prepared.failed))
            case api.Store(_, key, chunks):
                store.store(key, chunks)
                return api.Stored(_NAME, key, sum(len(data) for _, data in chunks))
            case api.Commit(_, key, targets, last, _, is_planned):
                done, leftovers = run_commit(store, key, targets, last, is_planned)
                applied, changed = tuple(done.applied), tuple(done.changed)
                return api.Committed(_NAME, key, applied, changed, dict(done.failed), leftovers, outcomes_of(done))
            case api.Explain(_, token, path):
                return api.Explained(_NAME, token, store.explain(path).ignored)
            case api.Discard(_, key):
                store.discard(key)
            case api.ReadChunks(_, key, reads):
                wanted = [(r.index, r.path, r.offset, r.length, r.digest) for r in reads]
                return api.ChunksRead(_NAME, key, tuple(store.read_chunks(wanted)))
        return None

    def tree(self) -> dict[bytes, tuple[object, ...]]:
        """All there is: kind and mode, content, time, and the first name of the inode."""
        found: dict[bytes, tuple[object, ...]] = {}
        first: dict[int, bytes] = {}
        for path in sorted(self.root.rglob("*")):
            name, status = bytes(path.relative_to(self.root)), path.lstat()
            if name.split(b"/")[0] == b".l2sync":
                continue
            leader = first.setdefault(status.st_ino, name)
            if path.is_file():
                found[name] = (status.st_mode, path.read_bytes(), status.st_mtime_ns, leader)
            else:
                found[name] = (status.st_mode, b"", 0, leader)
        return found
