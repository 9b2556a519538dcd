"""When all is quiet again: what must hold of every node's tree, judged from what was written down."""

from __future__ import annotations

from functools import reduce
from itertools import permutations
from operator import or_

import msgspec
from blake3 import blake3

from l2sync.modtree import ROOT, Entry, Kind, TreePath, ancestors, as_written, name, parent
from l2sync.modtree.merge import is_conflict_copy, is_copy
from l2sync.modtree.replicas import lineage
from l2sync.modtree.rights_version import has_merge_mark, was_confined

from .busy import no_batch_given_up
from .host import Host
from .ledger import Instance, Thing, Violation, thing_of
from .plan import EPOCH, MS, SECOND, wall_offset
from .store import CHUNK, look_of
from .world import World


def judge(world: World) -> None:
    """Raises Violation."""
    hosts = world.hosts
    for host in hosts:
        _index_and_disk_agree(host)
        _nothing_left(host)
    first = hosts[0].store.index.entries
    for host in hosts[1:]:
        for path in sorted(first.keys() | host.store.index.entries.keys()):
            if first.get(path) != host.store.index.get(path):
                raise Violation(
                    f"not equal: {path!r} is {_told(first.get(path))} at web0, "
                    f"{_told(host.store.index.get(path))} at {host.name}"
                )
    _nothing_lost(world)
    _nothing_lost_apart(world)
    _as_the_rules_say(world)
    _gone_for_good(world)
    no_batch_given_up(world)
    world.holds.judge()


def _gone_for_good(world: World) -> None:
    """What was deleted by who knew all of it, and touched by nobody since, stands nowhere."""
    for host in world.hosts:
        for path in sorted(host.store.volume.live.keys() & world.ledger.farewells.gone.keys()):
            who = world.ledger.farewells.gone[path]
            raise Violation(f"came back: {path!r} stands at {host.name}; {who} deleted it, and nobody touched it since")


def _told(entry: Entry | None) -> str:
    if entry is None:
        return "unknown"
    return (
        f"{entry.kind.name} {entry.size} B mode {entry.mode:o} mtime {entry.mtime_ns} by {entry.author} {entry.version}"
    )


# --- one host --------------------------------------------------------------------------------------


def _index_and_disk_agree(host: Host) -> None:
    store, node = host.store, host.node
    assert node is not None
    for path in sorted(set(store.volume.live) | set(store.index.entries)):
        if store.observe(path).look() != look_of(store.index.get(path)):
            raise Violation(f"index and disk differ at {host.name}: {path!r}")
        if node.trees[store.name].tree.get(path) != store.index.get(path):
            raise Violation(f"index and node differ at {host.name}: {path!r}")


def _nothing_left(host: Host) -> None:
    node = host.node
    assert node is not None
    waiting = {
        "staged batches": len(host.store.staged),
        "incoming batches": len(node.incoming_batches.batches),
        "outgoing batches": len(node.outgoing_batches.batches),
        "locks": len(node.cluster.locks),
        "journal": len(host.store.index.journal),
        "unanswered messages": len(node.cluster.messenger.tracker.by_serial),
        "messages in queues": node.cluster.messenger.backlog(),
        "bytes not stored": node.incoming_batches.staging.backlog,
        "commits": len(node.incoming_batches.commits.commit_queue),
    }
    for what, count in waiting.items():
        if count:
            raise Violation(f"left over at {host.name}: {count} {what}")
    if host.longest_queue > 20_000:
        raise Violation(f"unbounded: {host.longest_queue} effects at once at {host.name}")


# --- nothing lost ----------------------------------------------------------------------------------


def _is_copy_of(copy: TreePath, path: TreePath) -> bool:
    if not is_conflict_copy(copy) or parent(copy) != parent(path):
        return False
    stem = name(path).partition(b".conflict-")[0]  # a copy of a copy is named as one of the first file
    shortened = stem.rpartition(b".")[0] or stem
    return name(copy).startswith((stem, shortened))


