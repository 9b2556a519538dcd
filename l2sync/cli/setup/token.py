"""`l2sync token`: tokens with which people and programs reach this host's gate from elsewhere."""

from __future__ import annotations

import contextlib
import datetime
import fcntl
import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.cli.base.changes import if_exists_option, say_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import load_gate_settings
from l2sync.cli.base.output import printable, say, say_json
from l2sync.cli.base.parameters import FILE, choice
from l2sync.system.replace_file import replace_file

if TYPE_CHECKING:
    from l2sync.gate.http.tokens import RoleName, Token

_LONGEST_NAME = 64
_MODE = 0o644
"""Everybody may read the file, because nobody can guess a token from its hash. So the gate can, too."""

_config = click.option(
    "--config", type=FILE, default=DEFAULT_CONFIG, metavar="F", help="The configuration with the section [gate]."
)


@click.group()
def token() -> None:
    """Make and remove tokens for remote access to this host's web UI and HTTP API.

    On this host, root and the members of control_group need none.
    \f
    A token is valid on the host where it was made. For other hosts, copy `/etc/l2sync/tokens`.
    """


@token.command()
@click.argument("name")
@click.option(
    "--role",
    type=choice(["read", "operate", "admin"]),
    required=True,
    help="read: see everything. operate: also approve, restore, resolve, start and stop. admin: everything.",
)
@_config
def add(name: str, role: RoleName, config: Path) -> None:
    """Make a token for NAME, and print it. It can't be shown again, because only its hash is stored.

    It is valid at once. Clients send it in the header `Authorization: Bearer TOKEN`. If NAME has a token with this
    role, that stays valid, and standard output is empty.
    """
    from l2sync.gate.http.tokens import new_token

    if not name.isprintable() or not 0 < len(name.strip()) <= _LONGEST_NAME:
        raise Failure(f"{name!r} is not a valid name: use 1 to {_LONGEST_NAME} printable characters", Code.USAGE)
    with _changing(_file(config)) as tokens:
        if name in tokens:
            state = (
                f"{name} has a token with the role {tokens[name].role}; to replace it: l2sync token remove, then add"
            )
            if tokens[name].role != role:
                raise Failure(state)
            say_unchanged(state, err=True)
            return
        text, tokens[name] = new_token(role, datetime.datetime.now(datetime.UTC).date().isoformat())
    say(text)


@token.command("list")
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
@_config
def list_(as_json: bool, config: Path) -> None:
    """List the names that have a token, with their roles."""
    tokens = _read(_file(config))
    if as_json:
        told = [{"name": name, "role": one.role, "since": one.since} for name, one in sorted(tokens.items())]
        say_json(msgspec.json.encode(told), indent=2)
        return
    width = max((len(printable(name)) for name in tokens), default=0)
    for name, one in sorted(tokens.items()):
        say(f"{printable(name):{width}}  {one.role:7}  since {one.since}")


@token.command()
@click.argument("name")
@if_exists_option
@_config
def remove(name: str, if_exists: bool, config: Path) -> None:
    """Remove the token of NAME. From then on, the gate refuses it."""
    with _changing(_file(config)) as tokens:
        if if_exists and name not in tokens:
            say_unchanged(f"no token has the name {name}")
            return
        if tokens.pop(name, None) is None:
            raise Failure(f"no token has the name {name}; see l2sync token list")
    say(f"the token of {name} is no longer valid")


def _file(config: Path) -> Path:
    return Path(load_gate_settings(config).tokens)


def _read(file: Path) -> dict[str, Token]:
    from l2sync.gate.http.tokens import read_tokens

    try:
        return read_tokens(file)
    except OSError as error:
        raise Failure(f"{file}: {error.strerror}") from None
    except ValueError as error:
        raise Failure(f"{file} is damaged: {error}; remove it, and make new tokens", Code.CONFIG) from None


@contextlib.contextmanager
def _changing(file: Path) -> Iterator[dict[str, Token]]:
    """The tokens, to be changed. They are written at the end. Another command that changes them waits."""
    from l2sync.gate.http.tokens import write_tokens

    try:
        # A file of its own, because every user could lock the directory, and so keep a token from being removed.
        with open(file.with_name(f".{file.name}.lock"), "ab", opener=partial(os.open, mode=0o600)) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            tokens = _read(file)
            before = dict(tokens)
            yield tokens
            if tokens != before:
                replace_file(file, write_tokens(tokens), _MODE)
    except OSError as error:
        remedy = "; run this as root" if isinstance(error, PermissionError) else ""
        raise Failure(f"{file}: {error.strerror}{remedy}") from None
