"""What users did and what nodes made of it, written down as it happens; some rules are checked on the spot."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import TYPE_CHECKING

import msgspec
from blake3 import blake3

from l2sync.modtree import Entry, Kind, Observation, TreePath, VersionVector, ancestors, as_written
from l2sync.modtree.merge import is_conflict_copy, is_copy
from l2sync.modtree.replicas import lineage
from l2sync.node import api

from .farewells import Farewells
from .store import look_of
from .versions import VersionLog

if TYPE_CHECKING:
    from .host import Host
    from .index import Index
    from .volume import Inode
    from .world import World

Thing = tuple[Kind, bytes]
"""What makes a version worth keeping: the kind, and a file's bytes (their hash) or a link's target."""
Instance = tuple[TreePath, Thing]
LONG_VECTOR = 16
"""From so many dots on, a write may take the place of its author's unsent one in the vector."""


class Violation(AssertionError):
    """A promise is broken."""


def thing_of(inode: Inode) -> Thing:
    if inode.kind is Kind.FILE:
        return inode.kind, blake3(inode.data).digest()
    return inode.kind, inode.target


def thing_of_entry(entry: Observation) -> Thing:
    return entry.kind, entry.chunks if entry.kind is Kind.FILE else entry.target


class Ledger:
    """``made``: what users put where; ``ended``: what a user who saw it there replaced, moved or removed."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.lines: list[str] = []
        self.known: set[bytes] = {blake3(b"").digest()}
        """Hashes of all contents that any user (or a power loss amid a user's writing) ever left in a file."""
        self.made: dict[Instance, str] = {}
        self.ended: set[Instance] = set()
        self._ended_by: dict[Instance, set[int]] = {}
        self.ended_for_members: set[Instance] = set()
        """What a user has ended, and only users of hosts that had yet to join have made again."""
        self.unjoined: set[tuple[int, int]] = set()
        """The dots of the versions that hosts found before their first merge was over."""
        self.shared_at: dict[tuple[int, int], int] = {}
        """By the dot of a found version: the world's time (ns) at which another host first had it."""
        self.carried_aside: dict[tuple[int, int], set[TreePath]] = {}
        """By the dot of a found version or its copy: the directories, itself included, with which it went aside."""
        self.apart: set[tuple[int, TreePath, Thing]] = set()
        """What users left standing where nothing is told; what the agent moves is set aside."""
        self.secured: dict[int, dict[TreePath, Thing]] = {}
        """By host: what its index has known to stand on its disk: from then on no power loss is an excuse."""
        self.buried: dict[int, set[TreePath]] = {}
        """By host: what its index has known to be deleted there."""
        self.version_log = VersionLog()
        self.versions = self.version_log.written
        self.dots: dict[tuple[int, int], tuple[TreePath, Thing]] = {}
        self.tainted: set[int] = set()
        """The lineages whose index was put back or lost: what they find there, they take for new writes."""
        self.reissued: set[Entry] = set()
        """The versions that only give a provisional one a new dot."""
        self.silent: set[Entry] = set()
        """The entries that a node is about to persist without a change on its disk. Only these can be reissued."""
        self._last_indexed: dict[tuple[int, TreePath], Entry] = {}
        self._unversioned: set[tuple[int, TreePath]] = set()
        """The hosts and paths whose last entry in the index is a tombstone without a version."""
        self.farewells = Farewells(world)
        self.excused: set[int] = set()
        """Hosts whose index was put back or lost: what they find they take for their users' work."""
        self.counts: Counter[str] = Counter()

    def say(self, text: str) -> None:
        """One line of history."""
        self.lines.append(f"{(self.world.now - 1_000_000_000) / 1e6:9.1f} ms  {text}")

    # --- users ------------------------------------------------------------------------------------

    def acted(self, host: Host, before: dict[TreePath, Thing], after: dict[TreePath, Thing]) -> None:
        """A user has changed these paths."""
        self.farewells.changed(host, before.keys() | after.keys())
        self.world.holds.note(host, before.keys() - after.keys())
        if host.receives:
            self._acted_apart(host, before, after)
            return
        for path in before.keys() | after.keys():
            old, new = before.get(path), after.get(path)
            if old == new:
                continue
            self.buried.get(host.number, set()).discard(path)
            if old is not None:
                self.ended.add((path, old))
                self.ended_for_members.add((path, old))
                self._ended_by.setdefault((path, old), set()).add(host.number)
                self.secured.get(host.number, {}).pop(path, None)
            if new is not None:
                self.made.setdefault((path, new), f"web{host.number} at {self.world.now // 1_000_000} ms")
                if host.life and host.store.index.join is None:
                    self.ended_for_members.discard((path, new))
                if new[0] is not Kind.DIR:  # an empty one is any empty one: what comes back is nothing new
                    self._put_back(host, (path, new))
                if new[0] is Kind.FILE:
                    self.known.add(new[1])

    def _put_back(self, host: Host, instance: Instance) -> None:
        """A file that returns before a scan has missed it is the version that it was. Others may have replaced that."""
        store, path = host.store, instance[0]
        others = self._ended_by.pop(instance, set()) - {host.number}
        is_same_inode = store.index.paths.get(store.volume.live[path]) == path
        if others and is_same_inode and store.observe(path).look() == look_of(store.index.get(path)):
            self._ended_by[instance] = others
        else:
            self.ended.discard(instance)

    def _acted_apart(self, host: Host, before: dict[TreePath, Thing], after: dict[TreePath, Thing]) -> None:
        """The same where nothing is told: nobody else has a right to it, or loses by it."""
        for path in before.keys() | after.keys():
            old, new = before.get(path), after.get(path)
            if old == new:
                continue
            self.buried.get(host.number, set()).discard(path)
            self.secured.get(host.number, {}).pop(path, None)
            if old is not None:
                self.apart.discard((host.number, path, old))
            if new is not None and new[0] is not Kind.DIR:
                self.apart.add((host.number, path, new))
            if new is not None and new[0] is Kind.FILE:
                self.known.add(new[1])

    def power_lost(self, host: Host, before: dict[TreePath, Thing], after: dict[TreePath, Thing]) -> None:
        """What was not on its disk is gone; that is no fault where the agent had not known of it either."""
        secured, buried = self.secured.get(host.number, {}), self.buried.get(host.number, set())
        self.farewells.shaken(host, before.keys() | after.keys())
        self.world.holds.note(host, before.keys() - after.keys())
        for path in sorted(before.keys() | after.keys()):
            old, new = before.get(path), after.get(path)
            if old == new:
                continue
            if old is not None and secured.get(path) == old:
                raise Violation(f"not durable: {host.name} had {path!r} in its index, and the power loss took it")
            if old is None and path in buried:
                raise Violation(
                    f"resurrected: {host.name} had {path!r} deleted in its index, the power loss gave it back"
                )
            if old is not None and not host.receives:
                self.ended.add((path, old))
            if old is not None:
                self.apart.discard((host.number, path, old))
            if new is not None and new[0] is Kind.FILE:
                self.known.add(new[1])

    # --- nodes ------------------------------------------------------------------------------------

    def notified(self, host: Host, effect: api.Notify) -> None:
        """A node tells its log something."""
        self.counts[effect.event] += 1
        if effect.level != "debug":
            told = " ".join(f"{key}={value}" for key, value in effect.fields.items())
            self.say(f"{host.name}: {effect.event} {told}")
        self.world.holds.notified(host, effect.event, effect.fields.get("reason"))
        if effect.event == "session_outworn" and "snapshot of its memory" in str(effect.fields):
            raise Violation(f"false alarm: {host.name} ends its session, though no memory is ever rolled back here")

    def moved_aside(self, host: Host, paths: Collection[TreePath]) -> None:
        """A joining host is about to move these paths out of its tree."""
        for entry in filter(None, map(host.store.index.get, paths)):
            if entry.dot in self.unjoined or self._is_unshared_copy_of_found(host, entry):
                own = [entry.path] if entry.kind is Kind.DIR else []
                self.carried_aside[entry.dot] = {top for top in (*own, *ancestors(entry.path)) if top in paths}

    def _is_unshared_copy_of_found(self, host: Host, entry: Entry) -> bool:
        """Whether an entry is the conflict copy of a version that this host has found, and no other host has it."""
        if not (is_copy(entry) and entry.found and entry.host == host.name):
            return False
        return all(index.get(entry.path) is None for index in self._other_indexes(host))

    def stepped(self, host: Host) -> None:
        """A step of disk work is done: look at what came to the index, and at what users can see."""
        store = host.store
        if store.noted:
            self.world.holds.note(host)
        for entry in store.noted:
            self._indexed(host, entry)
        store.noted.clear()
        for path, inode in store.shown:
            if not store.privileged and inode.kind is Kind.FILE and inode.state.mode & 0o6000:
                raise Violation(f"power: {host.name} took {path!r} with mode {inode.state.mode:o} from another host")
            if inode.kind is Kind.FILE and blake3(inode.data).digest() not in self.known:
                raise Violation(f"torn: {host.name} shows {path!r} with {len(inode.data)} bytes that nobody wrote")
        store.shown.clear()

    def _indexed(self, host: Host, entry: Entry) -> None:
        if entry.dot[1] and any(entry.author == one.name for one in self.world.hosts if one.receives):
            raise Violation(f"told: {entry.path!r} bears the name of {entry.author}, which only receives")
        own = lineage(entry.dot[0]) == lineage(host.store.index.replica)
        if own and host.number not in self.excused and entry.path not in self.farewells.touched[host.number]:
            raise Violation(f"not written: {entry.path!r} is told as by {host.name}, whose users never touched it")
        if own and entry.found and host.store.index.join is not None:
            self.unjoined.add(entry.dot)
        if entry.dot in self.unjoined and entry.host != host.name:
            self.shared_at.setdefault(entry.dot, self.world.now)
        inode = host.store.volume.live.get(entry.path)
        if entry.dot[1]:  # else it is nobody's write: what a restore undid, or what waited and gave way to a change
            self.version_log.record(host.number, as_written(entry))
            self._note_reissue(host, as_written(entry))
        elif host.receives or (inode is None and entry.deleted):
            self.gave_up(host, entry.path)
        if entry.deleted and not entry.dot[1]:
            self._unversioned.add((host.number, entry.path))
        else:
            self._unversioned.discard((host.number, entry.path))
        secured = self.secured.setdefault(host.number, {})
        secured.pop(entry.path, None)
        if inode is None and entry.deleted:
            self.buried.setdefault(host.number, set()).add(entry.path)
        elif inode is not None and not entry.deleted and host.store.observe(entry.path).look() == entry.look():
            secured[entry.path] = thing_of(inode)
            self.apart.discard((host.number, entry.path, thing_of(inode)))  # others have the same: it goes with theirs
        if not entry.dot[1] or is_conflict_copy(entry.path):
            return  # (a conflict copy bears the dot of the version that it is a copy of)
        said = self.dots.setdefault(entry.dot, (entry.path, thing_of_entry(as_written(entry))))
        if said != (entry.path, thing_of_entry(as_written(entry))):
            raise Violation(f"one dot, two versions: {entry.dot} names {said[0]!r} and {entry.path!r}, or two contents")

    def _note_reissue(self, host: Host, entry: Entry) -> None:
        """A host may take back provisional versions, and unsent ones in long vectors. Violation if a peer has them."""
        before, self._last_indexed[host.number, entry.path] = self._last_indexed.get((host.number, entry.path)), entry
        own = lineage(host.store.index.replica)
        is_silent = entry in self.silent
        self.silent.discard(entry)
        if before is None:
            return
        stands = host.store.index.get(entry.path)
        if entry.deleted and stands is not None and not stands.deleted and stands.version.covers(before.version):
            return  # a held deletion that has lost is written together with the winner
        if (host.number, entry.path) in self._unversioned and any(
            index.get(entry.path) == entry for index in self._other_indexes(host)
        ):
            return  # a restore has given the path up, and takes the version of a peer, which may lag
        is_own_write = entry.dot != before.dot and lineage(entry.dot[0]) == own
        if is_silent and before.look() == entry.look():
            if is_own_write and lineage(before.dot[0]) == own:
                self.reissued.add(entry)
        elif not (is_own_write and len(before.version.dots) >= LONG_VECTOR):
            return
        # What a user puts in a directory's place while its deletion gives way is concurrent with that directory.
        is_anew = (host.number, entry.path) in self._unversioned and not is_silent
        is_anew &= before.kind is Kind.DIR and not entry.deleted
        for replica, count in before.version.dots:
            if lineage(replica) == own and entry.version.counter(replica) < count:
                others = [one for index in self._other_indexes(host) if (one := index.get(entry.path)) is not None]
                if not is_anew and any(one.version.counter(replica) > entry.version.counter(replica) for one in others):
                    raise Violation(f"taken back: {host.name} has reissued {entry.path!r}, which a peer had committed")
                if is_silent and entry.dot == before.dot:
                    self._reissue_loser(host, (replica, count), before, entry)
                self.version_log.drop(entry.path, [one.store.index for one in self.world.hosts], host.number)

    def _reissue_loser(self, host: Host, dot: tuple[int, int], before: Entry, entry: Entry) -> None:
        """A write that has lost a merge got a new dot in the winner's vector. No index has it as an entry."""
        own = (one for one in entry.version.dots if lineage(one[0]) == lineage(dot[0]))
        new = max((one for one in own if one[1] > before.version.counter(one[0])), default=None)
        loser = next((one for one in self.versions[entry.path] if one.dot == dot), None)
        if new is not None and loser is not None:
            seen = ((replica, min(count, entry.version.counter(replica))) for replica, count in loser.version.dots)
            version = VersionVector(tuple(one for one in seen if one[1])).advance(*new)
            self.reissued.add(again := msgspec.structs.replace(loser, dot=new, version=version))
            self.versions[entry.path][again] = host.number

    def forget(self, host: Host) -> None:
        """A host's index was put back: it has dropped those of its versions that nobody else has."""
        self.tainted.add(lineage(host.store.index.replica))
        self._last_indexed = {key: one for key, one in self._last_indexed.items() if key[0] != host.number}
        self.excused.add(host.number)
        self.farewells.forget()
        for path in self.versions:
            self.version_log.drop(path, self._other_indexes(host), author=host.number)

    def gave_up(self, host: Host, path: TreePath) -> None:
        """A host drops the versions of a path that nobody else has, to get what the others have."""
        self.version_log.drop(path, self._other_indexes(host))

    def state_lost(self) -> None:
        """A host's index is lost. A path that no other index has either is dropped: a user may remove it unseen."""
        for path in self.versions:
            if not any(host.store.index.get(path) for host in self.world.hosts):
                self.version_log.drop(path, ())

    def _other_indexes(self, host: Host) -> list[Index]:
        return [other.store.index for other in self.world.hosts if other is not host]
