"""The planner: which pending entries of a tree are ready to be committed (decision 166). Pure.

All candidates count as ready at first. The `RULES` then make those wait whose conditions don't hold, until none finds
another. What is left is the largest set whose conditions hold together: entries that wait only for each other go in one
commit. docs/architecture.md has the same table.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple, TypeAlias

from l2sync.modtree import ROOT, Entry, Kind, ModTree, TreePath, ancestors, covers, link_targets, name, parent
from l2sync.modtree.moves import Move
from l2sync.modtree.opened_directory import as_directory, exposes, opens, relies_on, shows
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.paths import parents
from l2sync.modtree.renames import likeness
from l2sync.node.rights.opening_check import Verdict
from l2sync.node.tree.merge_plan import is_news
from l2sync.node.tree.pending_set import PendingSet, Reason, Record, Source, Wait


@dataclass(frozen=True, slots=True)
class Facts:
    """What the planner has to know besides the tree and the pending set. The defaults mean that nothing is special."""

    incomplete: Container[Source] = ()
    """The batches before which this node may have missed a change."""
    catching_up: Container[int] = ()
    """The sessions with which it is catching up."""
    held: Container[TreePath] = ()
    """The paths at which a candidate would undo a change that is held with a mass deletion."""
    relayed: Container[Record] = ()
    """The pointers and openings that a partial host has passed on, and that their writer will send."""
    openings: Mapping[Record, Verdict] = field(default_factory=dict)
    """The candidates that open a directory to more users, each with the state of its comparison."""
    displacing: Mapping[Record, Set[int]] = field(default_factory=dict)
    """The candidates for which a joining tree moves its files aside, each with the `likeness` of those."""
    staged: Container[Record] | None = None
    """The records whose content this commit can use. None: it can use all that the disk has."""


class PackedRecord(NamedTuple):
    """One record for the packed entries of a batch. They are committed unexamined, or split into ordinary records."""

    entries: PackedEntries
    source: Source


class Plan:
    """The next commit of a tree: each candidate is ``ready``, or has one of the ``waits``.

    Pending records that are no candidates keep the wait that they have.
    """

    def __init__(self, tree: ModTree, pending: PendingSet, candidates: Iterable[Record], facts: Facts) -> None:
        self.tree, self.pending, self.facts = tree, pending, facts
        self.ready: dict[Record, None] = dict.fromkeys(sorted(candidates, key=lambda record: record.path))
        """By path, so parents come first."""
        self.waits: dict[Record, Wait] = {}

    def wait_of(self, record: Record) -> Wait | None:
        """Why a record waits; None if it is ready so far."""
        return None if record in self.ready else self.waits.get(record, record.wait)

    def waiting_at(self, path: TreePath) -> Iterator[tuple[Record, Wait]]:
        """The records of a path that wait."""
        return self._with_waits(self.pending.at(path))

    def waiting(self) -> Iterator[tuple[Record, Wait]]:
        """All records that wait."""
        return self._with_waits(self.pending if len(self.pending) > len(self.ready) else ())

    def _with_waits(self, records: Iterable[Record]) -> Iterator[tuple[Record, Wait]]:
        return ((record, wait) for record in records if (wait := self.wait_of(record)) is not None)

    def stands(self, path: TreePath) -> bool:
        """Whether something exists at a path of the tree."""
        return (mine := self.tree.get(path)) is not None and not mine.deleted

    def admits(self, packed: PackedRecord) -> bool:
        """Whether no rule can concern a packed record: it has plain files, and deletions of those."""
        directories = parents(packed.entries.alive().paths)
        if any(_lacking_directory(self, path) or _closings(self, path) for path in directories):
            return False
        if not (deleted := packed.entries.deleted_paths()):
            return True
        source, facts = packed.source, self.facts
        if source in facts.incomplete and (source.session in facts.catching_up or any(map(self.stands, deleted))):
            return False
        pointers = ((record.entry, wait) for record, wait in self.waiting() if record.entry.is_pointer)
        return not any(wait.is_brief or pointer.kind is Kind.LINK for pointer, wait in pointers)

    def admits_move(self, move: Move) -> bool:
        """Whether no rule can concern a member of a move whose tops are ready."""
        tops, has_links = (move.source, move.target), any(one.kind is Kind.LINK for one in move.entries.exceptions)
        return not any(
            any(covers(top, record.path) for top in tops)
            or record.entry.kind is Kind.LINK
            or (has_links and not self.stands(record.path))
            for record, _ in self.waiting()
        )


_Findings: TypeAlias = Iterator[tuple[Record, Wait]]
_Rule: TypeAlias = Callable[[Plan, Collection[Record]], _Findings]
"""Finds those of the ready records that have to wait. Each of them waits before the rule goes on."""


def plan_commit(tree: ModTree, pending: PendingSet, candidates: Iterable[Record], facts: Facts) -> Plan:
    """Decide which of the candidates, which are records of the pending set, the next commit takes."""
    plan = Plan(tree, pending, candidates, facts)
    _apply(plan, RULES)
    for rule in STEPS:
        if _apply_once(plan, rule):
            _apply(plan, RULES)
    return plan


def _apply(plan: Plan, rules: Collection[_Rule]) -> None:
    """Apply the rules up to their fixed point. An earlier rule has precedence, so a wait names its first cause."""
    while plan.ready and any(_apply_once(plan, rule) for rule in rules):
        pass


def _apply_once(plan: Plan, rule: _Rule) -> bool:
    """Returns whether the rule has made a record wait."""
    before = len(plan.ready)
    for record, wait in rule(plan, list(plan.ready)):
        del plan.ready[record]
        plan.waits[record] = wait
    return len(plan.ready) < before


# --- the rules ------------------------------------------------------------------------------------


def _local_obstacles(plan: Plan, records: Collection[Record]) -> _Findings:
    """Any entry waits while a hold concerns it. A pointer, deletion or opening needs a source that vouches for it."""
    facts = plan.facts
    for record in records:
        entry, source = record.entry, record.source
        if record.path in facts.held:
            yield record, Wait(Reason.HELD)
        elif record in facts.relayed:
            yield record, Wait(Reason.RELAYED)
        elif source in facts.incomplete and must_follow(entry):
            is_harmless = not (entry.is_pointer or source.session in facts.catching_up or plan.stands(record.path))
            if not is_harmless:
                yield record, Wait(Reason.CATCH_UP)


def _directories(plan: Plan, records: Collection[Record]) -> _Findings:
    """A living entry waits for its directory."""
    lacking = cache(lambda directory: _lacking_directory(plan, directory))  # parents are decided first
    for record in records:
        if record.path != ROOT and not record.entry.deleted and (wait := lacking(parent(record.path))) is not None:
            yield record, wait


def _lacking_directory(plan: Plan, directory: TreePath) -> Wait | None:
    """Why nothing can be put into a directory. A merge revives one that was deleted, or replaced by a file."""
    for path in (directory, *ancestors(directory)):
        if path == ROOT or any(record in plan.ready for record in plan.pending.at(path)):
            break
        if (mine := plan.tree.get(path)) is not None and mine.kind is Kind.DIR:
            break
        for record, wait in plan.waiting_at(path):
            if mine is None or record.entry.kind is Kind.DIR:
                return wait.passed_on(Reason.DIRECTORY, path)
        if mine is None:
            return Wait(Reason.DIRECTORY, path)
    return None


def _unclosed_directories(plan: Plan, records: Collection[Record]) -> _Findings:
    """New content and wider rights wait for a version of a directory above that keeps users away from them.

    If that waits for an old name which a joining tree removes after this commit's rename, the content goes first, since
    the rename follows it.
    """
    left = (record for record in plan.facts.displacing if plan.wait_of(record) == Wait(Reason.NEXT_COMMIT))
    old_names = {record.path for record in left if record.entry.is_pointer}

    @cache
    def closings(directory: TreePath) -> list[tuple[Record, Wait]]:
        return [(closing, wait) for closing, wait in _closings(plan, directory) if wait.blocker not in old_names]

    for record in records if len(plan.pending) > len(records) else ():
        for closing, wait in closings(parent(record.path)) if record.path != ROOT else ():
            if _relies_on(plan, record, closing):
                yield record, wait.passed_on(Reason.CLOSING, closing.path)
                break


def _closings(plan: Plan, directory: TreePath) -> list[tuple[Record, Wait]]:
    """The waiting versions of a directory, and of those above it, that keep out a user whom the tree's let in."""
    waiting = (pair for path in (directory, *ancestors(directory)) for pair in plan.waiting_at(path))
    return [(record, wait) for record, wait in waiting if opens(as_directory(record.entry), _standing(plan, record))]


