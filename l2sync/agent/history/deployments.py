"""Finds deployments in a snapshot of an undo log: their summaries, and the past to which an undo returns.

All functions raise sqlite3.Error, and ValueError at a damaged row.
"""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import takewhile
from operator import attrgetter

from l2sync.modtree import ROOT, Kind, TreePath, covers, directories_above, names_in, parent
from l2sync.modtree.codec import KIND_AT
from l2sync.schema.history import Deployment
from l2sync.store.index.deployment_marks import Mark
from l2sync.store.index.undo_log import After, Snapshot, existed

from .grouping import LOOKBACK_MS, grouped
from .past import Past, entry_of
from .work import Change, Work, head_of

_WINDOWS_MS = (3_600_000, 30 * 3_600_000)
"""How far back a search looks at first, and next. Then it reads the whole log."""
_MAX_PATHS = 5


class DeploymentLog:
    """The deployments in one tree's log. ``user_name``: the name of a local user id."""

    def __init__(self, snapshot: Snapshot, tree: str, user_name: Callable[[int], str]) -> None:
        self._snapshot, self._tree, self._user_name = snapshot, tree, user_name
        self._marks = snapshot.marks()

    def _windows(self, author: str | None) -> Iterator[tuple[float, Iterator[Work]]]:
        """Ever earlier times, each with the deployments that began since. The last time is minus infinity."""
        first_ms, last_ms = self._snapshot.span()
        for start_ms in (last_ms - length for length in _WINDOWS_MS):
            if start_ms - LOOKBACK_MS > first_ms:
                found = grouped(self._snapshot.rows_since(start_ms - LOOKBACK_MS), self._marks, author)
                yield start_ms, _begun_since(found, start_ms)
        # Of a lock that began before the log, a part may be missing.
        yield -float("inf"), _begun_since(grouped(self._snapshot.rows_since(0), self._marks, author), first_ms)

    def latest(self, author: str | None, top: TreePath, since_ms: float, limit: int, each: int) -> list[Deployment]:
        """The last deployments of a host (None: of all) that touch a path and ended since a time, newest first.

        ``each``: the most of one writer.
        """
        for start_ms, found in self._windows(author):
            summaries = filter(None, (self.summary(work, top) for work in found))
            latest = newest((summary for summary in summaries if summary.last_ms >= since_ms), limit, each)
            if len(latest) == limit or start_ms + LOOKBACK_MS < since_ms:
                break
        return latest

    def find(self, wanted: str, author: str | None, is_marked: bool) -> Work | None:
        """The deployment with an id. ``is_marked``: it is known to have a mark, which saves a search."""
        if is_marked and all(mark.id != wanted for mark in self._marks):
            return None
        found = (work for _, some in self._windows(author) for work in some)
        return next((work for work in found if work.identify(self._tree) == wanted), None)

    def summary(self, work: Work, top: TreePath = ROOT) -> Deployment | None:
        """A deployment's changes at and below a path; None if there are none but temporary files."""
        lasting = {path: change for path, change in work.changes.items() if not change.is_transient}
        changes = {path: change for path, change in lasting.items() if covers(top, path)} if top else lasting
        if not changes:
            return None
        kinds = Counter(change.after if existed(change.before) else None for change in changes.values())
        moved = _count_moves(changes.values()) if kinds[After.MOVED_AWAY] else 0
        deleted = kinds[After.DELETED] + kinds[After.MOVED_AWAY] - moved
        counts = {"added": kinds[None] - moved, "changed": kinds[After.ALIVE], "deleted": deleted, "moved": moved}
        paths = sorted(changes)
        directory = TreePath(posixpath.commonpath(paths))
        if directory and len(paths) == 1 and not _is_directory(changes[directory].before):
            directory = parent(directory)
        mark = work.mark or Mark("", work.host, "flush", 0, 0, 0, 0)
        return Deployment(
            tree=self._tree,
            author=work.host,
            first_ms=min(change.first_ms for change in (changes if top else work.changes).values()),
            last_ms=max(change.last_ms for change in changes.values()),
            directory=directory,
            counts=counts,
            paths=tuple(paths[:_MAX_PATHS]),
            id=work.identify(self._tree),
            user=self._user(work),
            kind="logs" if work.is_log else "changes" if mark.kind == "flush" else mark.kind,
            label=mark.label,
            undoes=mark.undoes,
            unfinished=mark.last is None,
            partial=mark.is_partial,
            total=sum(counts.values()) + len(lasting) - len(changes),
        )

    def _user(self, work: Work) -> str:
        if not work.uid:
            return "root"
        image = self._snapshot.image(next(reversed(work.changes)))
        names = names_in(entry_of(image)) if image else {}
        if names:  # owners are synced by name, and the id is a hash of it
            return names.get(("user", work.uid), b"?").decode(errors="replace")
        return self._user_name(work.uid)

    def past(self, work: Work) -> Past:
        """The paths of a deployment before and after it, and the directories above them at its start."""
        changes = {path: change for path, change in work.changes.items() if not change.is_transient}
        first = min(work.changes.values(), key=lambda change: change.first_row)
        past = Past(first.first_ms, {path: change.before for path, change in changes.items()})
        above = directories_above(changes) - changes.keys()
        for row in takewhile(lambda row: row.number >= first.first_row, self._snapshot.rows()):
            record = row.record()
            for path, image, after in zip(record.paths, record.before, record.after, strict=True):
                if (change := changes.get(path)) is not None:
                    if row.number > change.last_row:
                        past.results[path] = image
                elif path in above and _is_directory(image):
                    past.images[path] = image
                if after in (After.DELETED, After.MOVED_AWAY) and path in past.images and _is_directory(image):
                    past.remade.add(path)
        past.images |= {path: self._snapshot.image(path) for path in sorted(above - past.images.keys())}
        past.results |= {path: self._snapshot.image(path) for path in sorted(changes.keys() - past.results.keys())}
        return past


def _count_moves(changes: Collection[Change]) -> int:
    """How many removed paths are back under a new name. A deletion that follows a link is marked as moved, too."""
    gone = [head_of(change.before) for change in changes if change.after == After.MOVED_AWAY]
    added = [change.head for change in changes if not existed(change.before)]
    if not all(head.counter for head in added):  # rows of 0.3.0 have no heads
        return min(len(gone), len(added))
    likeness = attrgetter("kind", "size", "mtime_s", "mtime_ns")
    return (Counter(map(likeness, filter(None, gone))) & Counter(map(likeness, added))).total()


def _is_directory(image: bytes) -> bool:
    return len(image) > KIND_AT and image[KIND_AT] == Kind.DIR


def _begun_since(found: Iterable[Work], start_ms: int) -> Iterator[Work]:
    for work in found:
        first_ms = work.mark.at_ms if work.mark else min(change.first_ms for change in work.changes.values())
        if first_ms >= start_ms:
            yield work


def newest(deployments: Iterable[Deployment], limit: int, each: int) -> list[Deployment]:
    """The last ``limit`` deployments, with at most ``each`` of one writer, newest first. His logs count apart."""
    counts, kept = Counter[tuple[object, ...]](), list[Deployment]()
    for deployment in sorted(deployments, key=lambda one: (one.first_ms, one.last_ms), reverse=True):
        counts[writer := (deployment.tree, deployment.author, deployment.user, deployment.kind == "logs")] += 1
        if counts[writer] <= each:
            kept.append(deployment)
    return kept[:limit]
