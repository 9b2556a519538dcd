"""`l2sync tree`: add, list and remove the trees of this host."""

from __future__ import annotations

import os
import shlex
from typing import Any

import click
import msgspec

from l2sync.agent.config.file import Config, load_config
from l2sync.cli.base.output import say, say_json
from l2sync.cli.base.parameters import HomePath
from l2sync.cli.status.layout import Table, show
from l2sync.schema.status import Status
from l2sync.schema.trees import PeerTrees

from .keys import find_field, parse_value, tree_fields
from .local_agent import LocalAgent
from .options import dry_run_option, json_option, pass_agent, reporting, yes_option
from .transaction import transaction
from .tree_add import AddRequest, add_tree
from .tree_remove import remove_tree


class _Row(msgspec.Struct):
    """A tree in the list. Unless it is ``here``, its ``path`` is that on the first of its ``hosts``."""

    name: str
    path: str
    here: bool
    state: str
    hosts: list[str]


@click.group()
def tree() -> None:
    """Add, list and remove the trees of this host. The agent applies each change at once."""


@tree.command()
@click.argument("name")
@click.argument("path", type=HomePath(file_okay=False, readable=False))
@click.option(
    "--exclude", multiple=True, metavar="PATTERN", help="Paths that this host does not store. May be repeated."
)
@click.option("--privileged", is_flag=True, help="Accept root's files and set-id programs, whoever owns PATH.")
@click.option("--set", "pairs", multiple=True, metavar="KEY=VALUE", help="Another key of [[tree]]. May be repeated.")
@click.option("--all", "all_paths", is_flag=True, help="List all paths in the preview.")
@yes_option
@dry_run_option
@json_option
@pass_agent
def add(
    agent: LocalAgent,
    name: str,
    path: str,
    exclude: tuple[str, ...],
    privileged: bool,
    pairs: tuple[str, ...],
    as_json: bool,
    **flags: bool,
) -> None:
    """Sync the directory PATH as the tree NAME. Run it on each host, first on the one that has the files.

    PATH is created if it is missing. If other hosts have NAME, this host takes their settings, and the owner and mode
    of their root. If PATH has files then, the command previews the merge, and asks; without a terminal it needs --yes.
    Where a file differs, the cluster's is kept, and yours becomes a conflict copy.

    If a host is away that may have NAME, the tree sends nothing until it has met one that has, or until
    `l2sync approve NAME`.
    \f
    A new tree gets the values that `l2sync init` writes, which ignore the work files of package managers and editors. A
    further host takes `owners`, `conflicts`, `max_conflicts`, `tombstone_days`, `keep_versions_days`, `ignore`,
    `settle_ms`, `close_wait_s` and `brake_grace_s`; from 0.3.0 only the first six, and from 0.2.0 the first two.
    Settings that give rights or lower a guard, such as `privileged` and `brake_ignore`, are named, but not taken. If
    the cluster's `ignore_file` is not the default, choose one with --set. The preview needs a host with the tree on
    this Ethernet segment, or UDP. PATH must not lead through a symbolic link that other users can change.

    After `l2sync harden`, and for a tree in `/usr`, `/boot` or `/efi`, the command writes that drop-in, and restarts
    the agent. Otherwise the agent begins a new session. Both end the locks that this host holds.
    """
    if not path:
        raise click.UsageError("PATH is empty; give the directory to sync")
    given = [*pairs, *["privileged=true"] * privileged]
    request = AddRequest(name, os.path.abspath(path), _settings(given, exclude), **flags)
    with reporting(as_json, request.dry_run) as report, transaction(agent, request.dry_run) as change:
        report |= {"tree": name, "path": request.path, **add_tree(change, request)}


@tree.command("list")
@json_option
@pass_agent
def list_(agent: LocalAgent, as_json: bool) -> None:
    """List the trees of this host and of all online hosts, and who has which."""
    config, status = load_config(agent.file), agent.status()
    others = agent.peer_trees() if status else PeerTrees()
    rows = _rows(config, status, others)
    if status is None:
        say(f"l2sync: only the trees in {agent.file} are listed: {agent.waits_for or 'no agent answers'}", err=True)
    for host, reason in others.failures.items():
        say(f"l2sync: {host} may have further trees: {reason}", err=True)
    if as_json:
        say_json(msgspec.json.encode(rows), indent=2)
        return
    table = Table("trees", ["name", "state", "hosts", "path"], ())
    for row in rows:
        table.add_row(row.name, row.state, ", ".join(row.hosts), row.path if row.here else "")
    show([table])
    for row in rows:
        if not row.here:
            say(f"To sync {row.name} here: {shlex.join(['l2sync', 'tree', 'add', row.name, row.path])}")


@tree.command()
@click.argument("name")
@click.option("--force", is_flag=True, help="Remove it even if hooks, feeds or workloads name it.")
@yes_option
@dry_run_option
@json_option
@pass_agent
def remove(agent: LocalAgent, name: str, force: bool, yes: bool, dry_run: bool, as_json: bool) -> None:
    """Stop syncing the tree NAME on this host. No file is deleted, here or on any other host.

    The command first sends the last changes, and asks on a terminal. It refuses this host's last tree, and one on which
    a workload runs here. If the tree is added again, it joins like a new one: what is missing in it is fetched.
    \f
    The tree's table stays in the configuration as a comment; with --force, so do its hooks and feeds. Its index moves
    to `removed/NAME` in the state directory, and may be deleted. Kept versions stay in the tree's `.l2sync`.
    """
    with reporting(as_json, dry_run) as report, transaction(agent, dry_run) as change:
        report |= {"tree": name, **remove_tree(change, name, force=force, yes=yes, dry_run=dry_run)}


def _settings(pairs: list[str], exclude: tuple[str, ...]) -> dict[str, Any]:
    """The values of --set and --exclude. A key that is repeated gets a list. Raises UsageError, Failure."""
    words, fields = dict[str, list[str]](), tree_fields()
    for pair in dict.fromkeys(pairs):
        key, found, word = pair.partition("=")
        if not found or key in ("name", "path") or (key == "exclude" and exclude):
            raise click.UsageError(
                f"--set {pair} must be KEY=VALUE with a key that no other argument sets, such as direction=receive"
            )
        words.setdefault(key, []).append(word)
    settings = {key: parse_value(find_field(fields, key), given) for key, given in words.items()}
    return settings | ({"exclude": list(exclude)} if exclude else {})


def _rows(config: Config, status: Status | None, others: PeerTrees) -> list[_Row]:
    states = {one.name: one.state for one in status.trees} if status else {}
    rows = {
        one.name: _Row(one.name, one.path, True, states.get(one.name, "unknown"), [config.node.name])
        for one in config.trees
    }
    for other in others.trees:
        rows.setdefault(other.name, _Row(other.name, other.path, False, "not here", [])).hosts.append(other.node)
    return [msgspec.structs.replace(row, hosts=sorted(row.hosts)) for row in rows.values()]
