"""Scans a tree for its store, and keeps what must be remembered between two scans."""

from __future__ import annotations

import contextlib
import errno
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace
from itertools import chain

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, Observation, TreePath, VersionVector, ancestors, link_targets, name, parent
from l2sync.modtree.codec import is_made_of, packed_attributes
from l2sync.modtree.entry import TOMBSTONE
from l2sync.modtree.packed_entries import Item, PackedEntries, as_entry, is_deletion
from l2sync.modtree.packed_observations import Seen, as_observation
from l2sync.modtree.paths import parents
from l2sync.store.fs.fsync import FEW, make_durable, sync_tree
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signed_inode
from l2sync.store.fs.timestamp_granularity import flag_if_racy
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.history.copy_placement import lost_with_area, place_all_copies, place_copies
from l2sync.store.history.quarantine import clear_transit
from l2sync.store.history.versions import Versions
from l2sync.store.ignore.matcher import IgnoredDirectories, IgnoreMatcher
from l2sync.store.index.index import Index, Row
from l2sync.store.index.index_rows import SignedEntries
from l2sync.store.root.mounts import Mounts
from l2sync.store.root.root_guard import RootGuard
from l2sync.store.samba_acls import recheck_samba_acls
from l2sync.store.staging.swap import Swapper

from . import rewrite_limit
from .conclusions import PASSING
from .file_hasher import FileHasher, Hashing
from .file_identities import FileIdentities
from .incremental_scan import IncrementalScan
from .inode_spaces import recheck_old_links
from .mapped_writes import content_check
from .moved_directories import FoundMove, find_moves
from .old_names import OldNames
from .open_files import OpenFiles, logs_after
from .renamed_directories import RenamedDirectories
from .reported_paths import ReportedPaths
from .scan_options import ScanOptions
from .scan_request import ScanReport, ScanRequest
from .scan_result import ScanResult, deferrals, met_logs, packed_files, unpack_files, with_packed_files
from .scanned_content import ScannedContent
from .scanner import Scanner
from .stat_sweep import unchanged

_FILE = Kind.FILE
_TARGET = "the link waits for "
_LINKED = "its deletion waits for the link "


