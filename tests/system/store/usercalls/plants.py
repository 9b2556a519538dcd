"""Ways to break on purpose what keeps a user's exchanges harmless: each is to be found by the schedules."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any

from l2sync.modtree import TreePath, name
from l2sync.store.commit import applier, directories, link_plan, masked_writes, touched_directories, unshare
from l2sync.store.commit.in_place import InPlace
from l2sync.store.commit.job import Job
from l2sync.store.fs import file_guard, file_handle, holdings, openat
from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.open_directories import Directories
from l2sync.store.history import kept_states
from l2sync.store.scan import listing
from l2sync.store.staging import swap
from l2sync.store.staging.checked_directories import CheckedDirectories


def attributes_by_name() -> None:
    """A file's owner and mode are set by its name, after the look."""

    def change(self: applier.Applier, job: Job, directory: int) -> None:
        with FileHandle(name(job.path), directory) as held:
            held.give(job.entry, self._beneath.system(job.path).xattrs)

    _set(applier.Applier, "_change_attributes", change)


def inode_not_compared() -> None:
    """What is opened is not compared with what was judged."""
    for module in (file_handle, file_guard, holdings, unshare, swap):
        _set(module, "same_thing", lambda found, judged: True)


def links_not_counted() -> None:
    """Attributes are changed in place whatever other names the inode has."""
    _set(link_plan.LinkPlan, "known_names", lambda self, job, status: True)


def directories_by_path() -> None:
    """A directory is opened anew by its path each time, whichever stands there by now."""

    def get(self: Directories, path: TreePath) -> int:
        if not path:
            return self._beneath.fd
        old = self._open.pop(path, -1)
        fd = self._keep(path, self._beneath.open(path, openat.DIRECTORY))
        if old >= 0:  # whoever holds its number goes on with the new one
            os.dup2(fd, old, inheritable=False)
            self._open[path] = fd = old
        return fd

    _set(Directories, "get", get)
    _set(Directories, "leads", lambda self, path: True)
    _set(CheckedDirectories, "as_indexed", lambda self, path: True)


def directories_given_away() -> None:
    """A directory gets its new owner whatever is in it, and whoever could have put it there."""
    _set(InPlace, "directory", lambda self, entry, before: True)


def always_in_place() -> None:
    """Owner and set-id bits are changed on the old inode, which others may have open."""
    _set(InPlace, "file", lambda self, before, entry: True)


def closed_too_late() -> None:
    """A directory that is to be closed stays open until all is in it."""
    _set(directories.CommitDirectories, "narrow", lambda self, job: None)


def put_into_what_stays_open() -> None:
    """What is bound for a directory is put into it though that could not be closed."""
    _set(touched_directories, "_as_wanted", lambda wanted, row, status: True)


def any_link_will_do() -> None:
    """What a name is linked to is known by its attributes alone."""
    real = link_plan.LinkPlan.stage

    def stage(self: link_plan.LinkPlan, job: Job) -> bytes:
        staged = real(self, job)
        job.inode = 0
        return staged

    _set(link_plan.LinkPlan, "stage", stage)
    # Another inode has no watch, and so would be read again.
    _set(masked_writes, "as_racy", lambda signed: signed)


def listed_unseen() -> None:
    """A scan lists whatever directory stands at a path after it has looked at another."""
    _set(listing.Listing, "open", lambda self, path, seen: self._beneath.open(path, openat.DIRECTORY))


def replaced_unseen() -> None:
    """What was exchanged with the new version is not looked at, and is destroyed."""
    _set(swap, "judge", lambda child, directory, expected: None)


def ancestors_forgotten() -> None:
    """A version is restored into whatever directories stand above its path."""
    _set(kept_states, "opened_level", lambda before, now, file: None)


def unrecorded_believed() -> None:
    """A version without a record of its directories is restored with all its permissions."""
    _set(kept_states, "_for_owner", lambda entry: entry)


def _set(where: Any, what: str, new: Callable[..., object]) -> None:
    assert hasattr(where, what), f"{where} has no {what} any more"
    setattr(where, what, new)


PLANTS: dict[str, Callable[[], None]] = {
    one.__name__.replace("_", "-"): one
    for one in (
        attributes_by_name,
        inode_not_compared,
        links_not_counted,
        directories_by_path,
        directories_given_away,
        always_in_place,
        closed_too_late,
        put_into_what_stays_open,
        any_link_will_do,
        listed_unseen,
        replaced_unseen,
        ancestors_forgotten,
        unrecorded_believed,
    )
}
SEEDS = {
    "attributes-by-name": 192,
    "inode-not-compared": 192,
    "links-not-counted": 3,
    "directories-by-path": 62,
    "directories-given-away": 6694,
    "always-in-place": 5036,
    "closed-too-late": 124,
    "put-into-what-stays-open": 289,
    "any-link-will-do": 10124,
    "listed-unseen": 16,
    "replaced-unseen": 815,
    "ancestors-forgotten": 55,
    "unrecorded-believed": 104,
}
"""A seed that finds each. If the agent's system calls change, a later one may have to."""
