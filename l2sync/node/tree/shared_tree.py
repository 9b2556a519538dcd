"""The state of one tree at its node: entries, own writes, changes to send, and whatever is held or paused."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from itertools import compress, groupby

import msgspec

from l2sync.base.transitions import Transitions
from l2sync.frames import note_tag, tree_tag
from l2sync.modtree import (
    MOVED,
    Entry,
    Kind,
    ModTree,
    Observation,
    Target,
    TreePath,
    as_written,
    child_path,
    finder,
    lingering,
    merge,
    parent,
    to_entry,
)
from l2sync.modtree.attribute_clock import with_attribute_clock
from l2sync.modtree.codec import RIGHTS_AT, TIME_AT, has_in_place_mark, pack_deletions, pack_scanned, with_dots
from l2sync.modtree.entry import host_of
from l2sync.modtree.moves import Move, MovedDirectory, Subtree, with_moves_split
from l2sync.modtree.order import follows_pointer
from l2sync.modtree.packed_entries import NO_ENTRIES, Item, PackedEntries, is_deletion
from l2sync.modtree.packed_merge import SAME_STATE, Comparison, with_joined_versions
from l2sync.modtree.packed_observations import ObservationQueue, PackedObservations, Seen
from l2sync.modtree.packed_rights import with_rights_versions
from l2sync.modtree.paths import parents
from l2sync.modtree.redirects import with_redirect
from l2sync.modtree.renames import moved_content
from l2sync.modtree.repeats import as_repeat
from l2sync.modtree.rights_version import ChangedInPlace, with_rights_version
from l2sync.modtree.tree import entries_at, packed_at, put_packed
from l2sync.native.batch_loops import inspect_entries, inspect_small
from l2sync.node.api import NodeSettings, ScanParts, TreeSetup
from l2sync.node.deletions.deletion_guard import DeletionGuard
from l2sync.node.deletions.holds import Holds
from l2sync.node.joining.first_merge import FirstMerge
from l2sync.node.joining.stale_rejoin import StaleRejoin
from l2sync.node.order.caught_up import CaughtUp

from .change_history import Listener, PackedPairs
from .conflict_copies import MANY_COPIES, CrowdedPaths
from .delta_bases import DeltaBases
from .ignored_paths import IgnoredPaths
from .local_only import LocalOnly
from .path_failures import PathFailures
from .peer_parts import PeerParts
from .pending_set import PendingSet
from .replication_log import ReplicationLog
from .unsent_changes import UnsentChanges, UnsentWalk
from .write_counter import Draw, WriteCounter

_TOMBSTONE, _FILE = Kind.TOMBSTONE, Kind.FILE
_NO_FILES = Comparison.of(NO_ENTRIES, ())
_FEW = 64
"""Changes can be small only if a scan has found no more than this."""


class _PlainWrite(Enum):
    """The writes whose entries are made in packed form."""

    CONTENT = auto()
    """New content at an unknown path, or over a small entry with the same rights."""
    RIGHTS = auto()
    """Another mode or owner on the inode of a small file."""
    DELETION = auto()
    """That of a small file."""


class InitialScan(Enum):
    """How far this node knows what is on disk. Before the end nothing is compared with other nodes, sent or taken."""

    SCANNING = auto()
    """The first scan since the start is under way."""
    REPORTED = auto()
    """It has ended, but some of what it found has no version yet."""
    DONE = auto()


INITIAL_SCAN = Transitions(
    "Initial scan",
    {
        InitialScan.SCANNING: {InitialScan.REPORTED},
        InitialScan.REPORTED: {InitialScan.DONE},
        InitialScan.DONE: set(),
    },
)


@dataclass(slots=True)
class SharedTree:
    """The state of one tree. It is used by the node only, and replaced as a whole after an error.

    This is what several components need. What only one of them writes and reads is kept there, with `PerTree`.
    """

    setup: TreeSetup
    settings: NodeSettings
    draw: Draw
    unsent: UnsentChanges = field(init=False)
    pending: PendingSet = field(default_factory=PendingSet)
    path_failures: PathFailures = field(init=False)
    deletion_guard: DeletionGuard = field(init=False)
    holds: Holds = field(init=False)
    stale_rejoin: StaleRejoin | None = None
    """Set while the tree may hold files that others have deleted and forgotten."""
    unread: set[TreePath] = field(default_factory=set)
    """Paths that were unreadable or deferred during a join, or after a loss of state. Their files count as found."""
    still_unread: set[TreePath] = field(default_factory=set)
    """Those of them for which the last scan had no result. The others are dropped when its results have versions."""
    first_merge: FirstMerge | None = None
    """Set while the tree has entries that were never compared with the cluster's."""
    local_only: LocalOnly = field(default_factory=LocalOnly)
    """Changes that are not sent: those of a receive-only tree, and held deletions."""
    peers_in_sync: set[int] = field(default_factory=set)
    """Peers that once had everything that is here. They may lack what this node's batches have brought since."""
    caught_up: CaughtUp = field(default_factory=CaughtUp)
    replication_log: ReplicationLog | None = None
    """Set while somebody asks for the lag of the peers."""
    epoch: int = 0
    """How often the tree has lost something in this session, and with it its positions (`PositionTracker`)."""
    crowded_paths: CrowdedPaths = field(default_factory=CrowdedPaths)
    on_change: Listener | None = None
    unknown: bool = False
    """Whether the index was empty at the start."""
    initial_scan: InitialScan = InitialScan.SCANNING
    scan_parts: ScanParts = ScanParts.NONE
    found: ObservationQueue = field(default_factory=ObservationQueue)
    """Observations that have no version yet. They get theirs in portions: a million at once would block the node."""
    renamed: set[TreePath] = field(default_factory=set)
    """Those of ``found`` that have got their names by a rename."""
    rewritten: set[TreePath] = field(default_factory=set)
    """Those of ``found`` that are writes even if their state is unchanged."""
    new_names: Mapping[TreePath, TreePath] = field(default_factory=dict)
    """`Observed.new_names` of the last scan that found anything."""
    changed_at: int = 0
    delta_bases: DeltaBases = field(default_factory=DeltaBases)
    tree: ModTree = field(init=False)
    ignored: IgnoredPaths = field(init=False)
    parts: PeerParts = field(init=False)
    tag: int = 0
    """The number that names the tree in frames. It depends on the tree's name and options."""
    name_tag: int = 0
    """Its tag without options. Locks use it, so that they also hold between nodes whose options differ."""
    note_tag: int = 0
    write_counter: WriteCounter = field(init=False)
    rollback_logged: bool = False

    def __post_init__(self) -> None:
        self.holds = Holds(self.setup.name, self.setup.kept)
        self.deletion_guard = DeletionGuard(self.setup.max_delete_percent, self.setup.spares, self.setup.brake_least)
        self.path_failures = PathFailures(self.settings, self.pending)
        self.tag = tree_tag(self.setup.name, self.setup.options)
        self.name_tag, self.note_tag = tree_tag(self.setup.name), note_tag(self.setup.name)
        self.write_counter = WriteCounter(self.setup.replica, self.setup.counter, self.draw, self.setup.last_final)
        self.unsent = UnsentChanges(UnsentWalk(self.counter))
        self.tree = self.setup.known
        self.ignored = IgnoredPaths(self.tree)
        self.parts = PeerParts(self.tree, self.ignored, self.tag, self.setup.exclude)
        self.unknown = not self.tree.alive and not self.counter
        self.first_merge = FirstMerge.of(self.setup, self.unknown)
        if self.setup.join_record is not None:
            self.unread = set(self.setup.join_record.uncompared)  # the first scan tells which are still unreadable
        self.unread |= self.setup.suspect

    @property
    def name(self) -> str:
        return self.setup.name

    @property
    def replica(self) -> int:
        """The replica id of this node's last write to the tree. `WriteCounter.is_own` knows the earlier ones."""
        return self.write_counter.replica

    @property
    def counter(self) -> int:
        """The number of this node's last write to the tree."""
        return self.write_counter.counter

    @property
    def outage(self) -> str | None:
        """Why work on the tree has stopped after an error, until it is taken up again; None if it has not."""
        return self.setup.outage

    @property
    def scanned(self) -> bool:
        """Whether this node knows all that is on disk, so that the tree can be compared, sent and changed."""
        return self.initial_scan is InitialScan.DONE

    @property
    def first(self) -> bool:
        """Whether the index was empty at the start and the first scan has not ended."""
        return self.unknown and not self.scanned

    @property
    def joining(self) -> bool:
        """Whether the tree's first merge with the cluster's is still to come, or under way."""
        return self.first_merge is not None and self.first_merge.mark is not None

    @property
    def awaits_members(self) -> bool:
        """Whether the tree is joining, and no node is ready to merge with it."""
        return self.first_merge is not None and self.joining and self.scanned and self.first_merge.waiting

    @property
    def has_lost_state(self) -> bool:
        """Whether the tree's index was lost, and its stale rejoin has not ended once."""
        return self.stale_rejoin is not None and self.stale_rejoin.lost and self.stale_rejoin.scope is None

    @property
    def takes_units(self) -> bool:
        """Whether no state of the tree has to see each entry of a moved directory or a new subtree."""
        is_holding = self.holds.whole_tree is not None or self.holds.deletions is not None
        is_one_way = self.setup.direction in ("send", "receive") or bool(self.setup.exclude)
        is_new = self.first or self.first_merge is not None or self.stale_rejoin is not None or bool(self.unread)
        return not (is_holding or is_one_way or is_new or self.local_only.known or self.local_only.overtaken)

    def may_send(self, path: TreePath) -> bool:
        """Whether a new version of the path is sent at once. Else a comparison tells whether it may be."""
        return not (self.withholds(path) or (self.stale_rejoin is not None and self.stale_rejoin.covers(path)))

    def withholds(self, path: TreePath) -> bool:
        """Whether the path's entry must be compared with the cluster's before it is sent."""
        return self.first_merge is not None and self.first_merge.withholds(path)

    @property
    def receives_only(self) -> bool:
        """Whether local changes are not sent."""
        return self.setup.direction == "receive"

    @property
    def sends_only(self) -> bool:
        """Whether changes of other nodes are not taken."""
        return self.setup.direction == "send"

    @property
    def is_apart(self) -> bool:
        """Whether the disk lacks content that the digest covers: there are unsent changes, or placeholders."""
        return bool(self.local_only.known or self.ignored.placeholders)

    @property
    def paused(self) -> str | None:
        """Why nothing is read from the tree or written to it, in words; None if it is not paused."""
        if self.outage is not None:
            return f"{self.outage}; `l2sync approve {self.name}` retries at once"
        return self.holds.paused

    @property
    def question(self) -> str | None:
        """What a user has to decide while the tree goes on, in words; None if nothing."""
        if (held := self.holds.question) is not None:
            return held
        if (reason := self.stale_rejoin.reason if self.stale_rejoin is not None else None) is None:
            return None
        restore = f"`l2sync restore {self.name}` moves them to .l2sync/aside"
        return f"{reason}; `l2sync approve {self.name}` sends them to all hosts, {restore}"

    @property
    def digest(self) -> bytes:
        """The first 16 bytes of the root digest, as pings carry them. It covers the placeholders."""
        return self.ignored.compared.root_digest[:16]

    def change_limits(
        self,
        max_delete_percent: int,
        brake_grace: int,
        spares: Callable[[TreePath, bool], bool] | None,
        tombstone_days: int,
        max_conflicts: int | None = None,
    ) -> None:
        """Apply changed settings of the deletion guard, of tombstones and of conflict copies."""
        self.setup = replace(
            self.setup,
            max_delete_percent=max_delete_percent,
            brake_grace=brake_grace,
            spares=spares,
            tombstone_days=tombstone_days,
            max_conflicts=max_conflicts,
        )
        self.deletion_guard.percent, self.deletion_guard.spares = max_delete_percent, spares
        if self.holds.deletions is not None:
            self.holds.deletions.judge_at = 0  # the new settings may let it pass

    def author(self, host: str) -> str:
        """The author of a version that this host makes now. While the tree is joining, it is only found."""
        return finder(host) if self.joining and not self.sends_only else host

    def observe(
        self, observations: Iterable[Observation], author: str, now: int, wall: int | None = None
    ) -> PackedEntries:
        """Make new versions of what a scan found. Returns the new entries. ``wall``: seconds since 1970."""
        made, items, before = NO_ENTRIES, list[Item](), list[Item | None]()
        scanned = PackedObservations.of(observations)
        moved, known = moved_content(self.tree, scanned.exceptions), packed_at(self.tree, scanned.paths)
        self.write_counter.end_scan()
        end = 0
        for kind, same in groupby(self._plain_writes(scanned, known, moved)):
            start, end = end, end + len(list(same))
            run = scanned[start:end]
            is_plain = kind is not _PlainWrite.RIGHTS or host_of(author) == author  # a found version gets no marks
            if kind is not None and is_plain and not self._follow_pointers(run.paths, kind):
                items += self._write_plain(run, kind, known[start:end], author, wall)
                before += known[start:end]
                continue
            for seen in run:
                if isinstance(seen, MovedDirectory) and (move := self._move(seen, author, now, wall)) is not None:
                    made, items = made + items + move.entries, []
                    before += move.before
                    continue
                for one in self._members(seen) if isinstance(seen, MovedDirectory) else (seen,):
                    old = self.tree.get(one.path)
                    if (entry := self._write(one, old, author, moved, wall)) is not None:
                        items.append(entry)
                        before.append(old)
        self.write_counter.end_scan()
        made += items
        pairs = PackedPairs(made, before)
        if made:
            if self.replication_log is not None:
                self.replication_log.append(made)
            if self.ignored.note_scanned(made.paths):  # a peer may confirm a batch by its former rules
                self.peers_in_sync.clear()
            self.changed_at = now
            if len(made) <= _FEW and self.scanned:
                small = (new.path for new, old in pairs if not new.is_pointer and self._is_small(new, old))
                self.unsent.hurry([path for path in small if self.may_send(path)])
            if self.on_change is not None and not self.first:
                # The first scan of an unknown tree finds old files. Nobody has changed them, so they are not logged.
                self.on_change(pairs, True)
        return made

    def _plain_writes(
        self, scanned: PackedObservations, known: list[bytes | None], moved: Set[bytes]
    ) -> list[_PlainWrite | None]:
        """The kind of each observation that needs none of the rules of `_write`; None for any other.

        ``known``: see `packed_at`.
        """
        if len(distinct := set(scanned.paths)) < len(scanned):
            return [None] * len(scanned)
        special = distinct & self.renamed | distinct & self.rewritten | self.local_only.overtaken.keys() & distinct
        new, (small, _, former, _) = inspect_entries(scanned.items)[2], inspect_small(known)
        rows = zip(scanned.paths, scanned.items, new, known, small, former, strict=True)
        return [
            None if path in special or not (old is None or is_small) else _plain_write(item, chunks, old, last, moved)
            for path, item, chunks, old, is_small, last in rows
        ]

    def _follow_pointers(self, paths: list[TreePath], kind: _PlainWrite) -> bool:
        """Whether `follows_pointer` may hold for a file or a deletion at any of these paths."""
        pointers = self.unsent.pointers
        if not pointers.pending or kind is _PlainWrite.DELETION:
            return pointers.pending
        return any(map(pointers.has, paths)) or any(map(pointers.covers, parents(paths)))

    def _write_plain(
        self, run: PackedObservations, kind: _PlainWrite, replaced: list[bytes | None], author: str, wall: int | None
    ) -> list[bytes]:
        """As `_write` for observations of one kind that are no pointers. Returns packed entries.

        The vectors that they replace are short, so `WriteCounter` needn't see them.
        """
        paths, old = run.paths, list(filter(None, replaced))
        counters, former = self.write_counter.next_counters(paths), inspect_small(old)[2]
        if kind is _PlainWrite.DELETION:
            packed = pack_deletions(old, self.replica, counters, author, wall or 0)
        else:
            scanned = [item if isinstance(item, bytes) else pack_scanned(item) for item in run.items]
            packed = with_dots(scanned, paths, self.replica, counters, author)
        if kind is _PlainWrite.RIGHTS:
            packed = with_rights_versions(packed, old, former)
            self.delta_bases.note_kept(compress(former, [path not in self.unsent.named for path in paths]))
        elif old:
            edits = iter(with_joined_versions(list(compress(packed, replaced)), old))
            packed = [next(edits) if is_edit else new for new, is_edit in zip(packed, replaced, strict=True)]
            self.delta_bases.note_all(compress(paths, replaced), former)
        put_packed(self.tree, packed)
        if self.first_merge is not None:
            self.first_merge.changed(paths)
        if self.first_merge is not None or self.stale_rejoin is not None:
            paths = list(filter(self.may_send, paths))
        self.unsent.add_all_own(paths)
        return packed

    def _move(self, seen: MovedDirectory, author: str, now: int, wall: int | None) -> Move | None:
        """Make and queue the versions of a moved directory in bulk. None if they have to be made one by one."""
        subtree = Subtree(self.tree, seen.source, seen.path) if self.takes_units else None
        if subtree is None or subtree.new_paths != seen.members.paths[: len(seen.members) // 2]:
            return None
        for entry in (*subtree.entries.exceptions, *(one for one in subtree.replaced if isinstance(one, Entry))):
            self.write_counter.pass_version(entry.version)
        paths = seen.members.paths[: len(subtree.entries)] + subtree.entries.paths[::-1]
        counters = self.write_counter.next_counters(paths, pointers=True)
        move = subtree.move(self.replica, counters[0], author, wall or 0)
        self.deletion_guard.moved(self.tree, subtree.new_paths, subtree.entries, now)
        put_packed(self.tree, move.entries.as_bytes())
        self.delta_bases.note_all(subtree.entries.packed().paths, list(subtree.entries.packed().chunks))
        for entry in subtree.entries.exceptions:
            self.delta_bases.note(entry)
        self.unsent.add_move(move, self.tree)
        return move

    def _members(self, seen: MovedDirectory) -> list[Observation]:
        """What a moved directory stands for, with the marks that the scheduler and the deletion guard would give."""
        members, renamed = with_moves_split([seen])
        self.renamed |= renamed
        return [msgspec.structs.replace(one, size=MOVED) if one.deleted else one for one in members]

    def _write(
        self, seen: Observation, old: Entry | None, author: str, moved: Set[bytes], wall: int | None
    ) -> Entry | None:
        """Make the version of an observation, unless it says nothing new. ``moved``: see `moved_content`."""
        rewritten = seen.path in self.rewritten and not seen.deleted
        is_unchanged = _says_nothing_new(seen, old)
        if is_unchanged and not rewritten:
            if old is not None and old.lingers:
                self.ignored.note_emptied(seen.path)
            return None
        if seen.kind is _TOMBSTONE and wall is not None:
            seen = msgspec.structs.replace(seen, size=wall | seen.size & MOVED)
        by = finder(author) if is_unchanged and old is not None and old.found else author
        is_renamed = seen.path in self.renamed or (bool(moved) and seen.chunks in moved)
        is_pointer = is_renamed or (not self.first and follows_pointer(seen, self.unsent.pointers))
        replica, count = self.write_counter.next_dot(seen.path, old, is_pointer)
        entry = to_entry(seen, self.write_counter.without_unsent_dot(old), replica, count, by)
        if is_unchanged and not entry.found:
            entry = as_repeat(entry)
        entry = with_rights_version(entry, old, isinstance(seen, ChangedInPlace))
        if (overtaken := self.local_only.overtaken.pop(seen.path, None)) is not None:
            entry = msgspec.structs.replace(entry, version=entry.version.join(overtaken.version))
        if entry.kind is Kind.DIR:
            entry = with_attribute_clock(entry, old, bool(self.setup.exclude))
            if (old is None or old.deleted) and seen.path and not is_pointer:
                self.unsent.subtrees.unsent.add(seen.path)
        elif seen.path in self.new_names and entry.kind in (Kind.TOMBSTONE, Kind.LINK):
            entry = with_redirect(entry, self.new_names[seen.path], self.setup.exclude, wall)
        if old is not None:
            self.delta_bases.note(old)
        self._written(entry)
        if old is not None and old.lingers and entry.deleted:
            self.ignored.note_emptied(parent(entry.path))
        return entry

    def _is_small(self, entry: Entry, old: Entry | None) -> bool:
        """Whether a change has little new content, and replaces no directory."""
        if entry.kind is not Kind.DIR and self.tree.has_children(entry.path):
            return False
        if entry.kind is not Kind.FILE or entry.size <= self.settings.push_bytes:
            return True
        new = set(entry.chunk_list()).difference(old.chunk_list() if old is not None else ())
        return sum(chunk.length for chunk in new) <= self.settings.push_bytes

    def bury(self, old: Entry, author: str, wall: int | None = None) -> tuple[list[Entry], Target | None]:
        """Delete a version whose held deletion gave way, and merge this deletion with what the path has now.

        Returns what is to be written to the index: the deletion, and then what the path has now, because each dot must
        name an entry. If the deleted version itself has come back, it returns what the disk has to do instead.
        """
        mine = self.tree.get(old.path)
        seen = Observation(path=old.path, kind=Kind.TOMBSTONE, size=wall or 0)
        gone = to_entry(seen, old, *self.write_counter.next_dot(old.path, mine or old), author)
        both = merge(mine and as_written(mine), gone).winner
        if mine is not None and both.deleted and (mine.lingers or self._is_used(mine)):
            both = lingering(both)
        stands = mine is not None and not mine.deleted and old.path not in self.local_only.known
        if stands and mine is not None and not mine.same_state(both):
            return [], Target(both, mine)
        self._written(both)
        return [gone, both], None

    def _is_used(self, entry: Entry) -> bool:
        """Whether this is a directory in which something exists."""
        below = (self.tree.get(child_path(entry.path, name)) for name in self.tree.undeleted_children(entry.path))
        return entry.kind is Kind.DIR and any(one is not None and not one.deleted for one in below)

    def delete_too(self, path: TreePath, author: str) -> Entry:
        """Make a version of a deletion by this node's users, though another node's deletion has come first.

        Only what was deleted here is sure to include all that was known here. The other deletion has merely been merged
        with it, so it may lose on a node that has one of these versions staged. Its time stays, and whether it was a
        move.
        """
        old = self.tree.get(path)
        assert old is not None
        before = as_written(old)
        seen = Observation(path=path, kind=Kind.TOMBSTONE, size=before.size)
        gone = to_entry(seen, before, *self.write_counter.next_dot(path, before), author)
        entry = lingering(gone) if old.lingers else gone
        self._written(entry)
        return entry

    def _written(self, entry: Entry) -> None:
        """Take over an entry with a new write of this node, and queue it for sending."""
        self.tree.put(entry)
        if self.first_merge is not None:
            self.first_merge.changed((entry.path,))
        if self.may_send(entry.path):
            self.unsent.add_own(entry.path, entry.is_pointer)

    def reissue(self, now: int) -> list[Entry]:
        """Replace the provisional versions by final ones, and return those. Their paths are still to be sent."""
        reissued = self.write_counter.reissue(self.tree)
        for entry in reissued:
            self.tree.put(entry)
            self.changed_at = now
        if self.replication_log is not None:
            self.replication_log.append(reissued)
        return reissued

    def offer(self, paths: Iterable[TreePath], now: int) -> None:
        """Queue these paths' entries for sending. They are collected for a moment, to go in one batch."""
        pointers = self.unsent.pointers
        paths = [path for path in paths if path not in self.unsent.named]
        found = entries_at(self.tree, paths) if paths else NO_ENTRIES
        known, are_pointers = set(found.paths), {entry.path for entry in found.exceptions if entry.is_pointer}
        for path in paths:
            if path in self.unsent.named or pointers.has(path) or self._not_at_hand(path):
                continue
            if path in are_pointers or (pointers.pending and path in known and pointers.covers(path)):
                pointers.add(path, False)
            else:
                self.unsent.named[path] = False
            self.unsent.ripe_at = now + self.settings.gather

    def offer_last_directories(self, lacking: Iterable[TreePath]) -> None:
        """Queue those of the paths that are directories without a version, although this tree only receives.

        A peer has no entry there at all. If no node has, the content that this one offers could never be put in place.
        """
        for path in sorted(lacking):
            entry = self.tree.get(path)
            if entry is not None and not entry.version.dots and self._is_used(entry) and not self.withholds(path):
                self.unsent.named.setdefault(path, False)

    def offer_in_order(self, paths: Iterable[TreePath], now: int) -> None:
        """Queue entries as pointers, even if they are on their way. All pointers follow all that is unsent now."""
        self.unsent.pointers.regroup()
        for path in paths:
            if not self._not_at_hand(path):
                self.unsent.pointers.resend(path, self.unsent.named.pop(path, False))
        self.unsent.ripe_at = now + self.settings.gather

    def _not_at_hand(self, path: TreePath) -> bool:
        """Whether the disk has something else than the path's entry, so that other nodes can't get it from here.

        A receive-only tree doesn't send entries without a version either, and no tree sends what it `withholds`.
        """
        if self.withholds(path):
            return True
        if not self.receives_only and path not in self.local_only.known:
            return False
        entry = self.tree.get(path)
        if self.receives_only and (entry is None or not entry.version.dots):
            return True
        return entry is not None and entry.kind is Kind.FILE and path in self.local_only.known

    def adopt(
        self, entries: Iterable[tuple[Entry, Entry | None]], now: int, files: Comparison = _NO_FILES
    ) -> list[TreePath]:
        """Take over entries that the disk has put in place, each with the entry that its path had before.

        ``files``: packed entries at other paths, which have no local change. Returns the paths whose deletion was held
        here, and that another node has deleted as well.
        """
        twice, entries = list[TreePath](), list(entries)
        taken = PackedEntries.of([entry for entry, _ in entries]) + files.entries
        same_state = set(compress(files.entries.paths, files.having(SAME_STATE)))
        pairs = PackedPairs(taken, [*(old for _, old in entries), *files.before], same_state)
        if self.on_change is not None and taken:
            self.on_change(pairs, False)
        if self.replication_log is not None:
            self.replication_log.append(taken)
        for entry, old in entries:
            self.tree.put(entry)
            if entry.path in self.local_only.known and (old is None or not old.same_state(entry)):
                standing = self.local_only.known.pop(entry.path)
                if standing.kind is Kind.TOMBSTONE and as_written(entry).deleted:
                    twice.append(entry.path)
        put_packed(self.tree, files.entries.as_bytes())
        if self.pending.drop_unprotected(taken.exceptions):
            self.caught_up.missed(now)
        self.pending.remove_superseded(self.tree, taken.paths)
        if taken:
            self.changed_at = now
            self.ignored.note_committed(taken.paths)
        self.deletion_guard.born(self.tree, _born(pairs), now)
        return [] if self.receives_only else twice

    def crowded(self, now: int) -> Mapping[TreePath, list[TreePath]]:
        """The paths that have reached `max_conflicts`, or have many conflict copies, each with its copies."""
        least = min(self.setup.max_conflicts or MANY_COPIES, MANY_COPIES)
        return self.crowded_paths.of(self.tree, self.changed_at, least, now)

    def remove(self, paths: Iterable[TreePath]) -> dict[TreePath, bytes]:
        """Take paths out of the tree and of the unsent changes. Returns the digests that their entries had."""
        digests = {path: self.tree.entry_digest(path) for path in paths}
        for path in digests:
            self.tree.remove(path)
            self.unsent.discard(path)
        return digests


def _plain_write(
    item: Seen, chunks: bytes, old: bytes | None, replaced: bytes | None, moved: Set[bytes]
) -> _PlainWrite | None:
    """See `SharedTree._plain_writes`. ``chunks``: those of a packed item; ``replaced``: of the small file ``old``."""
    if not isinstance(item, bytes):
        if item.kind is _TOMBSTONE and replaced is not None and not item.size:
            return _PlainWrite.DELETION
        if item.kind is not _FILE or item.xattrs or item.link_group:
            return None
        chunks = item.chunks
    if chunks in moved:
        return None
    if old is None:
        return _PlainWrite.CONTENT
    if (new := item if isinstance(item, bytes) else pack_scanned(item))[RIGHTS_AT] != old[RIGHTS_AT]:
        is_in_place = has_in_place_mark(item) if isinstance(item, bytes) else isinstance(item, ChangedInPlace)
        return _PlainWrite.RIGHTS if is_in_place and replaced == chunks and new[TIME_AT] == old[TIME_AT] else None
    return _PlainWrite.CONTENT if replaced != chunks else None


def _born(pairs: PackedPairs) -> list[TreePath]:
    """The paths that exist by these entries, and did not before."""
    rows = zip(pairs.entries.paths, pairs.entries.deleted, pairs.before, strict=True)
    return [path for path, deleted, old in rows if not deleted and (old is None or is_deletion(old))]


def _says_nothing_new(seen: Observation, old: Entry | None) -> bool:
    if old is None or old.deleted:
        return seen.deleted
    return not seen.deleted and old.same_state(seen)
