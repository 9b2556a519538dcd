"""`l2sync why`: show what each node has at a path, and why."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from l2sync.cli.base.connection import agent, named, socket_option
from l2sync.cli.base.exit_codes import Code
from l2sync.cli.base.output import say_json
from l2sync.cli.base.parameters import Duration
from l2sync.cli.status.layout import show
from l2sync.schema.path_report import Explanation, NodeAccount
from l2sync.schema.requests import WhyQuery

from .why_text import paragraphs


@click.command()
@click.argument("path", type=click.Path())
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@click.option(
    "--timeout",
    type=Duration(0, 600),
    default="5s",
    show_default=True,
    metavar="TIME",
    help="How long to wait for the other nodes' answers.",
)
@socket_option
def why(path: str, as_json: bool, timeout: float, socket: Path | None) -> None:
    """Show what each node has at PATH, what happens there, and what stops it.

    PATH is a path in a tree, TREE:PATH, or a tree's name. It need not exist any more. Symbolic links within the tree
    are followed, the last one only before a slash.

    Exit status 0: all online nodes have the same version, and nothing fails; 1: they do not, something fails, or a
    change of the file is pending; 3: a node did not answer in time; 64: the path is in no tree.
    \f
    The answer names the newest version, who wrote it, and which nodes have it, an older one or a concurrent one. It
    also says whether the path is being sent, ignored, locked, failing or paused. For a directory it lists the failing
    paths below it, so `l2sync why TREE:` lists all of a tree. Pending changes below it don't affect the exit status.
    A relative PATH is resolved from the working directory. Times are local. --json has them in nanoseconds, and the ids
    of the versions.
    """
    query = WhyQuery(named(path), timeout)
    with agent(socket) as client:
        told = client.request(query).data
    seen = msgspec.json.decode(told, type=Explanation)
    if as_json:
        say_json(told, indent=2)
    else:
        show(paragraphs(seen))
    if any(node.state == "silent" for node in seen.nodes):
        raise click.exceptions.Exit(Code.TIMEOUT)
    if not seen.same_everywhere or any(_troubled(node) or _is_pending(node) for node in seen.nodes):
        raise click.exceptions.Exit(Code.NO)


def _troubled(node: NodeAccount) -> bool:
    return bool(node.in_trouble) or any(remark.about in ("failing", "unreadable", "paused") for remark in node.remarks)


def _is_pending(node: NodeAccount) -> bool:
    """Whether a node has a change of the file that the others lack. One that is being hashed has no version yet."""
    if node.version is not None and node.version.kind == "dir":
        return False  # its remarks cover all below it, and a monitor of a busy tree must not flap
    return any(remark.about == "pending" for remark in node.remarks)