def _standing(plan: Plan, record: Record) -> Entry | None:
    """The tree's entry at a record's path. Only the root takes files without one; then anybody may get to them."""
    mine = plan.tree.get(record.path)
    return Entry(path=ROOT, kind=Kind.DIR, mode=0o777) if mine is None and record.path == ROOT else mine


def _relies_on(plan: Plan, record: Record, closing: Record) -> bool:
    """Whether a record's host had closed a directory, and a user would get to the entry because this one has not."""
    entry, source, new, old = record.entry, record.source, as_directory(closing.entry), _standing(plan, closing)
    carried = source.closed.get(closing.path)
    has_closing = carried is not None and (not carried.version.dots or is_news(plan.tree.get(closing.path), carried))
    if old is None or (source.carries_closed and not has_closing):
        return False
    if (verdict := plan.facts.openings.get(closing)) is not None and record.path in verdict.awaited:
        return False  # else all that a large job replaces would wait, to be committed at once
    mine = plan.tree.get(record.path)
    # The owner of a log may see its next line. Else that would hold up all pointers.
    reaches = exposes if mine is not None and mine.kind is Kind.FILE and mine.uid == entry.uid else shows
    return relies_on(new, mine, entry) and reaches(new, old, entry)


def _openings(plan: Plan, records: Collection[Record]) -> _Findings:
    """An opening waits for its comparison, and for what its source has removed, replaced or narrowed below it."""
    for record in reversed(list(filter(plan.facts.openings.__contains__, records))):
        verdict = plan.facts.openings[record]
        if not verdict.is_compared:
            yield record, Wait(Reason.COMPARISON, is_brief=True)
            continue
        unready = (path for path in verdict.awaited if any(plan.waiting_at(path)))
        if (blocker := verdict.blocker or min(unready, default=None)) is not None:
            cause = next((wait for _, wait in plan.waiting_at(blocker)), Wait(Reason.OPENING, is_brief=True))
            yield record, cause.passed_on(Reason.OPENING, blocker)