class ScanSession:
    """The scans of one store.

    All that they find is durable on disk before it is reported, parents first (decision 32).
    """

    def __init__(
        self, index: Index, guard: RootGuard, mounts: Mounts, ignore: IgnoreMatcher, devices: bool, versions: Versions
    ) -> None:
        self.unreadable: dict[TreePath, str] = {}
        """Paths that could not be scanned, with the reason.

        Every scan of the whole tree tries them again; sooner is no use.
        """
        self.blocked: dict[TreePath, VersionVector] = {}
        """See `ScanOptions.blocked`."""
        self.carried: list[str] = []
        """Namespaces of extended attributes that the file system can't store. They are carried in the index instead."""
        self.ignored = IgnoredDirectories(ignore)
        """The ignored directories."""
        self.seen = ReportedPaths()
        """Signature and observation of each path that was reported, until the index has the entry."""
        self._discarded: set[TreePath] = set()
        """Those of them that the node did not get, until they are reported again."""
        self.open_files = OpenFiles(index, lambda path: self.seen.packed.get(path, (b"",))[0])
        """Tells which open files wait."""
        self.hashing = Hashing()
        """Busy files, and readings in the background."""
        self.content = ScannedContent()
        """What was read of small files, until it is sent."""
        self._index = index
        self._guard = guard
        self._mounts = mounts
        self._ignore = ignore
        self.devices = devices
        """Whether FIFOs and device nodes are kept in sync as well."""
        self._versions = versions
        self.receive = False
        """Whether the tree only receives.

        Then what is found never gets into the index: each scan finds it again, but doesn't read it again.
        """
        self._identities = FileIdentities(index, ignore)
        self._renamed = RenamedDirectories(index)
        self._look: IncrementalScan | None = None
        """A scan in portions that isn't finished."""
        self._fresh = False
        self._reading_since = 0
        """A time (ns since 1970) before every read whose result is still to be recorded."""
        self._withheld: set[TreePath] = set()
        """The paths that count as unreadable although a scan has a result for them: see `_portable`."""
        self._old_names = OldNames(index)
        self._closed_places: dict[TreePath, str] = {}
        """The problems with mounted file systems that were reported last."""

    def note_commit(self, applied: PackedEntries, blocked: Mapping[TreePath, VersionVector]) -> None:
        """Update `blocked` by the outcome of a commit."""
        for path in self.blocked.keys() & applied.paths if self.blocked else ():
            del self.blocked[path]
        self.blocked.update(blocked)

    def run(self, beneath: Beneath, request: ScanRequest, settle_ns: int) -> ScanReport:
        """Carry out a scan, or its next part. ``settle_ns``: see `ScanOptions`. Raises Paused, OSError.

        Call `begin` before a scan of the whole tree in parts.
        """
        self.hashing.background.retain(request.deferred)
        self._discarded = {path for path in (*self._discarded, *request.discarded) if path in self.seen}
        if request.in_parts and request.paths is None and not request.continues and self._fresh:
            self._ignore.refresh(beneath)
            self.unreadable = {}
            recheck_old_links(beneath, self._index)
            recheck_samba_acls(beneath, self._index)
            self._look = IncrementalScan(beneath, self._index, self._ignore, self._options(request), None)
            return self._next_part(beneath, request, self._look)
        if request.continues and self._look is not None:
            return self._next_part(beneath, request, self._look)
        if request.continues or request.paths is None:
            return self._in_one(beneath, request, None)
        # A directory that could not be listed may have become readable.
        paths = request.paths
        request = replace(request, attributes_only=request.attributes_only - self.unreadable.keys())
        if self._look is not None or not request.in_parts:
            return self._in_one(beneath, request, paths)
        return self._first_part(beneath, request, paths, settle_ns)

    def _in_one(self, beneath: Beneath, request: ScanRequest, paths: Set[TreePath] | None) -> ScanReport:
        """Scan these paths (None: the whole tree) in one part."""
        if self._ignore.refresh(beneath, paths):
            paths = None
            self.ignored.changed()
        if paths is not None:
            options = self._options(request)
            found = Scanner(beneath, self._index, self._ignore, options, request.attributes_only).some(paths)
            return self._completed(beneath, request, paths, found, None)
        scanner = Scanner(beneath, self._index, self._ignore, self._options(request))
        recheck_old_links(beneath, self._index)
        recheck_samba_acls(beneath, self._index)
        found = scanner.whole()
        self._update_carried(beneath)
        self.unreadable = found.unreadable
        blind = found.blind | self._unwatched(found)  # they stay until the index has their tombstones
        self._versions.recount()
        self._versions.thin(beneath, time.time_ns())
        self._report_gone(None, found, beneath)
        report = self._recorded(beneath, request, None, found)
        self._index.set_blind(blind)
        place_all_copies(Swapper(beneath, content_check(beneath, self._index)), self._index, self.seen.alive())
        return report

    def _first_part(self, beneath: Beneath, request: ScanRequest, paths: Set[TreePath], settle_ns: int) -> ScanReport:
        """Scan these paths, and the first part of what new directories hold."""
        if self._ignore.refresh(beneath, paths):
            self.ignored.changed()
            return self._in_one(beneath, request, None)
        # Most are directories that a commit has just written in.
        same = unchanged(beneath, self._index, (paths & request.attributes_only) - self.seen.keys())
        above = parents(same) - paths
        wanted, unlisted = above | paths - same, above | paths & request.attributes_only
        if moves := self._moves(beneath, request, paths):
            above = {parent(path) for move in moves for path in (move.seen.source, move.seen.path)} - wanted
            wanted = above | {path for path in wanted if not any(move.covers(path) for move in moves)}
            unlisted |= above
        options = self._options(request, settle_ns)
        look = IncrementalScan(beneath, self._index, self._ignore, options, wanted, unlisted, moves)
        found, more = look.portion(beneath) if wanted else (ScanResult(), False)
        if look.has_unusual_move and not found.too_little:
            return self._in_one(beneath, request, paths)
        return self._completed(beneath, request, paths, found, look if more else None, moves)

    def _moves(self, beneath: Beneath, request: ScanRequest, paths: Set[TreePath]) -> list[FoundMove]:
        """The directories that are reported as one unit each."""
        if not request.renamed or self.receive or self._ignore.exclude or not self._index.owners.is_numeric:
            return []
        if not beneath.plain or beneath.has_fuse or beneath.long_tick or beneath.has_unscanned_copy:
            return []
        return list(find_moves(beneath, self._index, self._ignore, paths, request.renamed, self.seen))

    def _completed(
        self,
        beneath: Beneath,
        request: ScanRequest,
        paths: Set[TreePath],
        found: ScanResult,
        rest: IncrementalScan | None,
        moves: Sequence[FoundMove] = (),
    ) -> ScanReport:
        """Record a scan of some paths, or repeat it with more paths if its result can't stand alone."""
        if found.too_little:
            return self._in_one(beneath, request, None)
        if names := self._unrecorded_names(found) - paths:
            return self._in_one(beneath, request, names.union(paths))
        self._report_gone(paths, found, beneath)
        self._note_errors(paths, found)
        self._look = rest or self._look
        report = self._recorded(beneath, request, paths, found, more=rest is not None)
        for seen, signatures in moves:
            found.moved.add(seen.path)
            signed = zip(signatures, seen.members.items, strict=True)
            self.seen.packed.update(zip(seen.members.paths, signed, strict=True))
        return report

    def _next_part(self, beneath: Beneath, request: ScanRequest, look: IncrementalScan) -> ScanReport:
        self._look = None  # a scan that fails isn't continued
        found, more = look.portion(beneath)
        self.unreadable |= found.unreadable
        if more:
            self._look = look
        else:
            self._update_carried(beneath)
        return self._recorded(beneath, request, frozenset(), found, more)

    def _unrecorded_names(self, found: ScanResult) -> set[TreePath]:
        """Paths that may be other names of a scan's hard links, and that were reported but are not in the index yet.

        They must be scanned together with those: link(2) causes no event for the name that was there before.
        """
        if not (inodes := found.unmatched_links):
            return set()
        return {path for path, (sig, _) in self.seen.packed.items() if sig and signed_inode(sig) in inodes}

    def begin(self) -> None:
        """End the scan that is under way. The next one covers the whole tree."""
        self._look = None
        self._fresh = not self._index.populated()

    @contextlib.contextmanager
    def recording(self, entries: Iterable[Entry]) -> Iterator[tuple[SignedEntries, dict[TreePath, Row]]]:
        """The entries, each with the signature that the last scan read, as the index is to record them; and its rows.

        The signature is empty if the file must be read to compare it. If the block fails, `seen` keeps the paths.
        """
        batch = PackedEntries.of(entries)
        if len(written := dict(zip(batch.paths, batch.items, strict=True))) < len(batch):
            batch = PackedEntries.of(written.values())
        rows = self._index.rows(written)
        signatures, kept = [], set()
        for path, item, chunks in zip(batch.paths, batch.items, batch.chunks, strict=True):
            sig, seen = self.seen.packed.get(path, (b"", None))
            if seen is None or not _is_made_of(item, chunks, seen):
                if seen is not None and not self.receive:
                    kept.add(path)  # a later report may be on its way: scans must still compare with it
                row = rows.get(path)
                sig = row.signature if row is not None and row.alive and row.entry().same_state(as_entry(item)) else b""
            signatures.append(sig)
        yield SignedEntries(batch, signatures), rows
        self.seen.discard(written.keys() - kept)

    def committed(self, records: SignedEntries, known: Mapping[TreePath, Row]) -> None:
        """Drop the reports that a commit has outdated. One that only gave a path a new version outdates none."""
        for entry in (
            records.entries.select([path in self.seen.packed for path in records.entries.paths]) if self.seen else ()
        ):
            if self.receive or not ((row := known.get(entry.path)) and row.alive and row.entry().same_state(entry)):
                self.seen.discard([entry.path])

    def cannot_read(self, path: TreePath, error: OSError) -> None:
        """Note that a file's content can't be read. Each scan of the path tries again to read all of it."""
        if error.errno not in (*PASSING, errno.EXDEV):
            self.unreadable[path] = error.strerror or str(error)
            self._index.set_signatures([(path, b"")])

    def _options(self, request: ScanRequest, settle_ns: int | None = None) -> ScanOptions:
        """The options of a scan that starts now. ``settle_ns``: given if any large file may be left to another scan."""
        partial_scan = settle_ns is not None
        # A scan in portions and a background read deliver later what they have read before.
        if self._look is None and not self.hashing.background:
            self._reading_since = time.time_ns()
        return ScanOptions(
            self.devices,
            told=self.seen if self.receive else {},
            ahead={} if self.receive else self.seen,
            discarded=self._discarded,
            deferred=request.deferred,
            logs=request.logs,
            interlude=request.interlude,
            restless=rewrite_limit.deferred_for(request.deferred, rewrite_limit.PATIENCE),
            overdue=rewrite_limit.deferred_for(request.deferred, rewrite_limit.WITHHELD),
            blocked=self.blocked,
            hasher=FileHasher(self._index, self.hashing, request, partial_scan, sends=not self.receive),
            settle_ns=0 if request.at_once else settle_ns or 0,
            open_files=None if self.receive else self.open_files,
            identities=None if self.receive else self._identities,
            content=None if self.receive or request.paths is None else self.content,
            packs=True,
        )

    def _note_errors(self, paths: Set[TreePath], found: ScanResult) -> None:
        # A file may also be read with its directory.
        if self.unreadable:
            unpack_files(found)
        signed = (found.signatures[path][1] for path in self.unreadable if path in found.signatures)
        read = {seen.path for seen in signed if seen.kind is Kind.FILE}
        kept = {path: why for path, why in self.unreadable.items() if path not in paths and path not in read}
        self.unreadable = kept | found.unreadable

    def _unwatched(self, found: ScanResult) -> frozenset[TreePath]:
        """The missing paths that were ignored or unreadable when the whole tree was last scanned."""
        blind = self._index.blind
        gone = [seen.path for seen in found.observations if seen.deleted] if blind else []
        return frozenset(path for path in gone if not blind.isdisjoint((path, *ancestors(path))))

    def _report_gone(self, paths: Set[TreePath] | None, found: ScanResult, beneath: Beneath) -> None:
        """Report also paths that were reported before, are gone now, and aren't in the index yet.

        A scan may run before the index has the results of the last one. By the index alone, such a path never existed.
        """
        if self.receive or not self.seen:
            return
        owed = {*self.seen.alive(), *self.seen.keys() & self._discarded}
        unmet = sorted(owed.difference(found.signatures, packed_files(found)))
        covered = [path for path in unmet if paths is None or path in paths or not paths.isdisjoint(ancestors(path))]
        rows = self._index.rows(covered) if covered else {}
        early = [path for path in covered if (row := rows.get(path)) is None or not row.alive]
        with Directories(beneath) as directories:
            for path in early:
                if self._ignore.in_force().covers(path, self.seen[path][1].kind):
                    self.seen.discard([path])
                elif not (is_gone := directories.is_gone(path)) and not self.seen[path][1].deleted:
                    found.unsettled.add(path)  # what can't be read is scanned again, too
                elif is_gone and not beneath.out_of_sight(path) and not self._ignore.any_above(path):
                    gone = Observation(path=path, kind=Kind.TOMBSTONE)
                    found.observations.append(gone)
                    found.signatures[path] = (b"", gone)
        found.observations.sort(key=lambda seen: seen.path)

    def _portable(self, beneath: Beneath, request: ScanRequest, found: ScanResult) -> list[Observation]:
        """The observations in their portable form. Some paths count as unreadable instead.

        Those are the paths whose owner has no name, links to new ones of these, the deleted former targets of those
        links, and the old names of what was moved to any unreadable path.
        """
        earlier = self._withheld.intersection(self.unreadable) if request.continues else set()
        failed_before = {path: self.unreadable[path] for path in earlier if path not in self._old_names.held}
        portable, withheld = self._index.owners.outgoing(found.observations, failed_before)
        for path in self._withheld.intersection(found.signatures) if self._withheld else ():
            self.unreadable.pop(path, None)
        self.unreadable = self.unreadable | withheld
        if not self.receive:
            withheld |= self._dangling(portable, withheld)
            self.unreadable |= withheld
            withheld |= self._old_names.hold(beneath, found, withheld, self.unreadable, self.seen)
            withheld = self._still_linked(portable) | withheld
            self.unreadable |= withheld
        if ended := self._withheld - self.unreadable.keys():  # no event tells of the paths that have waited for these
            for path in self._withheld - ended - withheld.keys():
                if self.unreadable[path].startswith((_TARGET, _LINKED)) or not ended.isdisjoint(ancestors(path)):
                    found.unsettled.add(path)
        self._withheld = self.unreadable.keys() & (self._withheld | withheld.keys())
        if withheld:
            portable = [seen for seen in portable if seen.path not in withheld]
            found.observations = [seen for seen in found.observations if seen.path not in withheld]
            found.signatures = {path: seen for path, seen in found.signatures.items() if path not in withheld}
        return portable

    def _dangling(self, seen: list[Observation], unnamed: Mapping[TreePath, str]) -> dict[TreePath, str]:
        """The links that lead to a place which other hosts lack, because its owner has no name. With the reason."""
        if not (unnamed or self._withheld) or not (links := [one for one in seen if one.kind is Kind.LINK]):
            return {}
        earlier = self._withheld.intersection(self.unreadable)  # without links: two could wait for each other
        paths = {path for path in earlier if not self.unreadable[path].startswith((_TARGET, _LINKED))}.union(unnamed)
        known = {path for path, row in self._index.rows(paths).items() if row.alive}
        lacking = {place: path for path in sorted(paths - known) for place in (path, *ancestors(path)) if place}
        found = dict[TreePath, str]()
        for link in links:
            for path in filter(None, (lacking.get(TreePath(one)) for one in link_targets(link.path, link.target))):
                found[link.path] = f"{_TARGET}{display_path(path)}: {self.unreadable[path]}"
        return found

    def _still_linked(self, seen: list[Observation]) -> dict[TreePath, str]:
        """The deletions of what a held link leads to on other hosts, with the reason."""
        held = [path for path, why in self.unreadable.items() if why.startswith(_TARGET)]
        links = (row.entry() for row in self._index.rows(held).values() if row.kind is Kind.LINK) if held else ()
        targets = {TreePath(one): link.path for link in links for one in link_targets(link.path, link.target)}
        above = {path: link for target, link in targets.items() for path in ancestors(target)}
        found = dict[TreePath, str]()
        for path in (one.path for one in seen if one.deleted) if targets else ():
            if link := next(filter(None, map(targets.get, (path, *ancestors(path)))), above.get(path)):
                found[path] = f"{_LINKED}{display_path(link)}: {self.unreadable[link]}"
        return found

    def _recorded(
        self, beneath: Beneath, request: ScanRequest, paths: Set[TreePath] | None, found: ScanResult, more: bool = False
    ) -> ScanReport:
        if len(packed_files(found)) <= FEW or self._needs_all(beneath, request, found):
            unpack_files(found)
        logs = logs_after(request.logs, self.open_files.logs_in(found, request.logs), paths, beneath)
        if tick := beneath.long_tick:
            since = self._reading_since
            found.signatures = {
                path: (flag_if_racy(sig, since, tick), seen) for path, (sig, seen) in found.signatures.items()
            }
            found.refreshed = [(path, flag_if_racy(sig, since, tick)) for path, sig in found.refreshed]
        portable = self._portable(beneath, request, found)
        if self._ignore.met:
            self._ignore.met = False
            self.ignored.changed()
        if deleted := {seen.path for seen in found.observations if seen.kind is TOMBSTONE}:
            self._guard.check()  # raises Paused if the disk is gone: then nothing was deleted
            self._ignore.forget(deleted)
        self._ignore.remember()
        self.unreadable = {path: why for path, why in self.unreadable.items() if path not in self._closed_places}
        self._closed_places = dict(self._mounts.troubles)
        self.unreadable |= self._closed_places
        fresh = found.observations
        if self.receive:
            fresh = [seen for seen in fresh if self.seen.get(seen.path) != found.signatures[seen.path]]
        for path in found.transits:
            with contextlib.suppress(OSError), Directories(beneath) as directories:
                clear_transit(beneath.system(path), name(path), directories.holder(path))
        place_copies(Swapper(beneath, content_check(beneath, self._index)), found.signatures)
        if files := packed_files(found):
            sync_tree(beneath, chain(files, (seen.path for seen in fresh)))
        else:
            make_durable(fresh, beneath)
        new_names = self._renamed.scanned(beneath, found, self.seen) if self._ignore.exclude else {}
        for reported in found.signatures, files:
            self.seen.packed.update(reported)
            self._discarded.difference_update(reported)
        observations = with_packed_files(portable, found)
        self._index.set_signatures(found.refreshed)
        deferred = deferrals(found, request.deferred, time.monotonic_ns())
        waits = deferred or (paths is not None and request.deferred.keys() - paths)
        found.moved = self._identities.scanned(found, complete=not (self.unreadable or waits))
        missing = deleted if beneath.copies_aside else set()
        unwatched = self._unwatched(found) | lost_with_area(beneath, self._index, missing)
        unreadable, retracted = dict(self.unreadable), self._old_names.retracted
        return ScanReport(observations, more, deferred, unreadable, unwatched, found, logs, retracted, new_names)

    def _needs_all(self, beneath: Beneath, request: ScanRequest, found: ScanResult) -> bool:
        """Whether a rule has to see the plain files of a result, too."""
        if self.receive or beneath.long_tick or not self._index.owners.is_numeric:
            return True
        return bool(request.logs or met_logs(found) or self.unreadable or self._withheld or self._old_names.is_active)

    def _update_carried(self, beneath: Beneath) -> None:
        self.carried = sorted({one for system in beneath.systems for one in system.xattrs.lacking})


def _is_made_of(item: Item, chunks: bytes, reported: Seen) -> bool:
    """Whether an entry with this chunk list shows what was observed."""
    if isinstance(item, bytes) and isinstance(reported, bytes):
        return is_made_of(item, chunks, reported)
    seen = as_observation(reported)
    if not isinstance(item, bytes):
        return item.same_state(seen) or (item.deleted and seen.deleted)
    if not chunks and is_deletion(item):
        return seen.deleted
    is_plain = seen.kind is _FILE and not (seen.xattrs or seen.link_group)
    attributes = seen.mode, seen.uid, seen.gid, seen.mtime_ns
    return is_plain and seen.chunks == chunks and packed_attributes(item) == attributes
