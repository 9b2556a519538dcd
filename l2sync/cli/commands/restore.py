"""`l2sync restore`: restore a kept version, or the files of a mass deletion."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Code
from l2sync.cli.base.output import name_of, printable, say
from l2sync.schema.requests import Restored, RestoreQuery

from .versions import shown_path


@click.command()
@click.argument("what", metavar="PATH|TREE", type=click.Path())
@click.option("--version", metavar="ID", help="The version to restore, from `l2sync versions` (default: the newest).")
@socket_option
def restore(what: str, version: str | None, socket: Path | None) -> None:
    """Restore a kept version of PATH, or the files of a mass deletion in TREE.

    PATH is a path in a tree, or TREE:PATH. The command restores the version that another node replaced or deleted. In
    a directory, it restores all deleted files. The current version of a file becomes a kept version. All nodes get the
    restored files. A file is refused if the directories above it would now let in more users than they did.

    TREE is a tree's name or its root directory. The command restores the files of a mass deletion that is held, or
    else of the last one within ten minutes. Files that were moved, created or edited since stay as they are.

    On a node that was away for long, or has lost its state, restore TREE moves the files that may have been deleted
    meanwhile to .l2sync/aside. In a receive-only tree, it undoes local changes.

    Exit status 1: some files could not be restored, or there was nothing to restore.
    \f
    `restore TREE` waits until the files are back, and names those that no online node has. Without a held deletion, it
    restores the last one of 20 entries or more. If the whole tree is held, it takes the content of the other nodes.

    If it can't be known who could get to a file, it comes back for its owner only, and the command says why: the
    version was kept by 0.2.0 or earlier, or a closed directory above it was deleted while a host is away.

    In a receive-only tree, PATH limits the undo to that path and what is below it. What was written here moves to
    `.l2sync/aside/`. Another node with the tree must be online.
    """
    with agent(socket) as client:
        reply = client.request(RestoreQuery(named(what), version))
        if reply.text:
            say(reply.text)
            return
        done = client.decode(reply, Restored)
    for one in done.paths:
        say(f"restored {shown_path(done.tree, name_of(one))}")
    for one, reason in (*done.narrowed, *done.failed):
        say(f"l2sync: {shown_path(done.tree, name_of(one))}: {printable(reason)}", err=True)
    if done.failed:
        raise click.exceptions.Exit(Code.NO)