def _old_names(plan: Plan, records: Collection[Record]) -> _Findings:
    """The old name of a moved file stays while its new name waits. Else this host would have neither (decision 127)."""
    displacing = plan.facts.displacing
    removals = [record for record in records if record in displacing or _is_move(record.entry)]
    if not removals or not (new_names := _new_names(plan)):
        return
    for record in removals:
        keys = [*displacing.get(record, ())] or _keys_of_old_name(plan, record)
        found = (new_names[key] for key in keys if key in new_names)
        if (new := next((pair for pair in found if pair[0].path != record.path), None)) is not None:
            yield record, new[1].passed_on(Reason.NEW_NAME, new[0].path)


def _is_move(entry: Entry) -> bool:
    # The source of a rename onto another file is not marked as moved, since something is lost. But it is a pointer.
    return entry.deleted and entry.is_pointer


def _keys_of_old_name(plan: Plan, record: Record) -> list[int | bytes]:
    """The keys in `_new_names` under which the file that a deletion removes may be found."""
    if (mine := plan.tree.get(record.path)) is None or mine.deleted:
        return []
    return [likeness(mine), name(mine.path)] if record.entry.moved and mine.kind is not Kind.DIR else [likeness(mine)]


def _new_names(plan: Plan) -> dict[int | bytes, tuple[Record, Wait]]:
    """The waiting records that may be the new name of a file, by their likeness.

    Those in a waiting directory are also listed by their name, in case they were written after the move.
    """
    found = dict[int | bytes, tuple[Record, Wait]]()
    for record, wait in plan.waiting():
        if record.entry.deleted or record in plan.facts.displacing:
            continue
        keys: list[int | bytes] = [key for key in (likeness(record.entry), record.first_likeness) if key is not None]
        if (mine := plan.tree.get(record.path)) is not None and not mine.deleted and likeness(mine) in keys:
            continue
        if wait.reason is Reason.DIRECTORY and wait.error:
            keys.append(name(record.path))
        found.update(dict.fromkeys(keys, (record, wait)))
    return found


def _link_targets(plan: Plan, records: Collection[Record]) -> _Findings:
    """A symbolic link waits for the older new paths at and below its target."""
    if not (links := [record for record in records if record.entry.kind is Kind.LINK]):
        return
    lacking = dict[bytes, tuple[Record, Wait]]()
    for record, wait in plan.waiting():
        if not (record.entry.deleted or plan.stands(record.path)):
            for place in filter(None, (record.path, *ancestors(record.path))):
                if place in lacking and lacking[place][0].since <= record.since:
                    break
                lacking[place] = record, wait
    for link in links if lacking else ():
        found = (lacking[target] for target in link_targets(link.path, link.entry.target) if target in lacking)
        older = (pair for pair in found if pair[0].since <= link.source.arrival and pair[0].path != link.path)
        if (first := next(older, None)) is not None:
            yield link, first[1].passed_on(Reason.TARGET, first[0].path)


