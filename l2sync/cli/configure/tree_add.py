"""The steps of `l2sync tree add`: ask the cluster, preview the merge, prepare root and state, and apply."""

from __future__ import annotations

import os
import shlex
import stat
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from l2sync.agent.config.file import Config, TreeSection, parse_config
from l2sync.agent.config.pattern_warnings import PATTERN_KEYS
from l2sync.agent.config.root_attributes import root_attributes
from l2sync.agent.config.shared_settings import set_command
from l2sync.agent.config.template import tree_table
from l2sync.agent.config.toml_text import parse_toml
from l2sync.agent.config.work_files import WORK_FILES
from l2sync.agent.config.writers import who_changes, who_writes
from l2sync.agent.host.join_marks import mark_invited, unmark_invited
from l2sync.agent.preview import CannotPreview, Preview, preview
from l2sync.agent.tree_state import IntendedRoot, reset_state
from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.setup.config_edit import assignment, with_tree, with_value
from l2sync.cli.setup.join import preview_data, preview_lines
from l2sync.cli.setup.tree_roots import has_files, owner_ids, prepare_root, require_trusted_links, versions_limit
from l2sync.schema.status import Status
from l2sync.schema.trees import RootAttributes
from l2sync.schema.wording import some_names

from .cluster_tree import AGREED_KEYS, ClusterTree, find_tree
from .options import confirm
from .pattern_advice import advise_on_patterns
from .transaction import Transaction

RESULT_WAIT_S = 5.0
"""How long the command waits for the first sync. Most end sooner; the others go on in the background."""


@dataclass(frozen=True, slots=True)
class AddRequest:
    """The arguments of the command. ``settings``: the keys of [[tree]] that the user has given."""

    name: str
    path: str
    settings: Mapping[str, Any]
    yes: bool
    dry_run: bool
    all_paths: bool


def add_tree(change: Transaction, request: AddRequest) -> dict[str, object]:
    """Add a tree. Returns the result for --json. Raises Failure, ConfigError, OSError, sqlite3.Error."""
    old = change.config()
    if (existing := next((tree for tree in old.trees if tree.name == request.name), None)) is not None:
        _repeat(change, request, existing)
        return {"changed": False}
    cluster = find_tree(change.agent, old, request.name)
    text = _text(change, request, cluster)
    config = change.check(text, missing_root=None if os.path.lexists(request.path) else request.path)
    tree, settings = config.trees[-1], parse_toml(text, change.file)["tree"][-1]
    shown = IntendedRoot(tree.path)
    require_separate(config, tree)
    require_trusted_links(tree.path)
    _require_agreement(tree, cluster)
    _require_ignore_file(tree, cluster, request)
    say(_plan_lines(tree, settings, cluster))
    offered = cluster.settings().get("ignore", WORK_FILES)
    for key in PATTERN_KEYS:
        advise_on_patterns(tree, key, offered if isinstance(offered, tuple) else ())
    found, root = _show_merge(config, tree, cluster, request)
    if request.dry_run:
        say(f"would add {tree.name} at {tree.path}; nothing was changed")
    else:
        must_ask = cluster.may_exist and has_files(tree.path) and not request.yes
        if must_ask and not confirm(f"Merge {tree.path} with the cluster's {tree.name}?"):
            raise Failure(f"{tree.path} has files, so nothing was changed; to merge them, repeat this with --yes")
        _prepare(change, config, cluster, root, shown)
        notes = change.commit(text)
        say([f"added {tree.name} at {tree.path}", *notes])
        _report(change, tree, cluster)
    return {
        "changed": True,
        "joining": cluster.may_exist,
        "hosts": [holder.node for holder in cluster.holders],
        "away": cluster.away,
        "unanswered": cluster.failures,
        "settings": settings,
        "root": root,
        "preview": found and preview_data(found),
    }


def require_separate(config: Config, tree: TreeSection) -> None:
    """Refuse a root that overlaps another one by way of symbolic links, or is in the state. Raises Failure."""
    root = Path(os.path.realpath(tree.path))
    others = {f"the tree {other.name}": other.path for other in config.trees if other.name != tree.name}
    for what, path in (others | {"the state directory": config.node.state_dir}).items():
        other = Path(os.path.realpath(path))
        is_same = root.exists() and other.exists() and root.samefile(other)  # as by a bind mount
        if is_same or root.is_relative_to(other) or other.is_relative_to(root):
            raise Failure(f"{tree.path} overlaps {what} at {path}; choose a separate directory", Code.CONFIG)


