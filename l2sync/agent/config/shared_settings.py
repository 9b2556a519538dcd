"""The settings of a tree that are meant to be equal on all hosts, and the commands that align them (decision 165).

All others are a host's own: what it stores, how it watches, and which rights it grants.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping
from typing import Any, TypeAlias

import msgspec

from l2sync.modtree.patterns import MOST_BYTES, MOST_LINES
from l2sync.schema.status import SettingDifference
from l2sync.schema.trees import ADOPTED_KEYS, TreeSettings

from .file import TreeSection

SettingValue: TypeAlias = str | int | bool | tuple[str, ...] | None
"""The value of a key in [[tree]]. None: it is not set."""
SHARED_KEYS = (*ADOPTED_KEYS, "ignore_file", "max_delete_percent", "brake_ignore")
_TYPES = {field.name: field.type for field in msgspec.structs.fields(TreeSection)}
_PLAIN_ITEM = re.compile(r"[\w*./\\!].*")
"""An argument that is read neither as an option nor as a quoted string or a list."""


def shared_settings(tree: TreeSection) -> TreeSettings:
    """A tree's values of the `SHARED_KEYS`."""
    return {key: getattr(tree, key) for key in SHARED_KEYS}


def valid_settings(settings: Mapping[str, object]) -> TreeSettings:
    """Those shared settings of another host that this release knows and would accept."""
    valid = TreeSettings()
    for key in (key for key in SHARED_KEYS if key in settings):
        try:
            value = msgspec.convert(settings[key], _TYPES[key])
        except msgspec.ValidationError:
            continue
        if not isinstance(value, tuple) or (len(value) <= MOST_LINES and sum(map(len, value)) <= MOST_BYTES):
            valid[key] = value
    return valid


def differences(tree: TreeSection, key: str, values: Mapping[str, SettingValue]) -> list[SettingDifference]:
    """One difference for each other value that a key has. ``values``: by host."""
    here, hosts = getattr(tree, key), dict[SettingValue, list[str]]()
    for host, value in sorted(values.items()):
        if value != here:
            hosts.setdefault(value, []).append(host)
    return [
        SettingDifference(
            tree.name,
            key,
            here,
            there,
            tuple(nodes),
            run_there=set_command(tree.name, key, here, there),
            run_here=set_command(tree.name, key, there, here),
        )
        for there, nodes in hosts.items()
    ]


def set_command(tree: str, key: str, value: Any, old: Any = None) -> str:
    """The shell command that gives a tree's key this value. It only appends if the list ``old`` needs no more."""
    if value is None:
        return shlex.join(["l2sync", "config", "unset", f"tree.{tree}.{key}"])
    if isinstance(value, tuple) and isinstance(old, tuple) and old and with_items(old, value[len(old) :]) == [*value]:
        return add_command(tree, key, value[len(old) :])
    return shlex.join(["l2sync", "config", "set", f"tree.{tree}.{key}", *_arguments(value)])


def add_command(tree: str, key: str, items: Iterable[str]) -> str:
    """The shell command that appends to a tree's list."""
    return shlex.join(["l2sync", "config", "set", "--add", f"tree.{tree}.{key}", *_arguments(list(items))])


def with_items(old: Iterable[Any], items: Iterable[Any]) -> list[Any]:
    """A list after `config set --add`: with the items that it lacks.

    A line such as `# l2sync: expendable` concerns the patterns after it, so with one the items count as a whole.
    """
    old, items = list(old), list(items)
    if not any(isinstance(item, str) and item.startswith("#") for item in items):
        return old + [item for item in items if item not in old]
    return old if any(old[at : at + len(items)] == items for at in range(len(old))) else old + items


def _arguments(value: Any) -> list[str]:
    """Printable arguments that `config set` reads as this value."""
    if not isinstance(value, list | tuple):
        return [str(value).lower() if isinstance(value, bool) else str(value)]
    if value and all(item.isprintable() and _PLAIN_ITEM.fullmatch(item) for item in value):
        return list(value)
    return [f"[{', '.join(map(_toml_string, value))}]"]


def _toml_string(text: str) -> str:
    escaped = re.sub(r'["\\]', r"\\\g<0>", text)
    return '"' + "".join(char if char.isprintable() else f"\\U{ord(char):08x}" for char in escaped) + '"'
