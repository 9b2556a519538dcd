"""Edits a TOML file that people have written. Each line that need not change keeps its bytes."""

from __future__ import annotations

import codecs
import difflib
import os
import re
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias, TypeVar

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.table_reader import read_text
from l2sync.agent.config.toml_text import parse_toml, split_toml
from l2sync.base.text import wide_encoding
from l2sync.system.replace_file import replace_file

Value: TypeAlias = str | int | float | list[str] | dict[str, str]
Changes: TypeAlias = Mapping[str, Value]
"""New values by key: ``table.key``, ``tree.NAME.key``, or ``key`` at the top level."""
Edits: TypeAlias = Mapping[str, Value | None]
"""`Changes` in which None removes a key."""
_Change = TypeVar("_Change", bound=Value | None)

_LINE = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
_BOM = codecs.BOM_UTF8.decode()


def assignment(key: str, value: Value) -> str:
    """A key and its value as a line of TOML, without the line break."""
    return f"{key} = {literal(value)}"


def change_text(key: str, value: Value | None) -> str:
    """The change of a key in words."""
    return f"unset {key}" if value is None else f"set {assignment(key, value)}"


def literal(value: Value) -> str:
    """A value as TOML, in one line."""
    import tomlkit

    if isinstance(value, dict):
        table = tomlkit.inline_table()
        table.update(value)
        return table.as_string()
    return tomlkit.item(value).as_string()


def edit_file(file: Path, changes: Mapping[str, _Change], validate: Callable[[str], object]) -> Mapping[str, _Change]:
    """Set keys, and replace the file atomically; returns those that have changed. A symbolic link is followed.

    ``validate`` gets the new text first. Raises ConfigError, and then the file is as it was.
    """
    old = new = read_editable(file)
    document = parse_toml(old, str(file))
    changes = {name: value for name, value in changes.items() if value_in(document, name) != value}
    if not changes:
        return changes
    for name, value in changes.items():
        new = with_value(new, name, value, str(file))
    validate(new)
    write_edited(file, old, new, ", ".join(change_text(*change) for change in changes.items()))
    return changes


def read_editable(file: Path) -> str:
    """The normalized text of a file, which the functions here work on. Raises ConfigError."""
    return "".join(split_toml(read_text(file, "create it with l2sync init")))


def write_edited(file: Path, old: str, new: str, remedy: str) -> bytes:
    """Change a file from one normalized text to another. Returns its former content. Raises ConfigError."""
    try:
        if not stat.S_ISREG(file.stat().st_mode):
            raise ConfigError([Fault(str(file), "", "it is not a regular file", "give the path of the file itself")])
        original = file.read_bytes()
        if read_editable(file) != old:
            raise ConfigError([Fault(str(file), "", "another program has changed it meanwhile", "repeat the command")])
        replace_content(file, _patched(original, old, new))
    except OSError as error:
        raise ConfigError([Fault(str(file), "", f"it can't be changed: {error.strerror}", remedy)]) from None
    return original


def replace_content(file: Path, content: bytes) -> None:
    """Replace a file atomically, with its owner, mode and attributes. A symbolic link is followed. Raises OSError."""
    target = Path(os.path.realpath(file))
    status, attributes = target.stat(), _extended_attributes(target)
    replace_file(target, content, stat.S_IMODE(status.st_mode), (status.st_uid, status.st_gid))
    for name, data in attributes.items():  # such as an ACL, or the label of SELinux
        with suppress(OSError):
            os.setxattr(target, name, data)


def value_in(document: Mapping[str, Any], name: str) -> Any:
    """The value of a key in a parsed file; None if it is not set."""
    table, _, key = name.rpartition(".")
    return (_table_in(document, table) or {}).get(key)


def tables_in(document: Mapping[str, Any], array: str) -> list[dict[str, Any]]:
    """The tables of an array such as ``tree`` or ``queue.feed``."""
    tables = value_in(document, array)
    return [table for table in tables if isinstance(table, dict)] if isinstance(tables, list) else []


def _table_in(document: Mapping[str, Any], table: str) -> dict[str, Any] | None:
    array, _, name = table.partition(".")
    if name:
        return next((one for one in tables_in(document, array) if one.get("name") == name), None)
    values = document.get(table) if table else document
    return values if isinstance(values, dict) else None


def with_value(text: str, name: str, value: Value | None, file: str) -> str:
    """The text with one key set, or for None removed. Raises ConfigError unless the result means just that."""
    from tomlkit.exceptions import TOMLKitError

    table, _, key = name.rpartition(".")
    expected = parse_toml(text, file)
    if table and "." not in table:
        expected.setdefault(table, {})
    if (values := _table_in(expected, table)) is not None:
        values[key] = value
        if value is None:
            del values[key]
        for candidate in _candidates(_terminated(text), table, key, value, file):
            with suppress(ConfigError, TOMLKitError):
                if _pruned(parse_toml(edited := candidate(), file)) == _pruned(expected):
                    return edited
    remedy = f"{'remove it' if value is None else f'set {assignment(name, value)}'} yourself, and repeat the command"
    raise ConfigError([Fault(file, name, "l2sync can't edit this key the way the file writes it", remedy)])


def with_tree(text: str, table: str, file: str) -> str:
    """The text with one more [[tree]], whose text is ``table``. Raises ConfigError."""
    if "tree" in parse_toml(_sections(text)[0], file):
        raise _inline_array(file, "tree")
    return _terminated(text) + "\n" * (not text.endswith("\n\n")) + table


