"""`l2sync config`: read and change this host's configuration."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping, Sequence
from typing import Any

import click
import msgspec
from msgspec.structs import FieldInfo

from l2sync.agent.config.default_paths import DEFAULT_STATE_DIR
from l2sync.agent.config.file import Config
from l2sync.agent.config.shared_settings import SHARED_KEYS, with_items
from l2sync.agent.config.toml_text import parse_toml
from l2sync.agent.preview import has_index
from l2sync.agent.tree_state import has_marker
from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say, say_json
from l2sync.cli.setup.config_edit import Value, assignment, change_text, literal, read_editable, value_in, with_value

from .keys import all_fields, converted, find_field, parse_value
from .local_agent import LocalAgent
from .options import dry_run_option, json_option, pass_agent, reporting
from .other_hosts import compare_hosts
from .pattern_advice import advise_on_patterns, key_warnings
from .transaction import Transaction, transaction
from .tree_add import require_separate

_AGREED = ("cluster.name", "cluster.ethertype")
"""Hosts that differ in one of these don't hear each other."""


@click.group()
def config() -> None:
    """Read and change this host's configuration file, l2sync.toml.

    A KEY is TABLE.KEY, such as cluster.max_rate, or tree.NAME.KEY, such as tree.www.ignore. `man l2sync.toml`
    describes them. Other hosts have their own files. `l2sync setting` is something else: cluster-wide values that the
    quorum stores.

    \b
    Two keys keep paths from being synced:
      tree.NAME.ignore   each host keeps its own, such as caches; set on all hosts
      tree.NAME.exclude  synced among the other hosts, but not stored on this one
    """


@config.command()
@click.argument("key", default="")
@json_option
@pass_agent
def get(agent: LocalAgent, key: str, as_json: bool) -> None:
    """Print the value of KEY in the file, or its default.

    For a table such as tree.www, or without KEY, print all keys with their values.
    """
    document = parse_toml(read_editable(agent.file), str(agent.file))
    fields = all_fields(document)
    if key not in fields and (names := [name for name in fields if not key or name.startswith(f"{key}.")]):
        values = {name: _effective(document, name, fields[name]) for name in names}
        if as_json:
            say_json(msgspec.json.encode(values), indent=2)
        else:
            say(f"# {name} is not set" if one is None else assignment(name, one) for name, one in values.items())
        return
    value = _effective(document, key, find_field(fields, key))
    if as_json:
        say_json(msgspec.json.encode(value))
    elif value is None:
        say(f"{key} is not set", err=True)
    else:
        say(value if isinstance(value, str) else literal(value))


@config.command("set")
@click.argument("key")
@click.argument("words", metavar="VALUE...", nargs=-1, required=True)
@click.option("--add", is_flag=True, help="Append to a list the items that it lacks.")
@dry_run_option
@json_option
@pass_agent
def set_(agent: LocalAgent, key: str, words: tuple[str, ...], add: bool, dry_run: bool, as_json: bool) -> None:
    """Set KEY: check the value, write the file, and have the agent apply it.

    VALUE is plain text, or TOML. Without --add, a list is replaced: give each item as an argument, or [] for none.

    \b
        l2sync config set cluster.max_rate 200Mbit
        l2sync config set --add tree.www.ignore '*.log' cache/

    Only this host changes. For a tree's setting that is meant to be equal, the command names the hosts that differ, and
    the line to run there. The file keeps its comments, owner and mode. If the agent refuses the change, the file
    is put back.
    \f
    Under systemd, the command restarts the agent if a reload is not enough, and reloads the gate. A tree's `path` and
    `node.state_dir` can be set after the directory has been moved. A pattern that can match nothing, or looks like
    several, is set as it is, with a warning.

    Exit status 64: there is no such key; 78: the value is wrong, or does not fit this host; 1: the agent refuses it.
    """
    with reporting(as_json, dry_run) as report, transaction(agent, dry_run) as change:
        field = find_field(all_fields(change.document), key)
        if len(words) > 1 and words[0] == "=":  # as in the file, and as `get` prints it
            words = words[1:]
        value = parse_value(field, words)
        added = (value if isinstance(value, list) else [value]) if add else []
        report |= _change(change, key, _extended(change, key, field, added) if add else value, dry_run, added)


