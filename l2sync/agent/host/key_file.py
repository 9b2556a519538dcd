"""The cluster's key file: reading it, creating it, and changing its keys (decision 26)."""

from __future__ import annotations

import os
import re
import secrets
import stat
from collections.abc import Mapping
from pathlib import Path
from shlex import quote
from typing import NamedTuple

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.base.text import plain_spaces
from l2sync.frames import KEY_SIZE, LocalError, format_key, load_keys
from l2sync.system.replace_file import replace_file
from l2sync.system.text_file import MissingFileError, TextFileError, read_text_file

MODE = 0o600
_HEADER = """\
# l2sync cluster key. Every host that has it can join the cluster. So copy it to the hosts in a secure way,
# and keep it readable by root only. Each line has a key: its id (0 to 255), and 64 hexadecimal digits.
# The first key encrypts. The others only decrypt, while one key is being replaced by another.
"""
_NEW_KEY = "# l2sync key rotate: the new key is "
"""It is a comment, so that 0.3.0 and older releases can read the file."""


class KeyFile(NamedTuple):
    """The keys by id, the one that encrypts first. ``new``: the id of the key that agents switch to by themselves."""

    keys: dict[int, bytes]
    new: int | None = None

    @property
    def final_key(self) -> bytes:
        """The key that encrypts when the rotation is over."""
        return self.keys[next(iter(self.keys)) if self.new is None else self.new]


def parse_key_file(text: str) -> KeyFile:
    """Parse the text of a key file. Raises LocalError."""
    keys = load_keys(text := plain_spaces(text))
    mark = re.search(rf"(?m)^{_NEW_KEY}([0-9]{{1,3}})\s*$", text)
    return KeyFile(keys, int(mark[1]) if mark and int(mark[1]) in keys else None)


def format_key_file(file: KeyFile) -> str:
    """The text of a key file."""
    mark = f"{_NEW_KEY}{file.new}\n" if file.new in file.keys and len(file.keys) > 1 else ""
    return _HEADER + mark + "".join(f"{format_key(key_id, key)}\n" for key_id, key in file.keys.items())


def read_keys(path: Path) -> dict[int, bytes]:
    """The keys of `read_key_file`."""
    return read_key_file(path).keys


def read_key_file(path: Path) -> KeyFile:
    """Read a key file.

    Raises ConfigError if the file is missing or malformed, if others than its owner may use it, or if its owner is
    neither root nor this process's user.
    """
    try:
        text, status = read_text_file(path)
    except MissingFileError:
        remedy = f"copy it from another host, or create it with l2sync keygen {quote(str(path))}"
        raise ConfigError([_fault(path, "this file does not exist", remedy)]) from None
    except TextFileError as error:
        raise ConfigError([_fault(path, error.reason, error.remedy)]) from None
    if faults := _mode_faults(path, status):
        raise ConfigError(faults)
    try:
        return parse_key_file(text)
    except LocalError as error:
        raise ConfigError([_fault(path, str(error), "copy the key file from another host")]) from None


def write_key(path: Path, keys: Mapping[int, bytes] | None = None) -> None:
    """Create a key file with mode 0600, and these keys or a new random one. Raises OSError, also if the file exists."""
    text = format_key_file(KeyFile(dict(keys or {1: secrets.token_bytes(KEY_SIZE)})))
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, MODE)
    try:
        with open(descriptor, "w", encoding="ascii") as file:
            os.fchmod(descriptor, MODE)
            file.write(text)
            file.flush()
            os.fsync(descriptor)
    except BaseException:
        # Remove the incomplete file. Otherwise it would be refused later, when nobody remembers the cause.
        path.unlink(missing_ok=True)
        raise


def add_key(path: Path, key_id: int | None = None) -> int:
    """Append a new random key, which only decrypts until `use_key`. Raises ConfigError, OSError.

    Returns its id: ``key_id`` if that is free, or else the next free one.
    """
    keys = read_keys(path)
    free = free_key_id(keys, key_id)
    replace_keys(path, KeyFile({**keys, free: secrets.token_bytes(KEY_SIZE)}))
    return free


def free_key_id(keys: Mapping[int, bytes], wanted: int | None = None) -> int:
    """The first free id from ``wanted`` on, or else after the highest one."""
    free = (max(keys) + 1) % 256 if wanted is None else wanted
    while free in keys:
        free = (free + 1) % 256
    return free


def use_key(path: Path, key_id: int) -> None:
    """Put a key first, so that it encrypts from the next reload on. Raises ConfigError, OSError."""
    keys, new = _file_with(path, key_id)
    replace_keys(path, KeyFile({key_id: keys.pop(key_id), **keys}, new if new == key_id else None))


def drop_key(path: Path, key_id: int) -> None:
    """Remove a key. Raises ConfigError if it is the first one or unknown, and OSError."""
    keys, new = _file_with(path, key_id)
    if key_id == next(iter(keys)):
        raise ConfigError([_fault(path, f"key {key_id} is in use", "first use another one, with l2sync keygen --use")])
    del keys[key_id]
    replace_keys(path, KeyFile(keys, new))


def _file_with(path: Path, key_id: int) -> KeyFile:
    file = read_key_file(path)
    if key_id not in file.keys:
        known = ", ".join(str(known) for known in file.keys)
        raise ConfigError([_fault(path, f"it has no key {key_id}", f"its keys: {known}")])
    return file


def replace_keys(path: Path, file: KeyFile) -> None:
    """Replace a key file atomically. It keeps its owner. Raises OSError."""
    owner = path.stat()
    replace_file(path, format_key_file(file).encode("ascii"), MODE, (owner.st_uid, owner.st_gid))


def _mode_faults(path: Path, status: os.stat_result) -> list[Fault]:
    if not stat.S_ISREG(status.st_mode):  # /dev/null, whose mode must not be changed
        return [_fault(path, "it is not a regular file", "set the path of the key file itself")]
    faults = []
    mode = stat.S_IMODE(status.st_mode)
    if mode & 0o077:
        faults.append(
            _fault(
                path, f"its mode is {mode:04o}, so other users can read or change it", f"chmod 600 {quote(str(path))}"
            )
        )
    if status.st_uid not in (0, os.geteuid()):
        faults.append(_fault(path, f"it belongs to user {status.st_uid}", f"chown root {quote(str(path))}"))
    return faults


def _fault(path: Path, reason: str, remedy: str) -> Fault:
    return Fault(str(path), "cluster.key_file", reason, remedy)
