"""Sets keys in a TOML file that people have written. Each line that need not change keeps its bytes."""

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
from typing import Any, TypeAlias

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.table_reader import read_text
from l2sync.agent.config.toml_text import parse_toml, split_toml
from l2sync.base.text import wide_encoding
from l2sync.system.replace_file import replace_file

Value: TypeAlias = str | int | list[str]
Changes: TypeAlias = Mapping[str, Value]
"""New values by key: ``table.key``, or ``key`` at the top level."""

_LINE = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
_BOM = codecs.BOM_UTF8.decode()


def assignment(key: str, value: Value) -> str:
    """A key and its value as a line of TOML, without the line break."""
    import tomlkit

    return f"{key} = {tomlkit.item(value).as_string()}"


def edit_file(file: Path, changes: Changes, validate: Callable[[str], object]) -> Changes:
    """Set keys, and replace the file atomically; returns those that have changed. A symbolic link is followed.

    ``validate`` gets the new text first. Raises ConfigError, and then the file is as it was.
    """
    target = Path(os.path.realpath(file))
    text = read_text(file, "create it with l2sync init")
    document = parse_toml(text, str(file))
    changes = {name: value for name, value in changes.items() if _get(document, name) != value}
    if not changes:
        return changes
    old = new = "".join(split_toml(text))
    for name, value in changes.items():
        new = _with_value(new, name, value, str(file))
    validate(new)
    try:
        if not stat.S_ISREG((status := target.stat()).st_mode):
            raise ConfigError([Fault(str(file), "", "it is not a regular file", "give the path of the file itself")])
        attributes = _extended_attributes(target)
        content = _patched(target.read_bytes(), old, new)
        replace_file(target, content, stat.S_IMODE(status.st_mode), (status.st_uid, status.st_gid))
        for name, data in attributes.items():  # such as an ACL, or the label of SELinux
            with suppress(OSError):
                os.setxattr(target, name, data)
    except OSError as error:
        wanted = ", ".join(assignment(*change) for change in changes.items())
        raise ConfigError([Fault(str(file), "", f"it can't be changed: {error.strerror}", f"set {wanted}")]) from None
    return changes


def _get(document: Mapping[str, Any], name: str) -> object:
    table, _, key = name.rpartition(".")
    values = document.get(table) if table else document
    return values.get(key) if isinstance(values, dict) else None


def _with_value(text: str, name: str, value: Value, file: str) -> str:
    """The text with one key set. Raises ConfigError unless the result means just that."""
    from tomlkit.exceptions import TOMLKitError

    table, _, key = name.rpartition(".")
    expected = parse_toml(text, file)
    values = expected.setdefault(table, {}) if table else expected
    if isinstance(values, dict):
        values[key] = value
        for candidate in _candidates(text if text.endswith("\n") else text + "\n", table, key, value, file):
            with suppress(ConfigError, TOMLKitError):
                if parse_toml(edited := candidate(), file) == expected:
                    return edited
    remedy = f"set {assignment(name, value)} yourself, and repeat the command"
    raise ConfigError([Fault(file, name, "it can't be set in this file's notation", remedy)])


def _candidates(text: str, table: str, key: str, value: Value, file: str) -> Iterator[Callable[[], str]]:
    """The ways to set a key, the most fitting one first.

    tomlkit gets one section only, because it would move a [[tree]] up to the one before it.
    """
    sections = _sections(text)

    def replacing(number: int, edit: Callable[[str], str]) -> Callable[[], str]:
        return lambda: "".join([*sections[:number], edit(sections[number]), *sections[number + 1 :]])

    for number, section in enumerate(sections):
        document = parse_toml(section, file)
        values = document.get(table) if table else None if number else document
        if values is None:
            continue
        if key not in values:
            written = f"{table}.{key}" if table and not number else key
            yield replacing(number, partial(_inserted, key=written, value=value))
        yield replacing(number, lambda old: _assigned(old, table, key, value))
    yield lambda: f"{text}\n[{table}]\n{assignment(key, value)}\n"


def _assigned(section: str, table: str, key: str, value: Value) -> str:
    import tomlkit

    document: Any = tomlkit.parse(section)
    (document[table] if table else document)[key] = value
    return tomlkit.dumps(document)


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