@config.command()
@click.argument("key")
@dry_run_option
@json_option
@pass_agent
def unset(agent: LocalAgent, key: str, dry_run: bool, as_json: bool) -> None:
    """Remove KEY from the file, so that its default applies. All else is as for `set`."""
    with reporting(as_json, dry_run) as report, transaction(agent, dry_run) as change:
        fields, table = all_fields(change.document), key.rpartition(".")[0]
        # A misspelt key in the file may be removed.
        if value_in(change.document, key) is None or all(name.rpartition(".")[0] != table for name in fields):
            find_field(fields, key)
        report |= _change(change, key, None, dry_run)


def _effective(document: Mapping[str, Any], key: str, field: FieldInfo) -> Any:
    if (value := value_in(document, key)) is not None or field.required:
        return value
    if key == "node.name":
        return socket.gethostname()
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _extended(change: Transaction, key: str, field: FieldInfo, items: list[Any]) -> list[Any]:
    """The list that is in force for a key, and the items that it lacks. Raises Failure."""
    try:
        converted(field, [])
    except ValueError, msgspec.ValidationError:
        raise Failure(f"{key} is not a list; leave out --add", Code.USAGE) from None
    old = _effective(change.document, key, field) or []
    return with_items(old if isinstance(old, list | tuple) else [old], items)


def _change(
    change: Transaction, key: str, value: Value | None, dry_run: bool, added: Sequence[str] = ()
) -> dict[str, object]:
    """Set a key, or remove it. ``added``: the items of --add. Returns the result for --json.

    Raises Failure, ConfigError.
    """
    old = value_in(change.document, key)
    changed = old != value or type(old) is not type(value)  # 1 is not true
    if changed:
        if key.startswith("tree.") and key.endswith(".name"):
            raise Failure("a tree can't be renamed: use l2sync tree remove and l2sync tree add", Code.USAGE)
        text = with_value(change.text, key, value, change.file)
        new = change.check(text)
        _require_moved(change, key, old, new)
        notes = [] if dry_run else change.commit(text)
        was = "" if old is None or added else f" (was {literal(old)})"
        say([f"{'would ' * dry_run}{change_text(key, value)} in {change.file}{was}", *notes])
        if _loses_history(new, key, old):
            say("This empties the tree's history on this host (l2sync log --deployments). Other hosts keep theirs.")
        if key in _AGREED:
            say("All hosts must have the same value: repeat this command on the others.")
    else:
        new = change.config()
        if not dry_run and (pending := change.agent.reload()):  # the file may have been edited without a reload
            say(pending, err=True)
        say_unchanged(f"{key} is not set" if value is None else assignment(key, value))
    report: dict[str, object] = {"key": key, "value": value, "old": old, "changed": changed}
    table, _, name = key.rpartition(".")
    for tree in (tree for tree in new.trees if table == f"tree.{tree.name}"):
        if name in SHARED_KEYS and not key_warnings(tree, name):  # no line that would spread a mistake
            report |= compare_hosts(change.agent, tree, name, added)
        advise_on_patterns(tree, name, old if isinstance(old, list) else [])
    return report


def _loses_history(new: Config, key: str, old: object) -> bool:
    """Whether a key is the ``exclude`` of a synced tree, and has changed. The agent then begins its undo log anew."""
    trees = (tree for tree in new.trees if key == f"tree.{tree.name}.exclude")
    return any(has_index(new, tree) and list(tree.exclude) != (old or []) for tree in trees)


def _require_moved(change: Transaction, key: str, old: object, new: Config) -> None:
    """Refuse another path for a directory whose content the agent relies on, unless that is there. Raises Failure."""
    if key == "node.state_dir":
        source, target = str(old or DEFAULT_STATE_DIR), new.node.state_dir
        is_left = os.path.isdir(f"{source}/trees") and not os.path.isdir(f"{target}/trees")
        if source != target and (is_left or change.agent.is_running()):
            raise Failure(f"{source} has this host's identity: stop the agent, move it to {target}, and repeat this")
    for tree in (tree for tree in new.trees if key == f"tree.{tree.name}.path"):
        require_separate(new, tree)
        is_same = os.path.realpath(str(old)) == os.path.realpath(tree.path)
        if has_index(new, tree) and not (is_same or has_marker(tree.path)):
            raise Failure(
                f"{tree.path} is not the directory that was synced; move that there first, with its .l2sync, "
                "or use l2sync tree remove and l2sync tree add"
            )
