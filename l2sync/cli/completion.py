"""Shell completion of trees, hosts, workloads and configuration keys.

A parameter's kind follows from its name in the usage line, such as TREE, NODE or PATH, so commands declare nothing.
Completion never prints an error. If the agent doesn't answer in time, it offers what the configuration file has.
"""

from __future__ import annotations

import os
import re
import typing
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
from click.shell_completion import BashComplete, CompletionItem, add_completion_class

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.toml_text import parse_toml
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status
from l2sync.system.text_file import TextFileError, read_text_file

from .base.connection import control_socket

TIMEOUT_S = 0.4
"""The client waits twice as long for an agent that hangs."""
MAX_ENTRIES = 5000
_SAFE = re.compile(r"[\w.+%/:-]+")
"""Bash inserts a completion unquoted, and other hosts choose the names. So names that need quotes are not offered."""
_WORD_BREAKS = (":", "=")

_Source = Callable[[click.Context, str], Iterable[str]]


class _Bash(BashComplete):
    """Bash splits `www:a` into three words, and replaces only the last one."""

    def get_completion_args(self) -> tuple[list[str], str]:
        args, incomplete = super().get_completion_args()
        words: list[str] = []
        for piece in (*args, incomplete):
            # The spaces are lost. An empty piece or an option after the colon is a new word.
            continues = words and words[-1].endswith(_WORD_BREAKS) and piece and not piece.startswith("-")
            if words and (piece in _WORD_BREAKS or continues):
                words[-1] += piece
            else:
                words.append(piece)
        return words[:-1], words[-1]

    def format_completion(self, item: CompletionItem[Any]) -> str:
        is_split = ":" in self.get_completion_args()[1]
        return f"{item.type},{item.value.rpartition(':')[2] if is_split else item.value}"


def register_shells() -> None:
    """Replace click's handling of bash. The script that the shell has loaded stays the same."""
    add_completion_class(_Bash)


def add_completions(command: click.Command, path: str) -> None:
    """Give the parameters of a command and its subcommands their completions. ``path``: such as "tree add"."""
    for parameter in command.params:
        if source := _source(path, parameter):
            parameter.shell_complete = _completer(source)  # type: ignore[method-assign,assignment]
    if isinstance(command, click.Group):
        for name, inner in command.commands.items():
            add_completions(inner, f"{path} {name}")


def _source(path: str, parameter: click.Parameter) -> _Source | None:
    if special := _SPECIAL.get((path, parameter.name or "")):
        return special
    if isinstance(parameter, click.Option) and parameter.is_flag:
        return None
    label = set(re.findall(r"[A-Z=]+", parameter.metavar or (parameter.name or "").upper()))
    is_file = isinstance(parameter.type, click.Path)
    if "PATH" in label and not (isinstance(parameter.type, click.Path) and not parameter.type.file_okay):
        return _paths if is_file else _trees_or_paths
    if ("TREE" in label or "--tree" in parameter.opts) and not is_file and "NAME=PATH" not in label:
        return _trees
    if label & {"NODE", "HOST"} or "--host" in parameter.opts:
        return _hosts
    if path.startswith("workload ") and path != "workload add" and parameter.name == "name":
        return _workloads
    return None


def _completer(source: _Source) -> Callable[[click.Context, str], list[CompletionItem[str]]]:
    def complete(ctx: click.Context, incomplete: str) -> list[CompletionItem[str]]:
        names = [name for name in source(ctx, incomplete) if name.startswith(incomplete) and _SAFE.fullmatch(name)]
        if not names and source in (_paths, _trees_or_paths):
            return [CompletionItem(incomplete, type="file")]
        return [CompletionItem(name) for name in dict.fromkeys(names)]

    return complete


def _status(ctx: click.Context) -> Status:
    """The agent's status; an empty one if it doesn't answer."""
    socket = control_socket(ctx.params.get("socket"), ctx.params.get("config"))
    with suppress(AgentError), Client(socket, TIMEOUT_S) as client:
        return client.ask(StatusQuery(), Status)
    return Status()


def _configured_roots(ctx: click.Context) -> dict[str, str]:
    """The paths of the trees in the configuration file, by name; none if it can't be read."""
    file: Path = ctx.params.get("config") or DEFAULT_CONFIG
    with suppress(TextFileError, ConfigError, KeyError, TypeError):
        trees = parse_toml(read_text_file(file).text, str(file))["tree"]
        return {str(tree["name"]): str(tree["path"]) for tree in trees}
    return {}


