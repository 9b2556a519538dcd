"""`l2sync quorum recover`, `backup` and `restore`: the ways out of a lost majority."""

from __future__ import annotations

import os
import time
from pathlib import Path

import click

from l2sync.base.error_text import reason_of
from l2sync.cli.base.connection import agent, socket_option, stale_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import Duration, HomePath
from l2sync.schema.quorum import (
    DEFAULT_RECOVERY_WAIT_S,
    MAX_BACKUP_SIZE,
    BackupInfo,
    QuorumBackupQuery,
    QuorumRecoverQuery,
    QuorumRestoreQuery,
    RecoveryInfo,
)
from l2sync.schema.wording import span
from l2sync.system.replace_file import replace_file

_MAX_WAIT_S = 86400
_file = click.argument("file", type=HomePath(path_type=Path))
_yes = click.option("--yes", is_flag=True, help="Confirm that the members that are away have stopped for good.")
_wait = click.option(
    "--wait",
    "wait_s",
    type=Duration(maximum=_MAX_WAIT_S),
    default=DEFAULT_RECOVERY_WAIT_S,
    show_default=True,
    metavar="TIME",
    help="First wait this long for locks unknown to this host to expire: the longest --ttl in use.",
)
_WARNING = (
    "make sure that the members that are away have stopped: if they run where this host can't reach them, there will "
    "be two quorums, and theirs is discarded when they meet"
)


@click.command(short_help="Go on alone after the majority is lost for good.")
@_yes
@_wait
@socket_option
def recover(yes: bool, wait_s: float, socket: Path | None) -> None:
    """Make this member a quorum of one, with all settings, workloads and messages that it has.

    Use it on one survivor, if the majority is lost for good. Changes that never reached this host are lost. Fencing
    tokens still grow. A former member that returns drops its log, and is added again.
    """
    if not yes:
        first = "this makes this host a quorum of one; changes that it has missed are lost"
        raise Failure([first, _WARNING, "then run l2sync quorum recover --yes"], Code.USAGE)
    _recover(QuorumRecoverQuery(wait_s), socket)


@click.command(short_help="Save settings, workloads and messages in a file.")
@_file
@stale_option
@socket_option
def backup(file: Path, stale: bool, socket: Path | None) -> None:
    """Save the quorum's settings, workloads and messages in FILE, which only its owner can read.

    Run it on a member. An existing FILE is replaced once the new one is complete.
    """
    with agent(socket) as client:
        content = client.ask(QuorumBackupQuery(stale), BackupInfo).content
    try:
        if os.path.lexists(file) and (file.is_symlink() or not file.is_file()):
            raise Failure(f"{file} is not a regular file: give the name of one", Code.USAGE)
        replace_file(file, content, 0o600)
    except OSError as error:
        raise Failure(f"{file} can't be written: {reason_of(error)}") from None
    say(f"the quorum's state is saved in {file}")


@click.command(short_help="Start a quorum of one from a backup.")
@_file
@_yes
@_wait
@socket_option
def restore(file: Path, yes: bool, wait_s: float, socket: Path | None) -> None:
    """Make this host a quorum of one, with the state in FILE, which `l2sync quorum backup` wrote.

    It replaces the state that this host has. It is refused while a quorum of several members has a majority. Fencing
    tokens still grow. A former member that returns drops its log, and is added again.
    """
    try:
        with file.open("rb") as stream:
            content = stream.read(MAX_BACKUP_SIZE + 1)
    except OSError as error:
        raise Failure(f"{file} can't be read: {reason_of(error)}", Code.USAGE) from None
    if len(content) > MAX_BACKUP_SIZE:
        raise Failure(f"{file} is larger than any backup: give a file that l2sync quorum backup wrote", Code.USAGE)
    say(_describe(file, content))
    if not yes:
        first = "this makes this host a quorum of one; all changes since the backup are lost"
        raise Failure([first, _WARNING, "then repeat the command with --yes"], Code.USAGE)
    _recover(QuorumRestoreQuery(content, wait_s), socket)


def _describe(file: Path, content: bytes) -> str:
    """A backup's cluster and age. Raises Failure if it is no backup."""
    from l2sync.quorum.backup_file import decode_backup  # only here, so that the other commands start faster

    try:
        found = decode_backup(content)
    except ValueError as error:
        raise Failure(f"{file}: {error}", Code.USAGE) from None
    what, now = f"{file} is a backup of the cluster {found.cluster}", time.time()
    if found.created_at > now:
        return f"{what}, dated in the future: check this host's clock"
    return f"{what}, made {span(now - found.created_at)} ago" if found.created_at > 0 else f"{what}, of unknown age"


def _recover(query: QuorumRecoverQuery | QuorumRestoreQuery, socket: Path | None) -> None:
    note = f"l2sync: waiting {query.wait_s:g} s for leases that may still be held"
    with agent(socket) as client:
        done = client.decode(client.request(query, lambda: say(note, err=True)), RecoveryInfo)
    say("this host is a quorum of one now; add others: l2sync quorum add NODE")
    if done.awaited:
        say(f"added again on return, with this host's state: {', '.join(done.awaited)}")
    if done.locks:
        say(f"locks that may still be held stay taken for up to {done.locks_s:.0f} s: see l2sync quorum status")
