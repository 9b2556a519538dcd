"""`l2sync approve`: apply a held deletion on all nodes."""

from __future__ import annotations

import os
from pathlib import Path

import click

from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Code
from l2sync.cli.base.output import on_terminal, say
from l2sync.cli.base.parameters import Span
from l2sync.cli.status.held import held_text
from l2sync.client.blocking import Client
from l2sync.schema.requests import DecideQuery
from l2sync.schema.status import TreeInfo


@click.command()
@click.argument("tree", metavar="TREE[:PATH]")
@click.option("--for", "span", type=Span(7), metavar="TIME", help="Allow all mass deletions for a time, such as 1h.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@socket_option
def approve(tree: str, span: int | None, yes: bool, socket: Path | None) -> None:
    """Apply what is held in TREE on all nodes: usually a mass deletion.

    `l2sync status` shows what is held. TREE is a tree's name or its root directory. On a terminal, the command shows
    what it would delete, and asks for confirmation.

    --for also allows all further mass deletions for a time, on all nodes that are online. Use it before a deployment.

    A node that was away for long, or has lost its state, may have files that were deleted meanwhile. On that node,
    approve sends these files to all nodes.

    If TREE has not joined its cluster, and no host that has it will come, approve goes on with the files here.

    TREE:PATH, or the path itself, approves a change of a mount inside a tree. Files that are no longer there count as
    deleted. If PATH is a deleted .l2syncignore whose patterns are still in force, they end on this host.

    Exit status 1: nothing is held.
    \f
    Mass deletions: if more than `max_delete_percent` of a tree, and at least 20 entries, are deleted within a minute,
    all other nodes keep the files. `approve` deletes them everywhere, and `restore` brings them back; both work on any
    node. If another node edits a file below a deleted directory, that file returns. The hold ends by itself when enough
    files are back.

    Whole trees: a tree is held and paused on all nodes if its root has lost its marker (its disk may not be mounted),
    or if it is in an older state (a snapshot was restored). `approve` makes all nodes equal to this tree: WHAT IS
    MISSING IN IT IS DELETED EVERYWHERE.

    Long absence means longer than `tombstone_days`. If all online nodes have lost their state, all files are merged as
    at the first start.

    `--for` takes up to 7d. The latest command counts, so `--for 1s` ends the permission. A restart of an agent ends it
    for that node. Older states of a tree are held in any case.

    `approve` also retries at once a tree that is paused after an internal error, or because the agent was killed three
    times while it worked on that tree.
    """
    with agent(socket) as client:
        if not yes and on_terminal():
            _ask(client, tree)
        reply = client.request(DecideQuery(named(tree), span or 0))
    say(reply.text)


def _ask(client: Client, word: str) -> None:
    """Show what is held, if anything is, and ask for confirmation. Raises Exit if the answer is no."""
    trees = ask_status(client).trees
    held = [one for tree in trees if _is_meant(tree, word) for one in tree.held]
    if held:
        say(map(held_text, held))
        whole = any(one.whole for one in held)
        question = "Make all hosts like this tree, deletions included?" if whole else "Delete these files on all hosts?"
        if not click.confirm(question):
            raise click.exceptions.Exit(Code.NO)


def _is_meant(tree: TreeInfo, word: str) -> bool:
    return word == tree.name or os.path.realpath(word) == os.path.realpath(tree.path)