def without_tables(text: str, array: str, key: str, value: str, file: str) -> str:
    """The text with those tables of an array commented out whose ``key`` has this value. Raises ConfigError."""

    def matches(part: str) -> bool:
        return any(table.get(key) == value for table in tables_in(parse_toml(part, file), array))

    sections = _sections(text)
    for number, section in enumerate(sections):
        if matches(section):
            if not section.lstrip().startswith("[["):
                raise _inline_array(file, array)
            sections[number] = re.sub(r"(?m)^(?=[ \t]*[^#\s])", "# removed: ", section)
    return "".join(sections)


def _inline_array(file: str, array: str) -> ConfigError:
    remedy = f"write each of its tables as [[{array}]], and repeat the command"
    return ConfigError([Fault(file, array, "l2sync can't edit these tables the way the file writes them", remedy)])


def _terminated(text: str) -> str:
    return text if text.endswith("\n") else text + "\n"


def _pruned(document: Mapping[str, Any]) -> dict[str, Any]:
    """A document without its empty tables, which mean the same as missing ones."""
    return {key: value for key, value in document.items() if value != {}}


def _candidates(text: str, table: str, key: str, value: Value | None, file: str) -> Iterator[Callable[[], str]]:
    """The ways to set a key, the most fitting one first.

    tomlkit gets one section only, because it would move a [[tree]] up to the one before it.
    """
    sections = _sections(text)

    def replacing(number: int, edit: Callable[[str], str]) -> Callable[[], str]:
        return lambda: "".join([*sections[:number], edit(sections[number]), *sections[number + 1 :]])

    for number, section in enumerate(sections):
        values = _table_in(parse_toml(section, file), table) if table or not number else None
        if values is None:
            continue
        if key not in values and value is not None:
            written = f"{table}.{key}" if table and not number else key
            yield replacing(number, partial(_inserted, key=written, value=value))
        yield replacing(number, lambda old: _assigned(old, table, key, value))
    if value is not None:
        yield lambda: f"{text}\n[{table}]\n{assignment(key, value)}\n"


def _assigned(section: str, table: str, key: str, value: Value | None) -> str:
    import tomlkit

    document: Any = tomlkit.parse(section)
    values = _table_in(document, table)
    assert values is not None
    old = values.get(key)
    if value is None:
        values.pop(key, None)
    elif isinstance(value, list) and isinstance(old, list) and value[: len(old)] == old:
        for item in value[len(old) :]:  # the others keep their lines and comments
            old.append(item)
    else:
        values[key] = tomlkit.value(literal(value))
    return _keeping_comments(section, tomlkit.dumps(document))


def _keeping_comments(old: str, new: str) -> str:
    """The new text. If the edit has removed a comment, the former lines stay above the new ones, as comments."""
    if _comment_count(new) >= _comment_count(old):
        return new
    before, after = _LINE.findall(old), _LINE.findall(new)
    start = _common_prefix_length(before, after)
    end = len(before) - _common_prefix_length(before[start:][::-1], after[start:][::-1])
    return "".join([*after[:start], *(f"# was: {line}" for line in before[start:end]), *after[start:]])


def _common_prefix_length(one: list[str], other: list[str]) -> int:
    shorter = min(len(one), len(other))
    return next((number for number in range(shorter) if one[number] != other[number]), shorter)


def _comment_count(text: str) -> int:
    return sum(part.startswith("#") for part in split_toml(text)[1::2])


def _inserted(section: str, key: str, value: Value) -> str:
    """A section with one more line: below the key's example in a comment, or else below the last key."""
    lines, code = _LINE.findall(section), _LINE.findall(_masked(section))
    examples = [n for n, line in enumerate(lines) if re.match(rf"\s*#\s*{re.escape(key)}\s*=", line)]
    last = max((n for n, line in enumerate(code) if line.strip()), default=len(lines) - 1)
    after = next((n for n in examples if not code[n].strip()), last)
    return "".join([*lines[: after + 1], assignment(key, value) + "\n", *lines[after + 1 :]])


def _masked(text: str) -> str:
    """The text without comments, and with an x for each character of a string. Its lines keep their numbers."""
    parts = split_toml(text)
    parts[1::2] = ["" if part.startswith("#") else re.sub(r"[^\n]", "x", part) for part in parts[1::2]]
    return "".join(parts)


def _sections(text: str) -> list[str]:
    """Split a text before each table's header. The first part has the keys of the top level."""
    sections, depth = [""], 0
    for line, code in zip(_LINE.findall(text), _LINE.findall(_masked(text)), strict=True):
        if not depth and code.lstrip().startswith("["):
            sections.append("")
        depth += code.count("[") - code.count("]")
        sections[-1] += line
    return sections


def _patched(original: bytes, old: str, new: str) -> bytes:
    """Apply the difference of two normalized texts to a file, in its encoding and with its line ends."""
    encoding = wide_encoding(original) or "utf-8"
    text = original.decode(encoding, "surrogateescape")
    body = text.lstrip(_BOM)
    ending = found[0] if (found := re.search(r"\r\n|\r|\n", body)) else "\n"
    lines, result = _LINE.findall(body), [text[: len(text) - len(body)]]
    before, after = _LINE.findall(old), _LINE.findall(new)
    for kind, start, end, first, last in difflib.SequenceMatcher(None, before, after, False).get_opcodes():
        result += lines[start:end] if kind == "equal" else [line.replace("\n", ending) for line in after[first:last]]
    return "".join(result).encode(encoding, "surrogateescape")


def _extended_attributes(file: Path) -> dict[str, bytes]:
    try:
        return {name: os.getxattr(file, name) for name in os.listxattr(file)}
    except OSError:
        return {}