def _nothing_lost(world: World) -> None:
    ledger = world.ledger
    standing: set[Instance] = {(path, thing_of(inode)) for path, inode in world.hosts[0].store.volume.live.items()}
    by_thing: dict[object, list[TreePath]] = {}
    for path, thing in standing:
        by_thing.setdefault(thing, []).append(path)
    ended: dict[object, list[TreePath]] = {}
    for path, thing in ledger.ended:
        ended.setdefault(thing, []).append(path)
    for (path, thing), who in ledger.made.items():
        if (path, thing) in standing:
            continue
        if any(one == path or _is_copy_of(one, path) for one in ended.get(thing, ())):
            continue
        if thing[0] is not Kind.DIR and any(_is_copy_of(one, path) for one in by_thing.get(thing, ())):
            continue
        if thing[0] is Kind.DIR and _found_before_a_deletion(world, path):
            continue
        if thing[0] is not Kind.DIR and _replaced_as_the_clusters(world, path, thing):
            continue
        raise Violation(f"lost: {thing[0].name} {path!r} of {who}, which nobody replaced")


def _replaced_as_the_clusters(world: World, path: TreePath, thing: Thing) -> bool:
    """Whether users have replaced all versions with this content, but for equal ones that joining hosts found.

    Such a version is the cluster's after the first merge (decision 72), and so ends with the cluster's.
    """
    if (path, thing) not in world.ledger.ended_for_members:
        return False
    log = world.ledger.version_log
    versions = log.surviving(path) if path in log.written else {}
    equal = [one for one in versions if _holds(one, thing)]
    replaced = {one.dot for one in equal if any(_saw(other, one) and not _holds(other, thing) for other in versions)}
    found = [one for one in equal if one.dot not in replaced]
    if not found:  # a held deletion is made when its hold ends, and includes what was merged meanwhile
        merged = [one for one in log.indexed.get(path, ()) if one.dot in replaced]
        found = [one for one in equal if one.dot in world.ledger.unjoined]
        return bool(found) and all(
            any(other.dot != one.dot and _saw(other, one) for other in merged)
            and any(other.deleted and _saw(other, one) for other in versions)
            for one in found
        )
    return all(
        one.dot in world.ledger.unjoined
        and any(merged.dot in replaced and _saw(merged, one) for merged in log.indexed[path])
        for one in found
    )


def _found_before_a_deletion(world: World, path: TreePath) -> bool:
    """Whether only joining hosts had a directory at a path, and each has lost to a deletion that made it stale."""
    log = world.ledger.version_log
    found = [one for one in log.surviving(path) if one.kind is Kind.DIR] if path in log.written else []
    deletions = [one for one in log.indexed.get(path, ()) if one.deleted]
    return bool(found) and all(
        any(_saw(gone, one) and _is_stale(world, one, gone) for gone in deletions) for one in found
    )


def _is_stale(world: World, found: Entry, deletion: Entry) -> bool:
    """Whether a joining host found a version, and a deletion came after its last change, but before it was shared."""
    deleted_at, shared_at = (deletion.deleted_at or 0) * SECOND, world.ledger.shared_at.get(found.dot)
    if shared_at is not None and deleted_at > EPOCH + shared_at + _clock_lead(world, found.host):
        return False
    return found.dot in world.ledger.unjoined and found.mtime_ns <= max(deletion.mtime_ns, deleted_at)


def _clock_lead(world: World, host_name: str) -> int:
    """The most (ns) that a host's idea of the time of day is ever ahead of the world's."""
    own = [op for op in world.scenario.operations if world.hosts[op.host].name == host_name]
    dates = (wall_offset(op) for op in own if op.do == "date")
    return max([0, *dates]) + sum(op.size * MS for op in own if op.do == "jump")


def _holds(entry: Entry, thing: Thing) -> bool:
    if entry.kind is not Kind.FILE:
        return thing == (entry.kind, entry.target)
    return entry.size <= CHUNK and thing == (entry.kind, entry.chunks[:32] or blake3(b"").digest())


def _nothing_lost_apart(world: World) -> None:
    """What users made where nothing is told stands there, or was set aside."""
    for number, path, thing in sorted(world.ledger.apart, key=repr):
        host = world.hosts[number]
        inode = host.store.volume.live.get(path)
        if (inode is None or thing_of(inode) != thing) and thing not in host.aside:
            raise Violation(f"lost: {thing[0].name} {path!r}, which a user of {host.name} made where nothing is told")


# --- the rules of the merger, told once more -------------------------------------------------------


def _saw(one: Entry, other: Entry) -> bool:
    """Whether who wrote one had the other before him."""
    replica, counter = other.dot
    return one.dot != other.dot and dict(one.version.dots).get(replica, 0) >= counter


def _attribute_clock(entry: Entry) -> int:
    """How often the attributes of a directory at this path had been changed."""
    return entry.version.counter((1 << 64) - 1)