def _old_targets(plan: Plan, records: Collection[Record]) -> _Findings:
    """What a symbolic link leads to stays while the link's older change waits, as the live release of a site must."""
    if not (deletions := [record for record in records if record.entry.deleted]):
        return
    links = dict[bytes, tuple[Record, Wait]]()
    for record, wait in plan.waiting():
        if record.entry.kind is Kind.LINK and (mine := plan.tree.get(record.path)) and mine.kind is Kind.LINK:
            links.update(dict.fromkeys(filter(None, link_targets(mine.path, mine.target)), (record, wait)))
    for deletion in deletions if links else ():
        found = (links[path] for path in (deletion.path, *ancestors(deletion.path)) if path in links)
        older = (pair for pair in found if pair[0].since <= deletion.source.arrival and pair[0].path != deletion.path)
        if (link := next(older, None)) is not None:
            yield deletion, link[1].passed_on(Reason.LINK, link[0].path)


def _order(plan: Plan, records: Collection[Record]) -> _Findings:
    """A pointer waits for all older entries whose wait is brief, and a deletion for the pointers among those.

    A blocked opening holds up nothing, as a lock may keep it for hours. A comparison holds up only its own source.
    """
    if not (followers := [record for record in records if must_follow(record.entry)]):
        return
    oldest = dict[tuple[bool, int | None], Record]()
    for record, wait in plan.waiting():
        if wait.is_brief and (wait.reason is not Reason.OPENING or record.entry.is_pointer):
            key = record.entry.is_pointer, record.source.session if wait.reason is Reason.COMPARISON else None
            if key not in oldest or record.since < oldest[key].since:
                oldest[key] = record
    for record in followers if oldest else ():
        kinds = (True, False) if record.entry.is_pointer else (True,)
        found = (oldest.get((is_pointer, session)) for is_pointer in kinds for session in (None, record.source.session))
        if blocker := next((other for other in found if other and other.since <= record.source.arrival), None):
            yield record, Wait(Reason.ORDER, blocker.path, is_brief=True)


RULES: tuple[_Rule, ...] = (
    _local_obstacles,
    _directories,
    _unclosed_directories,
    _openings,
    _old_names,
    _link_targets,
    _old_targets,
    _order,
)
"""The conditions of an entry. Each only gets harder to meet as more records wait."""


# --- what is ready, but takes another commit ------------------------------------------------------


def _content(plan: Plan, records: Collection[Record]) -> _Findings:
    """A file needs its content. What was staged with another batch can be used only by a commit of its own."""
    staged = plan.facts.staged
    for record in records:
        if record.is_staged and (staged is None or record in staged):
            continue
        if record.needs_content(plan.tree):
            reason = Reason.NEXT_COMMIT if record.is_staged else Reason.CONTENT
            yield record, Wait(reason, is_brief=record.is_staged or not record.was_missed)


def _after_mixed_changes(plan: Plan, records: Collection[Record]) -> _Findings:
    """A change of a directory that both admits and shuts out users goes after the removals, and before new content.

    If a removal has to follow a pointer, which follows the new content, all go together. The content is first then.
    """
    mixed = {
        record.path: record
        for record, verdict in plan.facts.openings.items()
        if record in plan.ready and verdict.awaited and opens(as_directory(record.entry), _standing(plan, record))
    }
    if mixed and any(record.entry.is_pointer for record in records):
        ordered = {record.path for record in records if must_follow(record.entry)}
        awaited = (verdict.awaited for verdict in plan.facts.openings.values())
        if not (ordered.isdisjoint(mixed) and all(map(ordered.isdisjoint, awaited))):
            return
    for record in records if mixed else ():
        above = (mixed[path] for path in ancestors(record.path) if path in mixed)
        if (closing := next((other for other in above if _relies_on(plan, record, other)), None)) is not None:
            yield record, Wait(Reason.CLOSING, closing.path, is_brief=True)


def _after_new_names(plan: Plan, records: Collection[Record]) -> _Findings:
    """A joining tree moves files aside before the commit. So an old name among them waits for the one after."""
    if not (displacing := plan.facts.displacing):
        return
    files = (record.entry for record in records if record not in displacing)
    coming = {
        likeness(entry) for entry in files if entry.kind not in (Kind.DIR, Kind.TOMBSTONE) and _is_new(plan, entry)
    }
    for record in filter(displacing.__contains__, records):
        if (record.entry.moved and coming) or not coming.isdisjoint(displacing[record]):
            yield record, Wait(Reason.NEXT_COMMIT)


def _is_new(plan: Plan, entry: Entry) -> bool:
    return (mine := plan.tree.get(entry.path)) is None or not mine.same_content(entry)


STEPS: tuple[_Rule, ...] = (_content, _after_mixed_changes, _after_new_names)
"""Divide what is ready into commits. Each is applied once, after the `RULES`."""
