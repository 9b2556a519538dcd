"""The plan of a point-in-time restore: which paths change, in which order, and which must not. It does no I/O.

Invariant: nothing comes back for a user whom the directories above it kept out at the time, and no directory is opened
around a path that stays as it is now.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import IntEnum, auto
from functools import cache

from msgspec.structs import replace

from l2sync.base.display_path import display_path
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    TreePath,
    ancestors,
    covers,
    directories_above,
    link_targets,
    name,
    only_time,
    parent,
)
from l2sync.modtree.access import OPEN, Access
from l2sync.modtree.opened_directory import admits_others, is_closed, opens
from l2sync.modtree.repeats import write_order
from l2sync.schema.history import Action
from l2sync.store.history.exposure import opened_level
from l2sync.store.index.undo_log import ABSENT, UNKNOWN, existed
from l2sync.store.staging.checked_directories import directory_name

from .past import Past, entry_of
from .selection import Selection

_DIR = Kind.DIR
_IGNORED = "this host ignores it: undo it on a host that doesn't"
NOT_ARRIVED = "this host has not received that change: undo it on the host that made it"


class Phase(IntEnum):
    """The order of the steps: what makes files visible comes after them, and deletions after that."""

    DIRECTORIES = auto()
    FILES = auto()
    RENAMED_FILES = auto()
    LINKS = auto()
    DELETIONS = auto()
    OPENINGS = auto()


@dataclass(slots=True)
class Step:
    """The change of one path. ``wanted``: None to delete it. ``old``: its entry now, which may be a tombstone.

    ``source``: the host that has the content. ``error``: why the path stays as it is. ``changed_since``: that is
    because of a change after the deployment that is undone.
    """

    path: TreePath
    wanted: Entry | None
    old: Entry | None
    action: Action
    phase: Phase
    source: str = ""
    error: str = ""
    changed_since: bool = False

    @property
    def is_minor(self) -> bool:
        """Whether it only sets the time of a directory."""
        wanted, old = self.wanted, self.old
        return wanted is not None and wanted.kind is _DIR and old is not None and only_time(wanted, old)

    @property
    def content(self) -> Entry | None:
        """The file whose content it needs."""
        return self.wanted if self.action != "attributes" and self.wanted and self.wanted.chunks else None


def _is_missing(entry: Entry | None) -> bool:
    return entry is None or entry.deleted or entry.lingers


def _step(path: TreePath, wanted: Entry | None, old: Entry | None) -> Step | None:
    is_there = old is not None and not old.deleted
    if wanted is None:
        return Step(path, None, old, "delete", Phase.DELETIONS) if old and is_there and not old.lingers else None
    action: Action = "create" if not (old and is_there) else "attributes" if wanted.same_content(old) else "replace"
    if old is not None and action == "attributes" and wanted.same_state(old) and not old.lingers:
        return None
    if wanted.kind is _DIR:
        phase = Phase.OPENINGS if opens(old, wanted) else Phase.DIRECTORIES
    elif old is not None and old.kind is _DIR:
        phase = Phase.DELETIONS  # the directory has to be empty first
    elif wanted.kind is Kind.LINK:
        phase = Phase.LINKS
    else:
        phase = Phase.RENAMED_FILES if old and is_there and old.is_pointer else Phase.FILES
    return Step(path, wanted, old, action, phase)


def _order(step: Step) -> tuple[object, ...]:
    if step.phase is Phase.DELETIONS:
        return step.phase, -step.path.count(b"/"), step.path
    if step.phase in (Phase.RENAMED_FILES, Phase.LINKS):  # new names first, then as the deployment has switched them
        model = step.wanted if step.action == "create" else step.old
        return step.phase, step.action != "create", model and write_order(model), step.path
    return step.phase, step.path


def _targets(entry: Entry | None) -> Iterable[bytes]:
    return link_targets(entry.path, entry.target) if entry is not None and entry.kind is Kind.LINK else ()


class Plan:
    """The steps that make the selected paths what they were.

    ``rows``: the index's entries at the paths of ``past``, and above them. ``absent``: a host that may have made a
    deleted directory again, unknown to this one.
    """

    def __init__(self, selection: Selection, past: Past, rows: Mapping[TreePath, bytes], absent: str | None) -> None:
        self.past, self._absent = past, absent
        self._now = {path: entry_of(packed) for path, packed in rows.items()}
        self._then: dict[TreePath, Entry | None] = {}
        for path, image in past.images.items():
            if image != UNKNOWN:
                entry = entry_of(image) if existed(image) else None
                self._then[path] = replace(entry, size=0) if entry is not None and entry.lingers else entry
        self.steps = {step.path: step for step in sorted(self._steps(selection, rows), key=_order)}
        if all(step.is_minor for step in self.steps.values()):
            self.steps = {}
        if past.results and not selection.force:
            self._leave_changed(rows)
        self._check_directories()

    def _steps(self, selection: Selection, rows: Mapping[TreePath, bytes]) -> Iterator[Step]:
        top, results = selection.top, self.past.results
        if results:
            needed = directories_above(filter(self._then.get, results)) if selection.force else set()
        else:
            needed = {top, *ancestors(top)} if self._then.get(top) is not None else set()
        for path in results.keys() - self.past.images.keys():
            yield Step(path, None, None, "replace", Phase.FILES, error=_IGNORED)
        for path, image in self.past.images.items():
            old = self._now.get(path)
            if not (path in results if results else covers(top, path)):
                is_selected = path in needed and _is_missing(old)
            else:
                is_selected = not selection.only_missing or (top in needed and _is_missing(old))
            if not is_selected or selection.excludes(path):
                continue
            if results.get(path, image) != image == rows.get(path, ABSENT):
                yield Step(path, None, old, "replace", Phase.FILES, error=NOT_ARRIVED)
            elif image == UNKNOWN:
                error = "it changes too often for its state at that time to be known: see l2sync versions"
                yield Step(path, None, old, "replace", Phase.FILES, error=error)
            elif (step := _step(path, self._then[path], old)) is not None and (path != ROOT or step.wanted):
                yield step

    def _leave_changed(self, rows: Mapping[TreePath, bytes]) -> None:
        """Give up the steps whose paths are not as the deployment has left them. A change that was undone is none."""
        for path, step in self.steps.items():
            result = self.past.results[path]
            if step.error or step.is_minor or result == rows.get(path, ABSENT):
                continue
            left = entry_of(result) if result != UNKNOWN and existed(result) else None
            if step.old is None or _is_missing(step.old):
                is_same, what = result != UNKNOWN and _is_missing(left), "deleted"
            else:
                is_same, what = left is not None and only_time(left, step.old), "changed"
            if not is_same:
                who = f" on {step.old.host}" if step.old is not None else ""
                step.error, step.changed_since = f"it was {what}{who} after that deployment", True
        self._leave_repositories()

    def _leave_repositories(self) -> None:
        """Leave all of a git repository if any of it was changed since, as by `git status`: it needs the objects."""
        changed = (path for path, step in self.steps.items() if step.changed_since)
        if tops := {top for path in changed for top in ancestors(path) if name(top) == b".git"}:
            for path in [path for path in self.steps if not tops.isdisjoint((path, *ancestors(path)))]:
                if self.steps[path].changed_since:
                    self.steps[path].error += "; the whole repository stays, so that git can still read it"
                else:
                    del self.steps[path]

    def keep_links_working(self, links: Iterable[Entry], deleted_at: Callable[[TreePath], int | None]) -> None:
        """Neither delete the target of a link that stays, nor point a link to what was deleted after the deployment.

        ``links``: all that the tree has. ``deleted_at``: when a path was deleted (s since 1970); None if it wasn't.
        """
        errors, removed = dict[TreePath, str](), {step.path for step in self.pending() if step.wanted is None}
        staying = (link for link in links if link.path not in self.steps)
        if in_use := {target: link.path for link in staying for target in _targets(link) if target in removed}:
            for path in removed:
                if top := next((top for top in (path, *ancestors(path)) if top in in_use), None):
                    errors[path] = f"{display_path(in_use[top])} points to it: undo the change of that link first"
        for step in self.pending():
            for target in (TreePath(target) for target in _targets(step.wanted) if target not in self.steps):
                if (deleted_at(target) or 0) >= self.past.at_ms // 1000:
                    errors[step.path] = f"its former target {display_path(target)} was deleted since: undo that first"
        for path in errors:
            self.steps[path].changed_since = True
        self.fail(errors)

    def keep_occupied(self, living: Iterable[TreePath]) -> list[TreePath]:
        """Keep the directories in which any of these paths has no step. Returns those that were to be deleted."""
        occupied = directories_above(path for path in living if path not in self.steps)
        steps = [step for step in self.removals() if step.path in occupied]
        for step in steps:
            if step.wanted is None:
                del self.steps[step.path]
        self.fail({step.path: "it is a directory now, and has files that are to stay" for step in steps})
        return sorted(step.path for step in steps if step.wanted is None)

    def removals(self) -> list[Step]:
        """The steps that delete a directory, or replace it by something else."""
        steps = (step for step in self.steps.values() if step.phase is Phase.DELETIONS)
        return [step for step in steps if step.old is not None and step.old.kind is _DIR]

    def pending(self) -> list[Step]:
        """The steps without an error, in order."""
        return [step for step in self.steps.values() if not step.error]

    def fail(self, errors: Mapping[TreePath, str], among: Iterable[Step] | None = None) -> None:
        """Give up steps, and then those ``among`` the open ones (None: all) that depend on any step with an error."""
        for path in errors.keys() & self.steps.keys():
            self.steps[path].error = self.steps[path].error or errors[path]
        left = list(self.steps.values() if among is None else among)
        while blocked := list(self._blocked(step for step in left if not step.error)):
            for step, error in blocked:
                step.error = error

    def _blocked(self, steps: Iterable[Step]) -> Iterator[tuple[Step, str]]:
        if not (failed := [step for step in self.steps.values() if step.error and not step.is_minor]):
            return
        faults_last = sorted(failed, key=lambda step: not step.changed_since)
        around = {above: step for step in faults_last for above in ancestors(step.path)}
        missing = {step.path for step in failed if step.action == "create"}
        incomplete = missing | directories_above(missing)
        unmade = {step.path for step in failed if step.phase is Phase.DIRECTORIES and step.action != "attributes"}
        unmade |= {step.path for step in failed if step.phase is Phase.DIRECTORIES and opens(step.wanted, step.old)}
        in_use = {target for step in failed for target in _targets(step.old)}
        lost = (step for step in failed if step.old is not None and step.old.moved and step.content is not None)
        renamed = next((display_path(step.path) for step in lost), None)
        for step in steps:
            wanted = step.wanted
            if step.phase >= Phase.DELETIONS and step.path in around:
                inner = around[step.path]
                step.changed_since = inner.changed_since
                fate = "stays" if inner.changed_since else "could not be restored"
                yield step, f"it contains {display_path(inner.path)}, which {fate}"
            elif wanted is None and renamed is not None:
                yield step, f"it may be the new name of {renamed}, which could not be restored"
            elif wanted is None and in_use and not in_use.isdisjoint((step.path, *ancestors(step.path))):
                yield step, "a link that could not be restored points to it"
            elif wanted is not None and unmade and not unmade.isdisjoint(ancestors(step.path)):
                yield step, "a directory above it could not be restored"
            elif wanted and step.action == "replace" and not incomplete.isdisjoint(_targets(wanted)):
                yield step, "its former target could not be restored whole"

    def directory(self, path: TreePath, is_final: bool = False) -> Entry | None:
        """The entry of a directory while files are put into it or, if ``is_final``, after the restore."""
        step = self.steps.get(path)
        is_set = step is not None and not step.error and (is_final or step.phase is Phase.DIRECTORIES)
        entry = step.wanted if step is not None and is_set else self._now.get(path)
        return entry if entry is not None and entry.kind is _DIR else None

    def openings(self) -> list[TreePath]:
        """The topmost directories that are to be opened."""
        paths = {step.path for step in self.pending() if step.phase is Phase.OPENINGS}
        return sorted(path for path in paths if path == ROOT or paths.isdisjoint(ancestors(path)))

    def keep_closed(self, top: TreePath, reason: str) -> None:
        """Give up the openings at and below a directory."""
        for step in self.pending():
            if step.phase is Phase.OPENINGS and covers(top, step.path):
                step.error = f"its wider permissions are not restored, since {reason}: check, and chmod or chown it"

    def keep_closed_around(self, files: Iterable[TreePath]) -> None:
        """Give up the openings above newer files that stay."""
        first = {directory: path for path in sorted(files, reverse=True) for directory in ancestors(path)}
        for step in self.pending():
            if step.phase is Phase.OPENINGS and step.path in first:
                step.error = f"more users could reach {display_path(first[step.path])}, which was written since"
                step.changed_since = bool(self.past.results)

    def _check_directories(self) -> None:
        if self._absent is not None:
            self.keep_closed(ROOT, f"{self._absent} is away or paused, and may have newer files in it")
        for path in self.past.remade & self.steps.keys():
            step = self.steps[path]
            if step.wanted and step.old and step.old.kind is _DIR and step.old.uid not in (0, step.wanted.uid):
                levels = map(self._then.get, (path, *ancestors(path)))
                if any(map(is_closed, filter(None, levels))):  # its maker may hold open what is in it
                    step.error = "another user has made it since: move it away, and try again"
        exposure, is_plain = cache(self._exposure), cache(self._is_plain)
        for step in sorted(self.pending(), key=lambda one: one.phase not in (Phase.DIRECTORIES, Phase.OPENINGS)):
            if step.wanted is None or step.path == ROOT or is_plain(above := parent(step.path)) or step.is_minor:
                continue
            then = self._then.get(above)
            adds = step.action != "attributes" or not (step.old and then) or admits_others(step.old, step.wanted, then)
            access = Access.of(step.wanted)
            step.error = exposure(above, access, True) or (exposure(above, access, False) if adds else "")
        self.fail({})

    def _is_plain(self, directory: TreePath) -> bool:
        """Whether a directory and those above it will be there, and kept nobody out."""
        levels = ((self._then.get(path), self.directory(path)) for path in (directory, *ancestors(directory)))
        return all(then is not None and now is not None and not is_closed(then) for then, now in levels)

    def _exposure(self, directory: TreePath, file: Access, is_final: bool) -> str:
        """Why something with these permissions must not come back into a directory; empty if it may."""
        levels, before, after = sorted({directory, *ancestors(directory)}), list[Access](), list[Access]()
        for path in levels:
            if (then := self._then.get(path)) is None or (now := self.directory(path, is_final)) is None:
                return f"{directory_name(path)} is no directory now: restore that too"
            before.append(Access.of(then))
            after.append(Access.of(now))
        if (level := opened_level(before, after, file)) is not None:
            change = f"{directory_name(levels[level])} was {before[level]} and is {after[level]}"
            return f"more users could reach it than before: {change}; give that directory its former permissions first"
        # Of two directories that were made concurrently, the other host's may win, and get the file.
        merged = [OPEN if path in self.past.remade else one for path, one in zip(levels, after, strict=True)]
        if self._absent is not None and (level := opened_level(before, merged, file)) is not None:
            doubt = f"{self._absent} is away or paused, and may have made {directory_name(levels[level])} again"
            return f"{doubt}: try again when all hosts are in sync"
        return ""
