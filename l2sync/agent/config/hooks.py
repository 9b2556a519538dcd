"""The hooks in the configuration file: commands that this host runs when something has happened.

The agent runs none, and no fault in them can stop it. `l2sync.hooks` runs them.
"""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Annotated, Any, get_args

import msgspec

from l2sync.schema.events import EventKind

from .errors import ConfigError
from .file import MOST_HOOK_NAME, hook_name, pattern_faults
from .table_reader import TableReader
from .toml_text import parse_toml

MOST_HOOKS = 500
"""Each has a connection to the agent, which takes a thousand."""
_OF_TREES = frozenset({"batch", "in_sync", "out_of_sync", "conflict", "held", "trouble", "pause"})
"""The events that can concern a tree."""


class HookSection(msgspec.Struct, frozen=True):
    """[[hook]]: a command, and the events after which it runs."""

    run: tuple[str, ...]
    """The command and its arguments, run without a shell. It starts in `/`, with only the usual environment of its
    user. Background processes end with it.
    """
    name: str = ""
    """The hook's name in `l2sync status` and in the log. Empty: the tree and the command."""
    tree: str = ""
    """Only events of this tree. Empty: of all."""
    paths: tuple[str, ...] = ()
    """Only batches that change a path that matches one of these patterns, written as in `ignore`. Empty: all."""
    on: tuple[EventKind, ...] = ("batch",)
    """The events after which the hook runs.

    `batch`: changes were committed on this host, or made here. `in_sync`, `out_of_sync`: the tree is equal, or no
    longer equal, on all online hosts. `conflict`: a file has a new conflict copy. `held`: a mass deletion or a tree
    waits for a decision. `trouble`: a path, a tree or the agent has a new problem. `peer`: a host has come or gone.
    `pause`: a user has paused a tree on some host, or that pause has ended.
    `master`: the quorum has another master, or none. `workload`: a workload was started or stopped, or has failed.
    `agent`: the agent was started. `check`: `l2sync status --check` has another result.
    """
    user: str = "root"
    """The user who runs the command, with all of that user's groups."""
    timeout: Annotated[float, msgspec.Meta(gt=0, le=86400)] = 60
    """Seconds after which the command and all its descendants are ended. The run counts as failed."""
    delay: Annotated[float, msgspec.Meta(ge=0, le=86400)] = 0
    """Seconds for which the hook waits after an event, so that further events share the run."""


_REMEDIES = {
    "hook": 'add a [[hook]] table with tree and run, such as run = ["systemctl", "reload", "nginx"]',
    "hook.run": 'give a list of words, such as run = ["systemctl", "reload", "nginx"]',
    "hook.name": f'give each hook a name of its own with up to {MOST_HOOK_NAME} characters, such as name = "nginx"',
    "hook.tree": "remove it, or give the name of a [[tree]]",
    "hook.paths": 'give a list of gitignore patterns, such as paths = ["*.conf", "sites/"]',
    "hook.on": f"give a list of these: {', '.join(get_args(EventKind))}",
    "hook.user": 'name a user of this host, such as user = "www-data"',
    "hook.timeout": "give a number of seconds up to 86400, such as timeout = 60",
    "hook.delay": "give a number of seconds from 0 to 86400, such as delay = 5",
}


def parse_hooks(text: str, file: str) -> tuple[HookSection, ...]:
    """Read and check the hooks in the text of a configuration. ``file``: its name for messages. Raises ConfigError."""
    return _Reader(file, {"hook": HookSection}, _REMEDIES).read(parse_toml(text, file))


class _Reader(TableReader):
    def read(self, document: dict[str, Any]) -> tuple[HookSection, ...]:
        tables = document.get("hook", [])
        if not isinstance(tables, list):
            self.fault("hook", "it is not a list of tables", "write [[hook]], with two brackets")
            tables = []
        if len(tables) > MOST_HOOKS:
            self.fault("hook", f"there are more than {MOST_HOOKS}", "let some of them share a command")
        trees = [tree.get("name") for tree in _tables(document.get("tree"))]
        found = []
        for number, table in enumerate(tables, 1):
            where = f"hook[{number}]"
            if isinstance(table, dict) and isinstance(line := table.get("run"), str):
                self.fault(f"{where}.run", "it must be a list of words, since no shell runs it", _as_list(line))
                continue
            if (hook := self.section(HookSection, where, table)) is not None:
                hook = msgspec.structs.replace(hook, name=hook_name(table))
                self.check(hook, where, lambda hook: _faults(hook, trees))
                found.append((where, hook))
        names = Counter(hook.name for _, hook in found)
        for where, hook in found:
            if names[hook.name] > 1:
                self.fault(f"{where}.name", f'another hook is named "{hook.name}" too')
        if self.faults:
            raise ConfigError(self.faults)
        return tuple(hook for _, hook in found)


def _tables(value: object) -> list[dict[str, Any]]:
    """The tables in a list of them. The agent's own reader reports what isn't one."""
    return [table for table in value if isinstance(table, dict)] if isinstance(value, list) else []


def _as_list(line: str) -> str:
    """How to write a command line as a list."""
    try:
        words = shlex.split(line)
    except ValueError:
        words = []
    plain = words and not set(line) & set("|&;<>()$`*?~")
    return f"write run = {json.dumps(words if plain else ['sh', '-c', line], ensure_ascii=False)}"


def _faults(hook: HookSection, trees: Sequence[object]) -> Iterator[tuple[str, str]]:
    if not hook.run or not hook.run[0]:
        yield "run", "there is no command"
        return  # its name comes from that
    if not hook.name.strip() or not hook.name.isprintable() or len(hook.name) > MOST_HOOK_NAME:
        yield "name", f"{hook.name!r} is not a valid hook name"
    if "/" in hook.run[0] and not hook.run[0].startswith("/"):
        yield "run", f"{hook.run[0]!r} is neither a program's name nor an absolute path"
    if any("\0" in word for word in hook.run):
        yield "run", "it has a NUL character"
    if hook.tree and hook.tree not in trees:
        yield "tree", f'there is no tree "{hook.tree}"'
    if not hook.on:
        yield "on", "the list of events is empty"
    elif hook.tree and not _OF_TREES.intersection(hook.on):
        yield "tree", f"{', '.join(hook.on)}: these events concern no tree"
    if hook.paths and "batch" not in hook.on:
        yield "paths", 'paths apply only to the event "batch", which is not in `on`'
    yield from (("paths", reason) for reason in pattern_faults(hook.paths))
