"""Tells root's changes of other users' files from those users' own. It does no I/O.

The kernel reports no writer, so a change counts as its owner's. But root often deploys under another owner, as by
`rsync -a` or `chown -R`, while a web server writes uploads under the same (decision 148).
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import filterfalse

from l2sync.modtree import Kind, TreePath, ancestors, covers, link_targets, parent
from l2sync.store.index.undo_log import After, existed

from .work import Change, Head, Work, head_of

_MAX_SCAN_DELAY_S = 5
"""A file whose modification time precedes a deployment by more than this was copied with its time."""
_WRITABLE = 0o022
"""These bits also show the mask of an ACL."""
_UPLOAD_DIRECTORIES = frozenset((b"upload", b"uploads", b"media", b"attachments", b"files", b"storage"))
"""The names under which web applications keep their visitors' files."""


def needs_root(change: Change, directory: Head | None) -> bool:
    """Whether the owner can't have made a change: a chown, or a new or deleted name in a directory closed to him."""
    if change.after == After.ALIVE and (was := head_of(change.before)) is not None:
        return was.uid != change.head.uid
    return directory is not None and directory.uid != change.head.uid and not directory.mode & _WRITABLE


def is_log_line(path: TreePath, change: Change) -> bool:
    """Whether a log file has grown. Logs are often root's, too."""
    if not path.endswith((b".log", b"_log")) or change.head.kind != Kind.FILE:
        return False
    return (was := head_of(change.before)) is not None and was.size < change.head.size


def is_copy(change: Change, start_ms: int) -> bool:
    """Whether a file is older than the deployment that began at this time, as no upload and no log line is."""
    return change.head.kind == Kind.FILE and change.head.mtime_s < start_ms // 1000 - _MAX_SCAN_DELAY_S


def _is_addition(change: Change) -> bool:
    return change.head.kind != Kind.LINK and not existed(change.before)


def _without_uploads(work: Work, paths: Iterable[TreePath], start_ms: int) -> list[TreePath]:
    """The paths that are not in a directory for uploads, or were copied there."""

    def is_upload(path: TreePath) -> bool:
        return not _UPLOAD_DIRECTORIES.isdisjoint(path.split(b"/")[:-1]) and not is_copy(work.changes[path], start_ms)

    return sorted(filterfalse(is_upload, paths))


def claim_subtrees(root: Work, other: Work) -> None:
    """Take the deletions in a directory that root has deleted, and a new directory to which he has pointed a link.

    A directory stays with a link that the other work has pointed to it.
    """
    linked, deleted = set[bytes](), set[bytes]()
    for path, change in root.changes.items():
        if change.target:
            made = ((top, other.changes.get(TreePath(top))) for top in link_targets(path, change.target))
            linked.update(top for top, new in made if new is not None and not existed(new.before))
        elif change.after != After.ALIVE and (was := head_of(change.before)) is not None and was.kind == Kind.DIR:
            deleted.add(path)

    for path, change in other.changes.items() if linked else ():
        linked.difference_update(link_targets(path, change.target) if change.target else ())

    def is_roots(path: TreePath) -> bool:
        tops = linked if other.changes[path].after == After.ALIVE else deleted
        return not tops.isdisjoint((path, *ancestors(path)))

    if linked or deleted:
        root.take(other, list(filter(is_roots, other.changes)))


def claim_all_but_uploads(root: Work, other: Work, paths: Iterable[TreePath], start_ms: int) -> None:
    """Take these changes of a user in whose name root works, except for uploads.

    An upload was just written: in a directory for uploads, or as a new file where the deployment changes nothing else.
    """
    paths = _without_uploads(other, paths, start_ms)
    changes = [(path, other.changes[path]) for path in paths]
    root.take(other, [path for path, change in changes if not _is_addition(change) or is_copy(change, start_ms)])
    touched = set(map(parent, root.changes)) | {path for path, change in root.changes.items() if _is_addition(change)}
    for path in paths:
        if path in other.changes and (parent(path) in touched or path in touched):
            root.take(other, [path])
            touched.add(path)


def works_as(root: Work) -> set[int]:
    """The other users whose files root is known to have changed."""
    return {change.head.uid for change in root.changes.values()} - {0}


def claim_under_lock(command: Work, others: list[Work]) -> None:
    """Take from other users' changes under a lock those that its command has made."""
    assert command.mark is not None
    mark, start_ms = command.mark, command.mark.at_ms
    locked = {
        work.uid: [path for path in work.changes if any(covers(top, path) for top in mark.paths)] for work in others
    }
    copiers = {work.uid for work in others if any(is_copy(work.changes[path], start_ms) for path in locked[work.uid])}
    if not command.changes and not copiers:  # it has run as another user, or has only overwritten his files
        own = {work.uid: _without_uploads(work, locked[work.uid], start_ms) for work in others}

        def weight(work: Work) -> tuple[bool, int]:
            is_owner = work.uid in mark.owners and bool(own[work.uid])
            return is_owner, sum(not _is_addition(work.changes[path]) for path in own[work.uid])

        if others and any(weight(writer := max(others, key=weight))):
            command.take(writer, own[writer.uid])
            claim_subtrees(command, writer)
        return
    for work in others:
        claim_subtrees(command, work)
        paths = [path for path in locked[work.uid] if path in work.changes]
        has_links = any(work.changes[path].target for path in paths)
        if has_links or work.uid in {*copiers, *mark.owners, *works_as(command)}:
            claim_all_but_uploads(command, work, paths, start_ms)
            claim_subtrees(command, work)