def _rank(entry: Entry) -> tuple[object, ...]:
    kinds = {Kind.DIR: 4, Kind.FILE: 3, Kind.LINK: 2, Kind.TOMBSTONE: 0}
    return (
        kinds[entry.kind],
        not entry.found,
        _attribute_clock(entry) * (entry.kind is Kind.DIR),
        entry.mtime_ns,
        entry.dot,
    )


def _beat(one: Entry, other: Entry, written: dict[tuple[int, int], Entry]) -> bool:
    """Whether the other had lost already, to a version that this one then replaced."""
    return any(
        _saw(one, third) and not _saw(third, other) and not _saw(other, third) and _rank(third) > _rank(other)
        for third in written.values()
        if third.dot != other.dot
    )


def _lost(one: Entry, other: Entry) -> bool:
    """Whether one lost to the other, which it had not been written in place of."""
    return _rank(one) < _rank(other) and not _saw(one, other)


def _outlived(stands: Entry, wanted: Entry, latest: list[Entry]) -> bool:
    """Whether a directory that somebody replaced stands with the attributes that it had before.

    On one node it had beaten the wanted version; on others, what replaced it had lost to that one already. Each of
    the two then knows of the other's end, and the greater one stands.
    """
    both = stands.kind is Kind.DIR and _rank(stands) > _rank(wanted)
    return both and any(_saw(one, stands) and _rank(one) < _rank(wanted) for one in latest)


def _inherited_a_lead(world: World, stands: Entry, wanted: Entry, latest: list[Entry]) -> bool:
    """Whether a directory outranks the wanted one with the clock of a version that it beats regardless of that.

    A replaced version counts only if the directory has met it before the wanted one.
    """
    own = next((one for one in latest if one.dot == stands.dot and one.kind is wanted.kind is Kind.DIR), None)
    if own is None or own is wanted:
        return False
    log = world.ledger.version_log
    before = [one for one in log.indexed[own.path] if one.dot == own.dot and not _saw(one, wanted)]
    met = [one for one in log.surviving(own.path) if any(_saw(merged, one) for merged in before)]
    beaten = (one for one in (*latest, *met) if one.kind is not Kind.DIR or (one.found and not own.found))
    merged = (own.version.join(one.version) for one in beaten)
    return any(_rank(msgspec.structs.replace(own, version=version)) > _rank(wanted) for version in merged)


def _all_lost(world: World, stands: Entry, latest: list[Entry], written: dict[tuple[int, int], Entry]) -> bool:
    """Whether a replaced version stands because each of the latest has lost a merge on some node.

    Each lost there to a version whose replacement that node didn't know: to a greater one, unless it was found itself.
    No deletion is undone that way.
    """
    successors = [one for one in latest if _saw(one, stands)]
    if stands.dot not in written or not successors or any(one.deleted for one in successors):
        return False
    merged = [one for one in world.ledger.version_log.indexed[stands.path] if one.dot in written]
    alive = (one for one in latest if not one.deleted and not _gave_way(world, one))
    return all(any(_saw(other, one) and _lost(one, written[other.dot]) for other in merged) for one in alive)


def _deferred(world: World, found: Entry, stands: Entry, final: dict[TreePath, Entry]) -> bool:
    """Whether a version that a joining host found may have given way to what stands, whatever their ranks."""
    if found.dot == stands.dot or not stands.deleted:
        return found.dot != stands.dot and not _saw(found, stands)
    emptied = found.kind is Kind.DIR and any(path != ROOT and parent(path) == found.path for path in final)
    beaten_by = (one for one in world.ledger.version_log.indexed[found.path] if one.deleted and _saw(one, found))
    return emptied or any(_is_stale(world, found, one) for one in (stands, *beaten_by)) or _gave_way(world, found)


def _gave_way(world: World, found: Entry) -> bool:
    """Whether a file or link that a joining host found has lost a merge to a concurrent one, whatever their ranks."""
    if found.dot not in world.ledger.unjoined or found.kind not in (Kind.FILE, Kind.LINK):
        return False
    log = world.ledger.version_log
    winners = {one.dot for one in log.indexed[found.path] if not one.deleted and _saw(one, found)}
    return any(one.dot in winners and not _saw(one, found) and not _saw(found, one) for one in log.written[found.path])


def _went_aside_with_its_directory(world: World, found: Entry) -> bool:
    """Whether a joining host has moved a version aside with a directory at whose path somebody had a file or a link."""
    places, versions = world.ledger.carried_aside.get(found.dot, ()), world.ledger.versions
    return any(one.kind in (Kind.FILE, Kind.LINK) for place in places for one in versions.get(place, ()))


