"""`l2sync keygen`: make a cluster key, or replace it in steps."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.key_file import add_key, drop_key, use_key, write_key
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import FILE

_KEY_ID = click.IntRange(0, 255)


@click.command()
@click.option("--add", is_flag=True, help="Step 1: add a new key, which is not in use yet.")
@click.option("--use", type=_KEY_ID, metavar="ID", help="Step 2: use this key.")
@click.option("--drop", type=_KEY_ID, metavar="ID", help="Step 3: remove this key, which is no longer in use.")
@click.argument("file", type=FILE)
def keygen(file: Path, add: bool, use: int | None, drop: int | None) -> None:
    """Write a new cluster key to FILE. An existing file is never overwritten.

    Make one key for the whole cluster, and copy the file to all hosts. Only its owner may read it.

    To replace the key of a running cluster, take three steps: --add, --use, --drop. After each step, copy the file to
    all hosts and run `l2sync reload` there. Begin the next step when all hosts have done so.
    \f
    After step 1 all nodes can read frames under the new key, and after step 2 the old key still works. `l2sync status`
    shows which node has which keys. The agent refuses a reload that would cut off an online node; a restart does not
    check that. A node that was away during all three steps needs the new file before it can join.

    With a quorum, the file is copied after step 1 only. Steps 2 and 3 are then `l2sync setting set l2sync/key/use 2`
    and `l2sync setting set l2sync/key/drop 1`. These settings store the key's check value, so they do not affect a
    later key with the same id. A dropped key stays dropped although the files still have it: remove it from them before
    you add a host.
    """
    if add + (use is not None) + (drop is not None) > 1:
        raise click.UsageError("--add, --use and --drop are separate steps: use one at a time")
    spread = "now copy the file to all hosts (scp -p), and run l2sync reload on each"
    try:
        if add:
            say(f"{file}: key {add_key(file)} is added, but not in use yet; {spread}")
        elif use is not None:
            use_key(file, use)
            say(f"{file}: key {use} is in use; {spread}")
        elif drop is not None:
            drop_key(file, drop)
            say(f"{file}: key {drop} is removed; {spread}")
        else:
            make_key(file)
            say(f"{file}: new key; copy the file to all hosts of the cluster (scp -p)")
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    except OSError as error:
        raise Failure(f"{file}: {error.strerror or error}") from None


def make_key(file: Path) -> None:
    try:
        write_key(file)
    except FileExistsError:
        raise Failure(
            f"{file} exists already, and is not overwritten; to replace a key in use, see l2sync keygen --help"
        ) from None
    except OSError as error:
        raise Failure(f"{file}: {error.strerror}") from None