def _text(change: Transaction, request: AddRequest, cluster: ClusterTree) -> str:
    """The configuration with the new tree."""
    settings = {"keep_versions_size": versions_limit(request.path), **cluster.settings()}
    text = with_tree(change.text, tree_table(request.name, request.path, settings), change.file)
    return _with_settings(text, request, change.file)


def _with_settings(text: str, request: AddRequest, file: str) -> str:
    for key, value in request.settings.items():
        text = with_value(text, f"tree.{request.name}.{key}", value, file)
    return text


def _repeat(change: Transaction, request: AddRequest, tree: TreeSection) -> None:
    """Accept the command for a tree that exists, if it asks for nothing else. Raises Failure."""
    if os.path.realpath(tree.path) != os.path.realpath(request.path):
        remedy = f"choose another name, or first run l2sync tree remove {tree.name}"
        raise Failure(f"this host has the tree {tree.name} at {tree.path}; {remedy}")
    config = parse_config(_with_settings(change.text, request, change.file), change.file)
    wanted = next(one for one in config.trees if one.name == tree.name)
    if differing := [key for key in request.settings if getattr(wanted, key) != getattr(tree, key)]:
        commands = [f"    {set_command(tree.name, key, request.settings[key])}" for key in differing]
        raise Failure([f"this host has the tree {tree.name} with other settings; to change them:", *commands])
    if not request.dry_run:
        change.agent.reload()  # the file may have been edited without a reload
    say_unchanged(f"this host has the tree {tree.name} at {tree.path}")


def _require_agreement(tree: TreeSection, cluster: ClusterTree) -> None:
    if (source := cluster.source) is None:
        return
    for key in AGREED_KEYS:
        if (theirs := source.settings.get(key)) not in (None, getattr(tree, key)):
            raise Failure(f'{source.node} has {key} = "{theirs}", and all hosts must agree: leave it out', Code.USAGE)


def _require_ignore_file(tree: TreeSection, cluster: ClusterTree, request: AddRequest) -> None:
    """Have the user choose: the cluster's value and the default can each void rules that keep secrets here."""
    theirs = cluster.withheld(tree).get("ignore_file")
    if theirs in ("any", "none") and "ignore_file" not in request.settings:
        raise Failure(
            f'the cluster has ignore_file = "{theirs}", which decides whose .l2syncignore files count; repeat this '
            f"with --set ignore_file={theirs}, or for the default with --set ignore_file={tree.ignore_file}",
            Code.USAGE,
        )


def _plan_lines(tree: TreeSection, settings: Mapping[str, Any], cluster: ClusterTree) -> Iterator[str]:
    source = cluster.source
    if source is not None:
        yield f"{tree.name} is on {some_names([one.node for one in cluster.holders])}. Settings, from {source.node}:"
    elif cluster.away:
        yield f"{some_names(cluster.away)} can't be asked now, and may have {tree.name} with other settings than these:"
    else:
        yield f"{tree.name} is new in this cluster. Settings:"
    yield from (f"    {assignment(key, value)}" for key, value in settings.items() if key not in ("name", "path"))
    if source is None:
        return
    if reason := cluster.failures.get(source.node):
        yield f"Of {source.node}'s settings, only owners and conflicts are known ({reason})."
        yield "Compare the others, such as ignore, with its file, and set them with --set or l2sync config set."
    if withheld := {key: value for key, value in cluster.withheld(tree).items() if value is not None}:
        yield f"Not taken from {source.node}, since each host sets its own rights and limits. To have the same here:"
        yield from (f"    {set_command(tree.name, key, value)}" for key, value in withheld.items())


