"""Plans the steps of a commit so that its pointers appear in their order (decision 125). It does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from l2sync.modtree import ROOT, Entry, Kind, TreePath, ancestors, link_targets, parent
from l2sync.modtree.order import must_follow
from l2sync.modtree.renames import likeness
from l2sync.modtree.repeats import write_order

from .job import Job
from .link_plan import LinkPlan

# The ranks of steps that have the same dot.
_LEADER, _BEFORE_REVEAL, _ADD, _REPLACE, _REMOVE, _LAST = range(6)


class _Turn(NamedTuple):
    dot: tuple[int, int]
    rank: int


class Steps(NamedTuple):
    """The jobs of a commit, divided. Directories are made before all of them."""

    early: list[Job]
    """By path: they are no pointers, or are in a hidden directory."""
    ordered: list[Job]
    """One after the other. The job of a directory stands for the moment in which it gets its name."""


class StepPlan:
    """The order of one commit. A renamed directory counts as one pointer, together with the pointers in it."""

    def __init__(self, entries: Iterable[Entry]) -> None:
        pointers = [entry for entry in entries if entry.is_pointer and entry.path != ROOT]
        self.needed = bool(pointers)
        """Whether the commit has a pointer."""
        self.has_only_links = all(entry.kind is Kind.LINK for entry in pointers)
        """Whether it has no other pointers. Then none concerns a new directory."""
        self._renamed = {entry.path for entry in pointers if entry.kind is Kind.DIR}
        self._tops: dict[TreePath, TreePath | None] = {ROOT: None}
        """For a directory: the topmost renamed directory at or above it."""
        self._dots: dict[TreePath, tuple[int, int]] = {}
        """For each topmost renamed directory: the lowest dot of the pointers in it."""
        for entry in pointers:
            if (top := self._top(entry.path)) is not None and not entry.deleted:
                self._dots[top] = min(write_order(entry), self._dots.get(top, write_order(entry)))

    def concerns(self, entry: Entry) -> bool:
        """Whether an entry is a pointer, or is in a renamed directory."""
        return entry.is_pointer or self._top(entry.path) is not None

    def _top(self, path: TreePath) -> TreePath | None:
        if not self._renamed:
            return None
        above = parent(path)
        if above not in self._tops:
            found = [one for one in (above, *ancestors(above)) if one in self._renamed]
            self._tops[above] = min(found, key=len, default=None)
        return self._tops[above] or (path if path in self._renamed else None)

    def steps(self, jobs: Mapping[TreePath, Job], hidden: Mapping[TreePath, TreePath], links: LinkPlan) -> Steps:
        """Divide and order the open jobs. ``hidden``: for each path in a hidden directory, that directory."""
        if not self.needed:
            return _without_pointers([jobs[path] for path in sorted(jobs)], links)
        turns: dict[TreePath, _Turn] = {}
        for path, job in jobs.items():
            if job.entry.kind is Kind.DIR:
                if hidden.get(path) == path:
                    turns[path] = _Turn(self._dot(job), _ADD)
            elif path not in hidden and (must_follow(job.entry) or _ends_directory(job)):
                rank = _ADD if job.before is None else _REPLACE
                turns[path] = _Turn(self._dot(job), _REMOVE if job.entry.deleted else rank)
        self._after_new_names(jobs, hidden, turns)
        _after_links(jobs, turns)
        if any(job.before is not None and _ends_directory(job) for job in jobs.values()):
            _after_children(jobs, turns)
        _after_leaders(jobs, hidden, links, turns)
        early = [job for path, job in sorted(jobs.items()) if path not in turns and job.entry.kind is not Kind.DIR]

        def key(path: TreePath) -> tuple[object, ...]:
            turn = turns[path]
            return turn, -path.count(b"/") if turn.rank == _REMOVE else 0, write_order(jobs[path].entry), path

        return Steps(early, [jobs[path] for path in sorted(turns, key=key)])

    def _dot(self, job: Job) -> tuple[int, int]:
        top = self._top(job.path) if self._renamed and job.path else None
        return write_order(job.entry) if top is None else self._dots[top]

    def _after_new_names(
        self, jobs: Mapping[TreePath, Job], hidden: Mapping[TreePath, TreePath], turns: dict[TreePath, _Turn]
    ) -> None:
        """What was renamed loses its old name only when it has the new one."""
        if all(job.before is None for job in jobs.values()):
            return
        arrivals: dict[tuple[int, int], tuple[int, int]] = {}
        for path, job in jobs.items():
            if not job.entry.deleted and (turn := turns.get(hidden.get(path, path))) is not None:
                face = likeness(job.entry), job.entry.mtime_ns
                arrivals[face] = max(turn.dot, arrivals.get(face, turn.dot))
        for path, job in jobs.items():
            leaves = job.entry.deleted or not (job.entry.is_pointer or job.keeps_content or job.entry.kind is Kind.DIR)
            if leaves and (old := job.before) is not None and (dot := arrivals.get((likeness(old), old.mtime_ns))):
                _delay(turns, path, dot)


def _without_pointers(jobs: list[Job], links: LinkPlan) -> Steps:
    """Only a file that replaces a directory waits, until that is empty. Then its hard links follow."""
    late = {job.path: job for job in jobs if _ends_directory(job) and not job.entry.deleted}
    late |= {job.path: job for job in jobs if links.follows(job) and links.leader(job) in late} if late else {}
    early = [job for job in jobs if job.path not in late and job.entry.kind is not Kind.DIR]
    return Steps(early, sorted(late.values(), key=links.follows))


def _ends_directory(job: Job) -> bool:
    return job.was_directory and job.entry.kind is not Kind.DIR


def _delay(turns: dict[TreePath, _Turn], path: TreePath, dot: tuple[int, int]) -> None:
    turn = _Turn(dot, _REMOVE)
    turns[path] = max(turn, turns.get(path, turn))


def _after_links(jobs: Mapping[TreePath, Job], turns: dict[TreePath, _Turn]) -> None:
    """What a link has led to is removed only after the link is changed. Dots don't tell that within one scan."""
    left: dict[bytes, tuple[int, int]] = {}
    for path, turn in turns.items():
        if (before := jobs[path].before) is not None and before.kind is Kind.LINK and not jobs[path].entry.deleted:
            for target in link_targets(before.path, before.target):
                left[target] = max(turn.dot, left.get(target, turn.dot))
    for path in [path for path in turns if jobs[path].entry.deleted] if left else ():
        for above in left.keys() & {path, *ancestors(path)}:
            _delay(turns, path, left[above])


def _after_children(jobs: Mapping[TreePath, Job], turns: dict[TreePath, _Turn]) -> None:
    """A directory is removed or replaced after what was in it."""
    for path in sorted(turns, reverse=True):
        if path != ROOT and (above := jobs.get(parent(path))) is not None and _ends_directory(above):
            _delay(turns, above.path, turns[path].dot)


def _after_leaders(
    jobs: Mapping[TreePath, Job], hidden: Mapping[TreePath, TreePath], links: LinkPlan, turns: dict[TreePath, _Turn]
) -> None:
    """A hard link is made after its leader is in place. If it can, the leader goes first instead of being awaited."""
    for path, job in jobs.items():
        if not links.follows(job) or (leader := links.leader(job)) not in turns:
            continue
        if path in hidden:
            turns[path] = _Turn(turns[hidden[path]].dot, _BEFORE_REVEAL)
        own = turns.setdefault(path, _Turn(turns[leader].dot, _LAST))
        if turns[leader].rank == _REMOVE:
            turns[path] = max(own, _Turn(turns[leader].dot, _LAST))
        elif turns[leader] >= own:
            turns[leader] = _Turn(own.dot, _LEADER)
