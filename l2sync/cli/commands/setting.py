"""`l2sync setting`: values that all hosts agree on, because a majority decides them."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import msgspec

from l2sync.base.values import portable_rate
from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.connection import agent, socket_option, stale_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.mixed_group import GroupClient, group_options
from l2sync.cli.base.output import printable, say, say_json
from l2sync.client.blocking import Client
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery
from l2sync.schema.shown import shown_setting

from .key_rotation import DROP_KEY, USE_KEY, KeyStep, timeout_option

_AGENTS_PREFIX = "l2sync/"
_MAX_RATE = "l2sync/max_rate"
_AGAIN_S = 1.0
_WATCH_S = 30.0
"""A watch asks again after this time, also if nothing has changed."""

_json = click.option("--json", "as_json", is_flag=True, help="Print JSON, with the version.")
_if = click.option(
    "--if",
    "version",
    type=click.IntRange(0, 2**63 - 1),
    metavar="VERSION",
    help="Only if it has this version (0: does not exist).",
)


@click.group()
@group_options
@click.pass_context
def setting(ctx: click.Context, group: str | None, config: Path) -> None:
    """Read and change cluster-wide values in the quorum's key-value store.

    They need a quorum (see `l2sync quorum`). For this host's configuration file, with trees and ignore rules, use
    `l2sync config`.

    A read returns the latest value, on any host. Each change raises a setting's version; with --if, a change is made
    only if the version is still the given one.
    \f
    A mixed group (`--group`) has no versions, and cannot be watched (docs/compat/clusterconsensus.md).

    All agents obey the settings below `l2sync/`. `l2sync/max_rate` is the highest rate at which any node sends data,
    such as 200Mbit. `l2sync/ban/NODE` excludes that node until the setting is deleted; its value is the reason, and a
    quorum member must be removed from the quorum first. `l2sync/key/use` and `l2sync/key/drop` are steps 2 and 3 of a
    key rotation: see `l2sync keygen`. `l2sync key` rotates without them.
    """
    ctx.obj = None if group is None else GroupClient(group, config)


@setting.command()
@click.argument("name")
@_json
@stale_option
@socket_option
@click.pass_obj
def get(group: GroupClient | None, name: str, as_json: bool, stale: bool, socket: Path | None) -> None:
    """Print the value of the setting NAME. Exit status 1: there is none."""
    if group:
        _without_versions(as_json)
        values = group.info().values
        if name not in values:
            raise Failure(f"there is no setting {name}")
        say(printable(values[name]))
        return
    with agent(socket) as client:
        found = client.ask(GetSettingQuery(name, stale), SettingInfo)
    if not found.version:
        raise Failure(f"there is no setting {name}")
    if as_json:
        say_json(msgspec.json.encode(shown_setting(found)))
    else:
        say(_text(found.value))


@setting.command("set")
@click.argument("name")
@click.argument("value")
@_if
@_json
@timeout_option
@socket_option
@click.pass_obj
def set_(
    group: GroupClient | None,
    name: str,
    value: str,
    version: int | None,
    as_json: bool,
    timeout: float,
    socket: Path | None,
) -> None:
    """Set NAME to VALUE. Exit status 1: it does not have the version that --if names.

    An equal value gets a new version too, except below l2sync/ without --if. A step of a key rotation waits until the
    online hosts are ready for it, and then until they have taken it.
    """
    if group:
        _without_versions(as_json or version is not None)
        group.change(name, value)
        return
    query = SetSettingQuery(name, os.fsencode(value), version)
    with agent(socket) as client:
        if name in (USE_KEY, DROP_KEY):
            step = KeyStep(client, name, value, timeout)
            step.wait_until_safe()
            _change(client, query, as_json, lambda old: bool(old.version) and step.is_ordered(old.value))
            step.wait_until_taken(client.ask(GetSettingQuery(name), SettingInfo).value.decode(errors="replace"))
        else:
            _change(client, query, as_json, lambda old: bool(old.version) and old.value == _as_stored(name, value))


def _as_stored(name: str, value: str) -> bytes:
    with contextlib.suppress(ValueError):  # the agent says what is wrong
        value = portable_rate(value) if name == _MAX_RATE else value
    return os.fsencode(value)


@setting.command()
@click.argument("name")
@_if
@_json
@socket_option
@click.pass_obj
def unset(group: GroupClient | None, name: str, version: int | None, as_json: bool, socket: Path | None) -> None:
    """Delete the setting NAME."""
    if group:
        _without_versions(as_json or version is not None)
        group.change(name, None)
        return
    with agent(socket) as client:
        _change(client, SetSettingQuery(name, None, version), as_json, lambda old: not old.version)


def _without_versions(asked: bool) -> None:
    """Refuse options that need versions."""
    if asked:
        raise Failure("with --group, settings have no versions: leave out --if and --json", Code.USAGE)


def _change(client: Client, query: SetSettingQuery, as_json: bool, is_wanted: Callable[[SettingInfo], bool]) -> None:
    # A compare-and-swap always writes, so that only one of two that race can succeed.
    # So does a write of a program's setting, whose watchers may wait for the version alone.
    is_setup = query.version is None and query.name.startswith(_AGENTS_PREFIX)
    if is_setup and is_wanted(done := client.ask(GetSettingQuery(query.name), SettingInfo)):
        say_unchanged(f"{query.name} {'has this value' if done.version else 'is not set'}", err=as_json)
    else:
        done = client.ask(query, SettingInfo)
    if as_json:
        say_json(msgspec.json.encode({"name": done.name, "version": done.version}))


@setting.command("list")
@click.argument("prefix", default="")
@_json
@stale_option
@socket_option
@click.pass_obj
def list_(group: GroupClient | None, prefix: str, as_json: bool, stale: bool, socket: Path | None) -> None:
    """List all settings, or those whose names begin with PREFIX."""
    if group:
        _without_versions(as_json)
        for name, value in group.info().values.items():
            if name.startswith(prefix):
                say(f"{printable(name)} = {printable(value)}")
        return
    with agent(socket) as client:
        found = client.ask(SettingsQuery(prefix, stale=stale), SettingsInfo)
    for one in found.settings:
        _tell(one, as_json)


@setting.command()
@click.argument("prefix", default="")
@_json
@socket_option
@click.pass_obj
def watch(group: GroupClient | None, prefix: str, as_json: bool, socket: Path | None) -> None:
    """Print settings as they are now, and then each change, until Ctrl-C.

    Of several changes of one setting in quick succession, only the last may be printed.
    """
    if group:
        raise Failure("with --group, settings can't be watched; use l2sync setting list", Code.USAGE)
    with contextlib.suppress(KeyboardInterrupt):
        known: dict[str, SettingInfo] = {}
        for found in _states(prefix, socket):
            now = {one.name: one for one in found.settings}
            for one in sorted(now.values(), key=lambda one: one.version):
                if one != known.get(one.name):
                    _tell(one, as_json)
            for name in known.keys() - now.keys():
                _tell(SettingInfo(name, b"", 0), as_json)
            known = now


def _states(prefix: str, socket: Path | None) -> Iterator[SettingsInfo]:
    """The settings now and after each change, also over a restart of the agent. Raises Failure at first only."""
    after: int | None = None
    while True:
        try:
            with agent(socket) as client:
                while True:
                    found = client.ask(SettingsQuery(prefix, after, _WATCH_S), SettingsInfo)
                    after = found.revision
                    yield found
        except Failure as error:
            if after is None or error.code == Code.USAGE:
                raise
        time.sleep(_AGAIN_S)


def _tell(one: SettingInfo, as_json: bool) -> None:
    if as_json:
        say_json(msgspec.json.encode(shown_setting(one)))
    else:
        say(f"{one.name} = {_text(one.value)}" if one.version else f"{one.name} is deleted")


def _text(value: bytes) -> str:
    return printable(value.decode(errors="backslashreplace"))
