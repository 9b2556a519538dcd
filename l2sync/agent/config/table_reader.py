"""Reads the tables of a TOML file into structs, and collects all faults instead of stopping at the first."""

from __future__ import annotations

import difflib
import re
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from l2sync.base.field_values import field_value
from l2sync.system.late import NotYet
from l2sync.system.text_file import MissingFileError, TextFileError, read_text_file

from .errors import ConfigError, Fault, LateFault
from .home_paths import expand_home_in, unknown_user

_Section = TypeVar("_Section", bound=msgspec.Struct)
_PATH_KEYS = ("path", "state_dir", "control_socket", "certificate", "key", "ca", "tokens")
"""The keys whose values are paths, besides those that end in `_file`."""
MAX_FAULTS = 100
"""Reading stops after so many faults, as in a file that is no configuration at all."""


def read_text(path: Path, missing: str) -> str:
    """Read a file. ``missing``: the remedy if there is none. Raises ConfigError."""
    try:
        return read_text_file(path).text
    except MissingFileError:
        fault = Fault(str(path), "", "this file does not exist", missing)
    except TextFileError as error:
        fault = Fault(str(path), "", error.reason, error.remedy)
    raise ConfigError([fault])


class TableReader:
    """``tables`` are the structs of all tables of the file, by name. ``remedies`` has one for each key."""

    def __init__(self, file: str, tables: Mapping[str, type[msgspec.Struct]], remedies: Mapping[str, str]) -> None:
        self.faults: list[Fault] = []
        self._file = file
        self._tables = tables
        self._remedies = remedies

    def section(self, kind: type[_Section], where: str, table: object) -> _Section | None:
        """Convert a table to its struct; returns None if it has a fault. ``where``: its name; empty: the whole file."""
        if table is None:
            self.fault(where, "the table is missing")
            return None
        if not isinstance(table, dict):
            self.fault(where, "it is not a table")
            return None
        fields = msgspec.structs.fields(kind)
        before = len(self.faults)
        self.refuse_unknown(where, table, [field.name for field in fields])
        values: dict[str, Any] = {}
        for field in fields:
            if field.name in table:
                try:
                    values[field.name] = self._value(field.name, field.type, table[field.name])
                except NotYet as error:
                    self.faults.append(
                        LateFault(self._file, _key(where, field.name), str(error), "give an absolute path")
                    )
                except msgspec.ValidationError as error:
                    self.fault(_key(where, field.name), _plain(str(error)))
                except ValueError as error:
                    self.fault(_key(where, field.name), str(error))
            elif field.required:
                self.fault(_key(where, field.name), "it is missing")
        return kind(**values) if len(self.faults) == before else None

    def _value(self, key: str, kind: Any, value: object) -> Any:
        """Convert a key's value to its type. Raises msgspec.ValidationError, ValueError, NotYet."""
        if isinstance(value, str) and (key in _PATH_KEYS or key.endswith("_file")):
            value = expand_home_in(self._file, value)
            if (user := unknown_user(value)) is not None:
                raise NotYet(f"there is no user {user}")
        return msgspec.convert(field_value(key, kind, value, time.time()), kind)

    def refuse_unknown(self, where: str, table: Mapping[str, Any], known: list[str]) -> None:
        """Note each key that is not known, and a similar one."""
        for key in table:
            if key in known:
                continue
            near = difflib.get_close_matches(key.lower(), known, 1, 0.5)
            remedy = f'did you mean "{near[0]}"?' if near else self._elsewhere(key, known)
            self.fault(_key(where, key), "this key is unknown", remedy)

    def _elsewhere(self, key: str, known: list[str]) -> str:
        """The remedy for a key that resembles none in its own table."""
        homes = [table for table, kind in self._tables.items() if key in kind.__struct_fields__]
        if homes:
            return f"move it to the table [{homes[0]}]"
        return f"remove it; valid keys: {', '.join(known)}"

    def check(self, value: _Section, where: str, check: Callable[[_Section], Iterator[tuple[str, str]]]) -> None:
        """Note the faults that ``check`` finds, each with its key."""
        for key, reason in check(value):
            self.fault(_key(where, key), reason)

    def fault(self, key: str, reason: str, remedy: str | None = None) -> None:
        """Note a fault. By default, the remedy is that of the key. Raises ConfigError at `MAX_FAULTS`."""
        if remedy is None:
            remedy = self._remedies[re.sub(r"\[\d+\]", "", key)]
        self.faults.append(Fault(self._file, key, reason, remedy))
        if len(self.faults) >= MAX_FAULTS:
            raise ConfigError(self.faults)


def _key(where: str, key: str) -> str:
    return f"{where}.{key}" if where else key


def _plain(message: str) -> str:
    """Adapt a message of msgspec to the middle of a sentence."""
    message = message.replace("`", "")
    return message[:1].lower() + message[1:]
