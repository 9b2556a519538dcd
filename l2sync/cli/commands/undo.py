"""`l2sync undo`: revert one deployment on all hosts."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.cli.base.connection import socket_option
from l2sync.schema.history import DeploymentsQuery, UndoQuery

from .deployments import list_deployments
from .restore_plans import preview_and_apply

_LATEST = DeploymentsQuery(limit=20, each=8)


@click.command()
@click.argument("name", metavar="[ID]", required=False)
@click.option("--force", is_flag=True, help="Also revert the paths that were changed since.")
@click.option("-y", "--yes", is_flag=True, help="Don't ask.")
@click.option("-n", "--dry-run", is_flag=True, help="Only show what would be done.")
@click.option("--json", "as_json", is_flag=True, help="Print a line of JSON for each tree, or each listed deployment.")
@socket_option
def undo(name: str | None, force: bool, yes: bool, dry_run: bool, as_json: bool, socket: Path | None) -> None:
    """Revert one deployment on all hosts: its paths, and nothing else. Without ID, list the latest deployments.

    A deployment is one user's piece of work on one host. It ends with `l2sync flush`, or with a pause. What a command
    does under `l2sync lock` is one. Writers are told by the owners of files, so others' uploads and logs are no part of
    it, unless it was made under their owner's name: check the preview then.

    The command shows what it would do, and asks. A path that was changed since is named and left, unless --force is
    given. An undo is a deployment itself, and can be undone. To return a whole directory to a time, see `l2sync
    restore --before`.

    Exit status 1: the ID is unknown or has expired, or some paths were left or could not be restored.
    \f
    IDs are the same on all hosts, but may differ while the host that made a deployment is away or runs 0.3.0.
    `l2sync log --deployments` lists more of them, also for one path. An ID lasts for
    `keep_versions_days`, and at least seven days, but the files' versions only as long as any host keeps them.

    Files arrive before links are switched, and deletions come last. If the agent is killed meanwhile, it finishes the
    undo at its next start, and `l2sync status` reports it until then. One with --force is only reported.
    """
    if name is not None:
        preview_and_apply(UndoQuery(name, force=force, dry_run=dry_run), yes, as_json, socket)
    elif force or yes:
        raise click.UsageError("name the deployment by its ID: l2sync undo lists the latest")
    else:
        list_deployments(_LATEST, None, as_json, socket)