def _roots(ctx: click.Context) -> dict[str, str]:
    return {tree.name: tree.path for tree in _status(ctx).trees} or _configured_roots(ctx)


def _trees(ctx: click.Context, incomplete: str) -> Iterable[str]:
    return _roots(ctx)


def _trees_or_paths(ctx: click.Context, incomplete: str) -> Iterable[str]:
    """For a parameter that is mostly a tree's name."""
    return _paths(ctx, incomplete) if ":" in incomplete else _trees(ctx, incomplete)


def _paths(ctx: click.Context, incomplete: str) -> Iterable[str]:
    """`TREE:` and `TREE:PATH`. If no tree fits there are none, and the shell completes file names itself."""
    name, colon, inside = incomplete.partition(":")
    if "/" in name:
        return []
    roots = {f"{tree}:": root for tree, root in _roots(ctx).items()}
    if colon:
        root = roots.get(f"{name}:")
        found = [] if root is None else [f"{name}:{path}" for path in _entries(root, inside)]
    else:
        found = [tree for tree in roots if tree.startswith(name)]
        found += _entries(".", name) if found else []
    if len(found) == 1 and found[0].endswith((":", "/")):
        # The shell puts a space after an only match. With its entries beside it, the user can go on typing.
        tree, _, directory = found[0].partition(":")
        found += [f"{tree}:{path}" for path in _entries(roots[f"{tree}:"], directory)]
    return found


def _entries(root: str, typed: str) -> list[str]:
    """The paths below ``root`` that complete the last name of ``typed``. Directories end with a slash."""
    directory, slash, start = typed.rpartition("/")
    found = []
    with suppress(OSError, ValueError), os.scandir(f"{root}/{directory}") as entries:
        for entry in entries:
            is_hidden = entry.name == ".l2sync" or (entry.name.startswith(".") and not start)
            if entry.name.startswith(start) and not is_hidden and ":" not in entry.name:
                found.append(f"{directory}{slash}{entry.name}{'/' * entry.is_dir()}")
            if len(found) > MAX_ENTRIES:
                return []  # a part of them could have a longer common prefix than all
    return sorted(found)


def _hosts(ctx: click.Context, incomplete: str) -> Iterable[str]:
    status = _status(ctx)
    return sorted({status.node.name, *(host.name for host in status.peers), *_away(status)})


def _away(status: Status) -> Iterator[str]:
    return (host.name for host in status.attendance.away)


def _workloads(ctx: click.Context, incomplete: str) -> Iterable[str]:
    return (workload.name for workload in _status(ctx).workloads)


def _key_types(ctx: click.Context) -> dict[str, object]:
    """The types of all configuration keys, by their dotted names."""
    from .configure.keys import all_fields  # only here, since it loads all settings

    trees = _configured_roots(ctx) if ctx.params.get("config") else _roots(ctx)
    return {key: field.type for key, field in all_fields({"tree": [{"name": name} for name in trees]}).items()}


def _keys(ctx: click.Context, incomplete: str) -> Iterable[str]:
    """The tables that fit, and the keys once only one table does."""
    keys = [key for key in _key_types(ctx) if key.startswith(incomplete)]
    tables = {f"{key.rpartition('.')[0]}." for key in keys}
    return sorted(tables) if len(tables) > 1 else keys


def _values(ctx: click.Context, incomplete: str) -> Iterable[str]:
    """The values of a key that has only a few."""
    kind = _key_types(ctx).get(ctx.params.get("key") or "")
    if kind is bool:
        return "true", "false"
    return map(str, typing.get_args(kind)) if typing.get_origin(kind) is typing.Literal else ()


def _topics(ctx: click.Context, incomplete: str) -> Iterable[str]:
    command: click.Command | None = ctx.find_root().command
    for word in ctx.params.get("words") or ():
        command = command.get_command(ctx, word) if isinstance(command, click.Group) else None
    return [item.value for item in command.shell_complete(click.Context(command), incomplete)] if command else []


_SPECIAL: dict[tuple[str, str], _Source] = {
    ("config get", "key"): _keys,
    ("config set", "key"): _keys,
    ("config unset", "key"): _keys,
    ("config set", "words"): _values,
    ("tree add", "name"): lambda ctx, _: (tree.name for tree in _status(ctx).other_trees),
    ("tree remove", "name"): _trees,
    ("forget", "nodes"): lambda ctx, _: _away(_status(ctx)),
    ("unban", "node"): lambda ctx, _: (ban.name for ban in _status(ctx).bans),
    ("help", "words"): _topics,
}
"""By command and parameter: those whose name in the usage line doesn't tell their kind."""
