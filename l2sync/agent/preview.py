"""The preview: what would happen if a tree of this host joined the cluster's (decision 87). Nothing is changed.

It needs no agent on this host.
"""

from __future__ import annotations

import grp
import os
import pwd
import sqlite3
from pathlib import Path

import msgspec

from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent
from l2sync.modtree import Entry, name_id
from l2sync.modtree.entry import DIR
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node.queries.merge_preview import Side, What, found_here, meet
from l2sync.node.queries.survey_client import CannotSurvey
from l2sync.store import glance, index_place, matcher

from .config.file import Config, TreeSection
from .config.host_identity import options_on_host
from .config.tree_settings import shared_options
from .host.join_marks import is_joining
from .survey import visit


class CannotPreview(Exception):
    """No preview is possible. The text states the reason."""


class Version(msgspec.Struct, frozen=True):
    """The version of a path on one side. ``author``: the host that wrote it."""

    kind: str
    size: int
    mtime_ns: int
    mode: int
    uid: int
    gid: int
    author: str
    owner: str = ""
    """``user:group``: by name if the tree has owners by name, else by number."""


class Differing(msgspec.Struct, frozen=True):
    """A path that differs here and in the cluster. ``copy``: whether the loser is kept as a conflict copy."""

    path: bytes
    what: What
    winner: Side
    copy: bool
    here: Version
    there: Version


class Preview(msgspec.Struct, frozen=True):
    """The result of a preview. Paths are bytes, relative to the tree's root; the root itself is b""."""

    tree: TreeSection
    compared_with: str
    answered: tuple[str, ...]
    only_here: tuple[bytes, ...]
    only_there: tuple[bytes, ...]
    deleted_there: tuple[bytes, ...]
    """Paths that exist only here because they were deleted in the cluster. They would come back there."""
    going: tuple[bytes, ...]
    """Paths that were deleted on one side, and would be deleted on the other."""
    equal: int
    differing: tuple[Differing, ...]
    not_looked_at: dict[bytes, str]
    """Paths here that were not compared, with the reason."""
    not_told: int
    """The number of paths in the cluster that are too long to be sent, and so were not compared."""
    changing: bool
    """Whether the cluster's tree changed during the comparison, or its nodes' trees differ."""
    state_lost: bool
    """Whether the tree was in sync before, but its index is lost."""
    set_aside: tuple[bytes, ...] = ()
    """Paths here that were deleted or replaced in the cluster, and would move to `.l2sync/aside`."""
    partial_source: bool = False
    """Whether ``compared_with`` has only a part of the tree, so that other hosts may have more."""
    narrowed: tuple[bytes, ...] = ()
    """Paths that exist only here, in a directory that the cluster has more open. They would keep its new users out."""


def preview(config: Config, tree: TreeSection, invited: bool = False, *, is_added: bool = False) -> Preview:
    """Compare a tree here with the cluster's. ``invited``: whether the tree is about to be marked as joining.

    ``is_added``: whether `l2sync tree add` asks. Then an agent may run, and an earlier index or marker does not count.
    Raises CannotPreview, and ConfigError for a key that can't be used.
    """
    if not is_added and _agent_runs(config):
        why = "the agent runs on this host, so its trees are merged already: see l2sync status and l2sync conflicts"
        raise CannotPreview(why)
    if not config.cluster.interfaces and not config.cluster.uses_udp:
        raise CannotPreview("this host has no interface, and a preview needs another host on its Ethernet segment")
    try:
        there = visit(config, tree.name, shared_options(tree))
        index = index_place(Path(config.node.state_dir), tree.name)
        if not index.exists():
            index = index_place(Path(config.node.state_dir), tree.name, tree.owners == "name")
        here = glance(Path(tree.path), None if is_added else index, options_on_host(config, tree), config.node.name)
        invited = invited or is_joining(Path(config.file), Path(config.node.state_dir), tree.name)
    except CannotSurvey as error:
        raise CannotPreview(str(error)) from None
    except (OSError, sqlite3.Error) as error:
        raise CannotPreview(f"{tree.path}: {getattr(error, 'strerror', None) or error}") from None
    # If others already have content, what is here counts as found, not as written. Written files win (decision 72).
    company = tree.direction != "send" and (invited or here.lost or any(host.entries > 1 for host in there.hosts))
    mine = found_here(here.known, here.seen, config.node.name, here.replica, company)
    exclude, ignores = ExcludeRules(tree.exclude), matcher(tree.ignore)
    mine, theirs = (
        {
            path: entry
            for path, entry in entries.items()
            if not (exclude(path) or (path and ignores(path, entry.kind is DIR)))
        }
        for entries in (mine, there.entries)
    )
    found = meet(mine, theirs, tree.direction, invited or (company and not here.known and not here.lost))
    if here.lost:  # a user decides on them (decision 18)
        deleted = [path for path in found.aside if path not in there.entries or there.entries[path].deleted]
        found.aside, found.only_here = sorted({*found.aside} - {*deleted}), sorted([*found.only_here, *deleted])
    names = _account_names() if tree.owners == "name" else None
    return Preview(
        tree,
        there.source,
        tuple(host.name for host in there.hosts),
        tuple(found.only_here),
        tuple(found.only_there),
        tuple(found.back),
        tuple(found.going),
        found.equal,
        tuple(
            Differing(one.path, one.what, one.winner, one.copy, _version(one.here, names), _version(one.there, names))
            for one in found.differing
        ),
        {bytes(path): why for path, why in here.passed_over.items()},
        there.untold,
        there.changed or len({host.digest for host in there.hosts if host.entries and not host.text}) > 1,
        here.lost,
        tuple(found.aside),
        any(host.text for host in there.hosts if host.name == there.source),
        tuple(found.narrowed),
    )


def _agent_runs(config: Config) -> bool:
    try:
        Client(Path(config.node.control_socket)).close()
    except NoAgent:
        return False
    return True


def has_index(config: Config, tree: TreeSection) -> bool:
    """Whether an agent has run with this tree on this host."""
    state_dir = Path(config.node.state_dir)
    return any(os.path.exists(index_place(state_dir, tree.name, by_name)) for by_name in (False, True))


def _account_names() -> dict[int, str]:
    """The names of this host's users and groups, by the ids that stand for them in entries. A survey has no names."""
    names = [*(user.pw_name for user in pwd.getpwall()), *(group.gr_name for group in grp.getgrall())]
    return {0: "0"} | {name_id(os.fsencode(name)): name for name in names}


def _version(entry: Entry, names: dict[int, str] | None) -> Version:
    kind = entry.kind.name.lower()
    owner = ":".join(str(one) if names is None else names.get(one, "(unknown)") for one in (entry.uid, entry.gid))
    return Version(kind, entry.size, entry.mtime_ns, entry.mode, entry.uid, entry.gid, entry.host, owner)
