"""The configuration file that `l2sync init` writes: cluster, node and trees, and safe values for a new host."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import TypeVar

from .file import TreeSection
from .work_files import WORK_FILES

Value = str | int | bool | Sequence[str]
Tables = Mapping[str, Mapping[str, Value]]
_V = TypeVar("_V")

_HEAD = """\
# All settings: man l2sync.toml. After a change: l2sync check, then systemctl reload l2sync
"""
_COMMENTS = {
    ("gate", "broker"): "No port for the message broker protocol. The default is 127.0.0.1:8080.",
    ("tree", "conflicts"): "Where the losing version of a conflict is kept. The same on all hosts.",
}
_EXAMPLES: Tables = {"node": {"name": "web1", "control_group": "l2sync"}}
"""Keys that are written as comments unless they are set."""
NEW_TREE: Mapping[str, Value] = {
    "conflicts": "aside",
    "max_conflicts": 10,
    "keep_versions_days": 7,
    "ignore": WORK_FILES,
}
"""Safer than the defaults, which can't change without changing what existing files mean."""
_WIDTH = 100


def configuration_text(
    cluster: str,
    key_file: str,
    interface: str | Sequence[str],
    node: str | None,
    trees: Iterable[tuple[str, str]],
    *,
    settings: Tables | None = None,
    tree_settings: Mapping[str, Mapping[str, Value | None]] | None = None,
) -> str:
    """Returns the text of the file. ``trees`` are names and paths.

    ``settings`` has further keys by the name of their table, and ``tree_settings`` by the name of their tree.
    """
    tables: dict[str, dict[str, Value]] = {
        "cluster": {"name": cluster, "key_file": key_file, "interface": interface},
        "node": {"name": node} if node else {},
        "gate": {"broker": []},
    }
    for name, keys in (settings or {}).items():
        tables.setdefault(name, {}).update(keys)
    if not interface and tables["cluster"].get("transport") == "udp":
        del tables["cluster"]["interface"]
    parts = [_table(f"[{name}]", keys) for name, keys in tables.items()]
    parts += [tree_table(name, path, (tree_settings or {}).get(name, {})) for name, path in trees]
    return _HEAD + "\n".join(parts)


def tree_table(name: str, path: str, settings: Mapping[str, Value | None]) -> str:
    """The text of a [[tree]]: the safe values of a new tree, overridden by ``settings``. None leaves a key out."""
    keys = {"name": name, "path": path, **NEW_TREE, **settings}
    return _table("[[tree]]", {key: value for key, value in keys.items() if value is not None})


def written_settings(settings: Mapping[str, _V]) -> dict[str, _V | None]:
    """Another host's settings for `tree_table`: a default is left out, but ``conflicts`` is always stated."""
    plain = TreeSection("", "")
    return {
        key: value if key == "conflicts" or value != getattr(plain, key) else None for key, value in settings.items()
    }


def _table(header: str, keys: Mapping[str, Value]) -> str:
    table, lines = header.strip("[]"), [header]
    for key, value in keys.items():
        if comment := _COMMENTS.get((table, key)):
            lines.append(f"# {comment}")
        if value == WORK_FILES:
            lines.append("# The work files of package managers and editors. Add your own patterns at the end.")
        lines.append(f"{key} = 0x{value:04X}" if key == "ethertype" else _assignment(key, value))
    lines += [f"#{key} = {_toml(value)}" for key, value in _EXAMPLES.get(table, {}).items() if key not in keys]
    return "".join(f"{line}\n" for line in lines)


def _assignment(key: str, value: Value) -> str:
    """A key with its value. A long list is wrapped."""
    line = f"{key} = {_toml(value)}"
    if len(line) <= _WIDTH or not isinstance(value, list | tuple):
        return line
    rows = list[str]()
    for item in (f" {_toml(element)}," for element in value):
        if not rows or len(rows[-1] + item) > _WIDTH or "# " in item + rows[-1]:  # a mark stands alone
            rows.append("   ")
        rows[-1] += item
    return "\n".join([f"{key} = [", *rows, "]"])


def _toml(value: Value) -> str:
    # JSON of these types is TOML too, but for DEL, which TOML wants escaped.
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