def _show_merge(
    config: Config, tree: TreeSection, cluster: ClusterTree, request: AddRequest
) -> tuple[Preview | None, RootAttributes | None]:
    """Print what joining would do. Returns the preview, and the attributes for the root. Raises Failure."""
    source, found, is_merge = cluster.source, None, has_files(tree.path)
    root = source.root if source else None
    if source is not None and (is_merge or request.dry_run or root is None):
        found = _preview(config, tree)
    if found is not None:
        root = root or _previewed_root(found)
        found = replace(found, differing=tuple(one for one in found.differing if one.path))
        if is_merge or request.dry_run:
            say(["", *(preview_lines(found, None) if request.all_paths else preview_lines(found))])
    elif cluster.may_exist and is_merge and tree.direction == "both":
        say("Files that only this host has will be sent. If a file differs, yours becomes a conflict copy.")
    if tree.direction == "send":  # it takes nothing from the others
        return found, None
    if root is not None:
        owner_ids(root)
        if (is_merge or request.dry_run) and root != root_attributes(tree):
            say(f"{tree.path} will get the owner {root.user}:{root.group} and the mode {root.mode:04o}.")
            if is_merge and _becomes_privileged(tree, root):
                say("Then other hosts may put set-id programs there. To refuse them: --set privileged=false")
    return found, root


def _becomes_privileged(tree: TreeSection, root: RootAttributes) -> bool:
    is_closed = owner_ids(root)[0] == 0 and not root.mode & (stat.S_IWGRP | stat.S_IWOTH)
    return tree.privileged is None and is_closed and who_writes(os.stat(tree.path)) is not None


def _preview(config: Config, tree: TreeSection) -> Preview | None:
    with tempfile.TemporaryDirectory(prefix="l2sync-") as empty:
        scanned = tree if os.path.isdir(tree.path) else replace(tree, path=empty)
        try:
            return replace(preview(config, scanned, invited=True, is_added=True), tree=tree)
        except CannotPreview as error:
            say(f"no preview: {error}")
            return None


def _previewed_root(found: Preview) -> RootAttributes | None:
    """The cluster's root by a preview, which all releases answer. None if it is the same here, or unknown."""
    there = next((one.there for one in found.differing if not one.path), None)
    if there is None or "(unknown)" in there.owner:
        return None
    user, group = (int(name) if name.isdecimal() else name for name in there.owner.split(":"))
    return RootAttributes(user, group, there.mode)


def _prepare(
    change: Transaction, config: Config, cluster: ClusterTree, root: RootAttributes | None, shown: IntendedRoot
) -> None:
    """Make all that has to be in place before an agent may find the tree in the file. ``shown``: the previewed root."""
    tree = config.trees[-1]
    # A refusal comes before any change. And the agent closes a tree of this name that was removed with an editor.
    change.agent.reload()
    require_trusted_links(tree.path)  # again, since the question may have been open for long
    prepare_root(tree, root, joining=cluster.may_exist, with_files=True)
    reset_state(config, tree, shown if who_changes(tree.path) else None)
    if cluster.may_exist:
        mark_invited(change.agent.file, [tree.name])
    else:
        unmark_invited(change.agent.file, tree.name)


def _report(change: Transaction, tree: TreeSection, cluster: ClusterTree) -> None:
    """Say how the tree fares, and what to do next. Raises Failure if the agent can't use it."""
    has_member = any(not holder.joining for holder in cluster.holders)

    def is_settled(status: Status) -> bool:
        if has_member:
            return any(tree.name in peer.trees_in_sync for peer in status.peers)
        return all(one.state != "scanning" for one in status.trees if one.name == tree.name)

    status = change.agent.wait_until(is_settled, RESULT_WAIT_S)
    for info in status.trees if status else ():
        if info.name == tree.name and info.paused_reason:
            raise Failure(f"{tree.name} is added, but paused: {info.paused_reason}")
    if not cluster.may_exist:
        say(f"On each other host, run: {shlex.join(['l2sync', 'tree', 'add', tree.name, tree.path])}")
    elif not has_member:
        say(f"{tree.name} sends nothing until another host with this tree is online.")
        say(f"If it is a new tree, run this on the host that has the right files: l2sync approve {tree.name}")
    elif status is not None and is_settled(status):
        say(f"{tree.name} is in sync")
    else:
        say(f"{tree.name} is not in sync yet. To follow it: l2sync status --watch")