def _only_chmod_of(world: World, chmod: Entry, other: Entry) -> bool:
    """Whether a version has changed only the mode of content that the other's author had before him."""
    content = world.ledger.version_log.chmods.get(chmod.dot)
    return content is not None and other.version.counter(content[0]) >= content[1]


def _content_had_lost(world: World, chmod: Entry, other: Entry) -> bool:
    """Whether the content of which a version has changed only the mode had lost to the other, before they met."""
    merges = (merged for merged in world.ledger.version_log.indexed[chmod.path] if merged.dot == other.dot)
    return any(_only_chmod_of(world, chmod, merged) and not _saw(merged, chmod) for merged in merges)


def _includes_unknown_edit(world: World, chmod: Entry, other: Entry) -> bool:
    """Whether a version includes an edit that the other's author never had. It may then count as that edit."""
    log = world.ledger.version_log
    edits = (one for one in log.written[chmod.path] if one.kind is Kind.FILE and one.dot not in log.chmods)
    return any(_saw(chmod, edit) and not _saw(other, edit) and edit.dot != other.dot for edit in edits)


def _without_chmods(world: World, latest: list[Entry], stands: Entry | None) -> list[Entry]:
    """The versions that may stand. A chmod yields to a concurrent edit, touch or deletion of the same file.

    It need not if that was made on a host that had yet to join, and so defers to the cluster.
    """

    def yields(one: Entry, other: Entry) -> bool:
        if stands is not None and stands.dot == one.dot and other.dot in world.ledger.unjoined:
            return False
        if stands is not None and stands.dot == one.dot and _includes_unknown_edit(world, one, other):
            return False
        if stands is not None and stands.dot == other.dot != one.dot and _content_had_lost(world, one, other):
            return True
        return (
            _only_chmod_of(world, one, other) and not _only_chmod_of(world, other, one) and one.look() != other.look()
        )

    return [one for one in latest if not any(yields(one, other) for other in latest)] or latest


def _withheld(world: World, entry: Entry) -> int:
    """The mode bits that a confined entry may lose: those of a class that a directory above it has kept out."""
    is_derived = entry.found and is_copy(entry) and has_merge_mark(entry.version)  # as the copy of a confined file is
    if not (was_confined(entry, None) or is_derived):
        return 0
    log = world.ledger.version_log
    modes = (one.mode for path in ancestors(entry.path) for one in log.written.get(path, ()) if one.kind is Kind.DIR)
    return reduce(or_, (bits for mode in modes for bits in (0o070, 0o007) if not mode & bits & 0o011), 0)


def _concurrent(wanted: Entry, written: list[Entry], merges: list[Entry]) -> list[Entry]:
    """The members' versions that were in a conflict which the author of the wanted one has missed.

    He has also missed it if he knew both, but not what another host has made of one. ``merges``: all results.
    """
    missed = {one.dot for one in merges if one.dot != wanted.dot and has_merge_mark(one.version, wanted.version)}

    def knew(one: Entry) -> bool:
        return _saw(wanted, one) and one.dot not in missed

    kinds = (wanted.kind, Kind.TOMBSTONE) if wanted.kind in (Kind.FILE, Kind.DIR) else ()
    rivals = written if wanted.kind is Kind.DIR else [one for one in written if one.kind in kinds]
    pairs = ((one, other) for one, other in permutations(rivals, 2) if one.kind in kinds)
    conflicts = ((one, other) for one, other in pairs if not _saw(one, other) and not _saw(other, one))
    return [one for one, other in conflicts if not one.found and not (knew(one) and knew(other))]


def _merged_mode(world: World, stands: Entry, wanted: Entry, written: list[Entry]) -> int:
    """The wanted mode, with those differences of what stands that a concurrent version or a confinement explains.

    A bit may go if such a version lacks it, and come if one has it.
    """
    others = _concurrent(wanted, written, []) + _replaced_by_files(wanted, written)
    others += _originals(world, wanted.path) if is_copy(wanted) else []
    narrowing = _concurrent(wanted, written, list(world.ledger.version_log.indexed[wanted.path]))
    narrowing += _replaced_by_links(wanted, written)
    deniable = reduce(or_, (~one.mode & 0o7777 for one in others + narrowing), _withheld(world, stands))
    grantable = reduce(or_, (one.mode for one in others if not one.deleted), 0)
    return wanted.mode & ~(deniable & ~stands.mode) | grantable & stands.mode


