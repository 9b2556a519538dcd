"""`l2sync keygen`: make a cluster key, or replace it in steps."""

from __future__ import annotations

from pathlib import Path

import click

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.key_file import add_key, drop_key, read_keys, use_key, write_key
from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import FILE

_KEY_ID = click.IntRange(0, 255)


@click.command()
@click.option("--add", is_flag=True, help="Step 1: add a new key, which is not in use yet.")
@click.option("--id", "key_id", type=_KEY_ID, metavar="ID", help="With --add: its id. Then the step can be repeated.")
@click.option("--use", type=_KEY_ID, metavar="ID", help="Step 2: use this key.")
@click.option("--drop", type=_KEY_ID, metavar="ID", help="Step 3: remove this key, which is no longer in use.")
@click.argument("file", type=FILE)
def keygen(file: Path, add: bool, key_id: int | None, use: int | None, drop: int | None) -> None:
    """Write a new cluster key to FILE. An existing key is kept, and no file is ever overwritten.

    Make one key for the whole cluster, and copy the file to all hosts. Only its owner may read it.

    To replace the key of a running cluster, use `l2sync key`. With hosts of 0.3.0 or older, take three steps instead:
    --add, --use, --drop. After each step, copy the file to all hosts and run `l2sync reload` there. A reload that comes
    too early waits for the other hosts.
    \f
    After step 1 all nodes can read frames under the new key, and after step 2 the old key still works. `l2sync status`
    shows which node has which keys. The agent refuses a reload that would cut off an online node; a restart does not
    check that. A node that was away during all three steps needs the new file before it can join.

    With a quorum, the file is copied after step 1 only. Steps 2 and 3 are then `l2sync setting set l2sync/key/use 2`
    and `l2sync setting set l2sync/key/drop 1`. These settings store the key's check value, so they do not affect a
    later key with the same id. A dropped key stays dropped although the files still have it: remove it from them before
    you add a host. Each of the two commands waits for the online hosts, so one can follow the other at once.
    """
    if add + (use is not None) + (drop is not None) > 1:
        raise click.UsageError("--add, --use and --drop are separate steps: use one at a time")
    if key_id is not None and not add:
        raise click.UsageError("--id names the key that --add makes: use both")
    try:
        if add or use is not None or drop is not None:
            _rotate(file, key_id, use, drop)
        else:
            _make_key(file)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    except OSError as error:
        raise Failure(f"{file}: {error.strerror or error}") from None


def _rotate(file: Path, add: int | None, use: int | None, drop: int | None) -> None:
    ids = list(read_keys(file))
    spread = "now copy the file to all hosts (scp -p), and run l2sync reload on each"
    if use == ids[0]:
        say_unchanged(f"key {use} of {file} is in use")
    elif use is not None:
        use_key(file, use)
        say(f"{file}: key {use} is in use; {spread}")
    elif drop not in (None, *ids) and len(ids) == 1:  # with more keys, a wrong id would leave the old one valid
        say_unchanged(f"{file} has only key {ids[0]}")
    elif drop is not None:
        drop_key(file, drop)
        say(f"{file}: key {drop} is removed; {spread}")
    elif add in ids:
        say_unchanged(f"{file} has a key {add}")
    else:
        say(f"{file}: key {add_key(file, add)} is added, but not in use yet; {spread}")


def _make_key(file: Path) -> None:
    try:
        write_key(file)
    except FileExistsError:
        try:
            read_keys(file)
        except ConfigError as error:
            raise Failure([f"{file} exists already, and is not overwritten", *error.lines]) from None
        say_unchanged(f"{file} has a key; to replace it, see l2sync key --help")
    else:
        say(f"{file}: new key; copy the file to all hosts of the cluster (scp -p)")
