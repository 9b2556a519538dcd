"""`l2sync restore`: restore deleted files, a kept version, or a point in time."""

from __future__ import annotations

import os
import re
from pathlib import Path

import click

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Code
from l2sync.cli.base.output import name_of, on_terminal, printable, say
from l2sync.cli.base.parameters import Since
from l2sync.client.errors import RequestFailed
from l2sync.schema.history import MAX_TIMESTAMP, RestoreBeforeQuery
from l2sync.schema.requests import Restored, RestoreQuery

from .restore_plans import preview_and_apply
from .versions import shown_path

_ID = re.compile(r"(?=.*\d)[0-9a-z]{8}")


@click.command()
@click.argument("what", metavar="PATH|TREE", type=click.Path())
@click.option("--version", metavar="ID", help="The version to restore, from `l2sync versions` (default: the newest).")
@click.option("--before", type=Since(), metavar="TIME", help="Undo all changes since 03:00, 2026-12-25, or 10m ago.")
@click.option("--log-of", metavar="HOST", default="", help="With --before: the host whose log shows that time.")
@click.option("--exclude", multiple=True, metavar="PATTERN", help="Leave these paths, such as uploads/ (repeatable).")
@click.option("-y", "--yes", is_flag=True, help="With --before: don't ask.")
@click.option("-n", "--dry-run", is_flag=True, help="With --before: only show what would be done.")
@click.option("--json", "as_json", is_flag=True, help="With --before: print JSON.")
@socket_option
def restore(
    what: str,
    version: str | None,
    before: float | None,
    log_of: str,
    exclude: tuple[str, ...],
    yes: bool,
    dry_run: bool,
    as_json: bool,
    socket: Path | None,
) -> None:
    """Restore deleted files, a kept version, or a point in time, on all hosts.

    With --before, PATH or TREE becomes what it was at that time: contents, attributes, links, and exactly its names.
    That also deletes the uploads that came since, unless --exclude spares them. To revert one deployment and nothing
    else, use `l2sync undo`. The command shows what it would do, asks, and prints the line that undoes it. A change
    counts from when it was synced.

    PATH is a path in a tree, or TREE:PATH. Without --before, a file gets the newest version that any
    host keeps. A deleted directory comes back with what its deletion took. In any other directory, the deleted
    files that are kept here come back. What is replaced becomes a kept version. A file is refused if the directories
    above it would now let in more users than they did.

    TREE is a tree's name or its root directory. The command restores the files of a mass deletion that is held, or
    else of the last one within ten minutes. Files that were moved, created or edited since stay as they are.

    On a host that was away for long, or has lost its state, restore TREE moves the files that may have been deleted
    meanwhile to .l2sync/aside. In a receive-only tree, it undoes local changes.

    Exit status 1: some files could not be restored, or there was nothing to restore.
    \f
    `restore TREE` waits until the files are back, and names those that no online host has. Without a held deletion, it
    restores the last one of 20 entries or more. If the whole tree is held, it takes the content of the other hosts.

    If it can't be known who could get to a file, it comes back for its owner only, and the command says why: the
    version was kept by 0.2.0 or earlier, or a closed directory above it was deleted while a host is away.

    In a receive-only tree, PATH limits the undo to that path and what is below it. What was written here moves to
    `.l2sync/aside/`. Another host with the tree must be online.
    """
    exclude = tuple(map(printable, exclude))
    if before is not None and version is not None:
        raise click.UsageError("--before and --version both choose what to restore: give one of them")
    if before is not None:
        if not what:
            raise click.UsageError("PATH is empty: name a directory, a file or a tree")
        query = RestoreBeforeQuery(named(what), min(before, MAX_TIMESTAMP), dry_run, log_of=log_of, exclude=exclude)
        preview_and_apply(query, yes, as_json, socket)
        return
    if dry_run or as_json or log_of:
        raise click.UsageError("--dry-run, --json and --log-of need --before TIME: see l2sync log --deployments")
    was_directory = os.path.isdir(what)
    with agent(socket) as client:
        try:
            reply = client.request(RestoreQuery(named(what), version, exclude))
        except RequestFailed:
            if _ID.fullmatch(what):
                say(f"l2sync: if {what} is a deployment's ID, run l2sync undo {what}", err=True)
            raise
        if reply.text:
            say(reply.text)
            return
        done = client.decode(reply, Restored)
    for one in done.paths:
        say(f"restored {shown_path(done.tree, name_of(one))}")
    for one, reason in (*done.narrowed, *done.failed):
        say(f"l2sync: {shown_path(done.tree, name_of(one))}: {printable(reason)}", err=True)
    if was_directory and on_terminal():
        say("l2sync: changed and added files stay as they are; --before TIME undoes those, too", err=True)
    if done.failed:
        raise click.exceptions.Exit(Code.NO)