def _replaced_by_files(wanted: Entry, written: list[Entry]) -> list[Entry]:
    """The directories that a file has replaced concurrently with a wanted one. One may linger with its rights."""
    files = [entry for entry in written if entry.kind in (Kind.FILE, Kind.LINK) and not _saw(wanted, entry)]
    directories = (entry for entry in written if entry.kind is wanted.kind is Kind.DIR and not entry.found)
    return [directory for directory in directories if any(_saw(file, directory) for file in files)]


def _replaced_by_links(wanted: Entry, written: list[Entry]) -> list[Entry]:
    """The files that a link has replaced concurrently with a wanted one. They count as that link's deletion does."""
    links = [entry for entry in written if entry.kind is Kind.LINK and not _saw(wanted, entry)]
    files = (entry for entry in written if entry.kind is wanted.kind is Kind.FILE and not entry.found)
    return [file for file in files if any(_saw(link, file) and not _saw(link, wanted) for link in links)]


def _originals(world: World, copy: TreePath) -> list[Entry]:
    """The members' versions of the file of which a path is a conflict copy."""
    found = (entries for path, entries in world.ledger.versions.items() if _is_copy_of(copy, path) and path != copy)
    return [one for entries in found for one in entries if one.kind in (Kind.FILE, Kind.TOMBSTONE) and not one.found]


def _as_the_rules_say(world: World) -> None:
    """Of the versions as they were written, the one stands that no later one has seen; of several, the greatest."""
    final, tainted = world.hosts[0].store.index.entries, world.ledger.tainted
    for path in sorted(world.ledger.versions):
        entries = world.ledger.version_log.surviving(path)
        written: dict[tuple[int, int], Entry] = {}
        for entry in entries:
            known = written.get(entry.dot)
            # Nodes may copy a loser before and after it was narrowed. Both have one version, and the wider stays.
            if known and known.version == entry.version and is_conflict_copy(path) and entry.mode < known.mode:
                continue
            if known is None or known.version.covers(entry.version):
                written[entry.dot] = entry
        heard = {lineage(replica) for entry in entries for replica, _ in entry.version.dots}
        if not written or heard & tainted:
            continue  # of a state that fell back, not everything is known
        latest = [e for e in written.values() if not any(_saw(other, e) for other in written.values())]
        if not latest:
            raise Violation(f"in a circle: each version of {path!r} was written in knowledge of another")
        latest = _without_chmods(world, latest, final.get(path))
        wanted, stands = max(latest, key=_rank), final.get(path)
        if stands is not None and stands.lingers:
            if not any(parent(other) == path and not one.deleted for other, one in final.items() if other != ROOT):
                raise Violation(f"outlasts: {path!r} was deleted, and stands though nothing lives in it")
            stands = as_written(stands)
        in_tree = [one for one in latest if not _went_aside_with_its_directory(world, one)]
        if stands is None and not in_tree:
            continue
        if stands is not None and in_tree and stands.dot not in world.ledger.carried_aside:
            latest, wanted = in_tree, max(in_tree, key=_rank)
        if stands is not None and wanted.dot in world.ledger.unjoined:
            latest = [
                e for e in latest if not (e.dot in world.ledger.unjoined and _deferred(world, e, stands, final))
            ] or latest
            wanted = max(latest, key=_rank)
        if stands is not None and stands.deleted and wanted.deleted:
            continue  # nobody sees which of several deletions it was
        if stands is None and all(world.hosts[first].receives for first in entries.values()):
            continue  # a user removed it where nothing is told, and nobody else ever had it
        if stands is not None and not stands.dot[1]:
            continue  # a restore gave up what only this node had known
        # Where deletions alone are left, whoever replaced a version knew it: nothing excuses one that stands.
        if (
            stands is not None
            and not wanted.deleted
            and any(_beat(e, wanted, written) for e in latest if e.dot == stands.dot or _lost(e, stands))
        ):
            continue  # it had lost to what stands, or to what was replaced by what lost to what stands
        if stands is not None and (_outlived(stands, wanted, latest) or _all_lost(world, stands, latest, written)):
            continue
        if stands is not None and _inherited_a_lead(world, stands, wanted, latest):
            continue
        if stands is not None and stands.mode != wanted.mode:
            wanted = msgspec.structs.replace(wanted, mode=_merged_mode(world, stands, wanted, list(written.values())))
        if stands is None or stands.dot != wanted.dot or stands.look() != wanted.look():
            raise Violation(f"wrong winner: {path!r} is {_told(stands)}, the rules say {_told(wanted)}")
