"""The keys of the configuration as commands name them, and their values as users type them."""

from __future__ import annotations

import difflib
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import FieldInfo

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import ClusterSection, LogSection, NodeSection, TreeSection
from l2sync.agent.config.toml_text import parse_toml
from l2sync.base.field_values import field_value
from l2sync.bridge.settings import OverlaySettings
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.setup.config_edit import tables_in
from l2sync.gate.http.settings import GateSettings

_BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


def tree_fields() -> dict[str, FieldInfo]:
    """The keys of a [[tree]]."""
    return {field.name: field for field in msgspec.structs.fields(TreeSection)}


def all_fields(document: Mapping[str, Any]) -> dict[str, FieldInfo]:
    """All keys that a parsed configuration may have, by their dotted names."""
    tables: dict[str, type[msgspec.Struct]] = {"cluster": ClusterSection, "node": NodeSection, "log": LogSection}
    tables |= {f"tree.{tree.get('name')}": TreeSection for tree in tables_in(document, "tree")}
    tables |= {"gate": GateSettings, "overlay": OverlaySettings}
    fields = {kind: msgspec.structs.fields(kind) for kind in set(tables.values())}
    return {f"{table}.{field.name}": field for table, kind in tables.items() for field in fields[kind]}


def find_field(fields: Mapping[str, FieldInfo], key: str) -> FieldInfo:
    """The field of a key. Raises Failure, which names the keys that may have been meant."""
    if key in fields:
        return fields[key]
    if key.startswith(("hook", "queue.")):
        raise Failure(f"{key}: hooks and feeds are edited in the file; then run systemctl reload l2sync", Code.USAGE)
    near = [name for name in fields if name.rpartition(".")[2] == key.rpartition(".")[2]]
    near = near[:4] or difflib.get_close_matches(key.lower(), fields, 1)
    remedy = f"did you mean {' or '.join(near)}?" if near else "l2sync config get lists all keys"
    raise Failure(f"there is no key {key!r}; {remedy}", Code.USAGE)


def parse_value(field: FieldInfo, words: Sequence[str]) -> Any:
    """The TOML value that arguments mean for a key: the first reading that has its type. Raises Failure.

    If none has, it is the most likely one, and the reader of the configuration says what is wrong with it.
    """
    readings = list(_readings(words[0])) if len(words) == 1 else [list(words)]
    for reading in readings:
        with suppress(ValueError, msgspec.ValidationError):
            converted(field, reading)
            return reading
    return readings[0]


def converted(field: FieldInfo, value: object) -> Any:
    """A TOML value as the agent reads it, such as 3600 for "1h". Raises ValueError, msgspec.ValidationError."""
    return msgspec.convert(field_value(field.name, field.type, value, time.time()), field.type)


def _readings(word: str) -> Iterator[object]:
    if (value := _literal(word)) is not None:
        yield value
    elif word.startswith(('["', "['", "{")) or (word.startswith("[") and word.endswith("]") and "," in word):
        raise Failure(f"{word} is not a valid list or table; give a list's items as separate arguments", Code.USAGE)
    yield word
    if word.lower() in _BOOLEANS:
        yield _BOOLEANS[word.lower()]
    if not isinstance(value, list | dict):
        yield [value if isinstance(value, str) else word] if word else []


def _literal(word: str) -> object:
    """The value of a word in TOML, or of a JSON object of strings; None if it is neither."""
    with suppress(ConfigError, ValueError):
        # In brackets, so that a "#" begins no comment.
        ((value,),) = parse_toml(f"value = [{word}]", "").values()
        return value
    with suppress(msgspec.DecodeError):
        return msgspec.json.decode(word, type=dict[str, str])
    return None
