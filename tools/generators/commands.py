"""Generates docs/reference/commands.md and the man page l2sync(1) from the click commands.

A command's docstring is its description. What follows a form feed there is left out of ``--help``, and appears only
in these pages.
"""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from l2sync.cli.base.exit_codes import Code
from l2sync.cli.main import SECTIONS, command

from ._manual import man, markdown, table
from .configuration import VALUES

SOURCE = "the commands in l2sync/cli and tools/generators/commands.py"

DESCRIPTION = """\
## Synopsis

    l2sync COMMAND [OPTIONS] [ARGUMENTS]
    l2sync [COMMAND] --help
    l2sync --version

## Description

l2sync keeps directory trees identical on all hosts of a cluster. One agent runs on each host. Agents that
have the same key find each other by broadcast, without a list of hosts, or over UDP. A change is sent once for all
hosts, and becomes visible on all of them within milliseconds of each other.

If two nodes change a file concurrently, both versions are kept: the later one wins, and the other becomes a conflict
copy, `NAME.conflict-NODE-YYYYMMDD-HHMMSS-VERSION.EXT`. An edit wins against a deletion. If a tree's root disappears,
is replaced or is read-only, or if its disk is full, the tree is paused. That never counts as a deletion of its files.

Commands that list `--socket S` talk to the agent over that control socket. The default is `L2SYNC_SOCKET`, or else the
socket that `/etc/l2sync/l2sync.toml` sets.
"""

MONITORING = """\
## Monitoring

`l2sync status --check` is a plugin for Nagios, Icinga and compatible systems. It prints one line:

    L2SYNC OK - IN SYNC on 3 of 3 hosts | entries=851 pending=0 conflicts=1 failing=0 online=2 away=0

- Exit status 0 (OK): all nodes are in sync.
- 1 (WARNING): something is not in sync or fails, a node is away for longer than `--max-away`, no other node is
  online, fewer than `min_nodes` are, or no other node has a tree. A mass deletion in its grace period is no warning.
  A quorum that lacks members is one if the next failure would end it.
- 2 (CRITICAL): this node is alone for longer than `--max-away`, a tree is paused, something is held until a user
  decides, the interface is down, the cluster refuses this node, the quorum has no majority, an index can't be written,
  a host has other options for a tree, an undo or a restore is half done, or no agent answers.

Programs use `l2sync status --json`. Its `schema` is 1, and changes when a field is removed or changes its meaning. New
fields may be added at any time. Field names carry the unit: `_s`, `_ms`, `_ns`; `bytes` and `size` are bytes; `since`,
`alone_since` and the like are Unix times, 0 if unknown. Each item of `problems` has a `code`, a sentence, and the tree
and node concerned:

| code | meaning |
| --- | --- |
| `alone` | no other node is online |
| `away` | an expected node is not online |
| `unshared` | other nodes are online, but none has a tree of this name |
| `few` | fewer than `min_nodes` nodes are online |
| `behind` | changes are being synced, or the trees of a node differ |
| `scanning` | a tree is being scanned |
| `paused` | a tree cannot be used |
| `restore` | an undo or a restore was interrupted, and is half done |
| `maintenance` | a user has paused a tree on some host |
| `options` | a host has other options for a tree, or is too old for them |
| `held` | something is held until a user decides |
| `waiting` | a mass deletion is in its grace period |
| `unreadable` | paths cannot be read here |
| `failing` | paths cannot be updated here |
| `local` | local changes are not sent (`direction = "receive"`) |
| `leases` | the agent cannot see all processes that have files of a tree open for writing |
| `conflicts` | a path has reached `max_conflicts`, or has ten conflict copies |
| `mounted` | a file that a container has mounted was replaced, or written to afterwards |
| `joining` | this node, or one of its trees, has not joined the cluster yet |
| `refused` | the cluster refuses this node |
| `link` | the interface is down, or all of them |
| `interface` | one of several interfaces does not work, or an interface is a port of a bridge or bond |
| `index` | the state directory cannot be written |
| `quorum` | the quorum has no majority, or this node has lost its quorum log |
| `majority` | this member reaches no majority, so workloads are stopped |
| `redundancy` | members of the quorum are missing, and one more failure would end it |
| `gate` | the gate is enabled, or the configuration needs one, and none has run for 15 s |
| `segments` | this segment is not joined to the others of the cluster |
| `hook` | a hook has failed, and is retried |
| `hooks` | nothing runs the configured hooks, or their configuration has an error |
| `reload` | the last reload failed, and the former settings are in force |
| `restart` | a changed setting is not applied until the agent is restarted |
| `group` | `control_group` does not exist yet, so only root can use the control socket |
| `no_agent` | no agent answers (only with `--watch`) |

## Counters

`l2sync status --verbose` and `--json` show these counters, among others:

| counter | counts |
| --- | --- |
| `bad_REASON` | invalid frames, which have no other effect |
| `replayed` | duplicate frames |
| `unplaced` | sessions that were challenged |
| `retransmissions` | messages that were sent again for lack of an ack |
| `left_behind` | receivers that were so slow that a batch was committed without them |
| `batches_abandoned` | batches that were made anew because one file was gone, for receivers that can't leave it out |
| `writes_reissued` | versions that got a new dot because no peer had confirmed them, as after a partition |
| `kernel_drops` | frames that the kernel dropped because the agent read too slowly |
| `data_rate` | bytes per second that the pacer allows now |
| `data_rate_cuts` | how often the pacer lowered that rate after losses |
| `frames_failed_on`, `sessions_failed` | internal errors; the log has their tracebacks |
| `quorum_masters` | how often a master of the quorum was found |
| `quorum_writes` | writes to the quorum's log |
| `quorum_refused` | messages from other segments that were forged, replayed, or from a banned node |
| `quorum_dropped` | quorum messages that were dropped while the disk was busy |
| `quorum_failed` | internal errors in the quorum, which then restarts from its log |
"""

EXIT_STATUS = {
    Code.OK: "success",
    Code.NO: "failure, or the answer is no",
    Code.NO_AGENT: "no agent answers",
    Code.TIMEOUT: "time-out; for some commands also no majority, no message, or segments that are not joined",
    Code.USAGE: "wrong usage",
    Code.CONFIG: "error in the configuration or on this host",
    Code.NOT_EXECUTABLE: "COMMAND cannot be run",
    Code.NOT_FOUND: "COMMAND was not found",
    Code.INTERRUPTED: "interrupted by Ctrl-C",
}

END = """\
## Environment

| variable | meaning |
| --- | --- |
| `L2SYNC_SOCKET` | The agent's control socket, for commands without `--socket`. |
| `L2SYNC_TOKEN` | Set for a command that runs under a quorum lock: the fencing token. |

## Files

| path | content |
| --- | --- |
| `/etc/l2sync/l2sync.toml` | The configuration. |
| `/etc/l2sync/cluster.key` | The cluster key, readable by root only. |
| `/etc/l2sync/tokens` | The hashes of the tokens that `l2sync token` has made. |
| `/var/lib/l2sync` | The state directory: indexes, node ids, bans, dropped keys, logs of changes and events. |
| `TREE/.l2sync` | The agent's private directory in each tree: marker, staged files, kept versions. |
| `docs/` | The manual. `l2sync --help` prints where it is installed. |

Without its state directory, a node scans its trees again and merges them with those of the others. `quorum.db` there
is the log of a quorum member. It is not used if it was restored from a backup: the other members add the host again.

The state directory contains the node's identity, so a cloned host must not run with it. The agent refuses a state
directory from another machine (by machine-id(5)), and the cluster refuses a second node with the same name. Of two
nodes with different names but the same identity, one pauses the tree. On the clone: stop the agent, delete the state
directory, set another node name, and start the agent.

`.l2sync` is never synced, nor is any name at a tree's root that equals it when case is ignored. It must belong to the
agent's user and be closed to all others. Otherwise the tree is paused on this host, and `l2sync approve` refuses it.
Move the directory out of the tree, and the agent creates a new one. If no other user can have written to it, `chown`
and `chmod 700` are enough.

## See also

l2sync.toml(5), and the manual: docs/getting-started.md, docs/operations.md, docs/troubleshooting.md.
"""


def option_row(option: click.Option, context: click.Context) -> tuple[str, str] | None:
    """The row of an option, as ``--help`` shows it; None if the description covers it or it is hidden."""
    record = option.get_help_record(context)
    if record is None or "--socket" in option.opts:
        return None
    return f"`{record[0]}`", re.sub(r"\s*\[([^][]*)\]$", r" (\1)", record[1])


def described(one: click.Command, path: str) -> Iterator[str]:
    """The blocks for a command and its subcommands."""
    context = click.Context(one)
    options = [parameter for parameter in one.params if isinstance(parameter, click.Option)]
    socket = ["[--socket S]"] if any("--socket" in option.opts for option in options) else []
    rows = [row for option in options if (row := option_row(option, context))]
    arguments = [piece for piece in one.collect_usage_pieces(context) if piece != "[OPTIONS]"]
    yield f"### {path}"
    yield textwrap.indent(" ".join([path, *(["[OPTIONS]"] if rows else []), *socket, *arguments]), "    ")
    help_text = re.sub(r"(?m)^ *\x08\n", "", one.help or "")  # click's mark of a block that is not rewrapped
    yield from (inspect.cleandoc(part) for part in help_text.split("\f"))
    if rows:
        yield table(("option", "meaning"), rows)
    if isinstance(one, click.Group):
        for name, inner in one.commands.items():
            if not inner.hidden:
                yield from described(inner, f"{path} {name}")


def text() -> str:
    """The text of both pages."""
    blocks = [DESCRIPTION]
    for title, section in SECTIONS.items():
        blocks.append(f"## Commands: {title.lower()}")
        for name in section:
            found = command.get_command(click.Context(command), name)
            assert found is not None
            blocks += described(found, f"l2sync {name}")
    status = table(("status", "meaning"), [(str(code.value), EXIT_STATUS[code]) for code in Code])
    return "\n\n".join([*blocks, MONITORING, VALUES.rstrip(), "## Exit status", status, END])


def pages() -> dict[str, str]:
    """The command reference and its man page."""
    body = text()
    summary = "keep directory trees identical on all hosts of a cluster"
    return {
        "docs/reference/commands.md": markdown("Commands", SOURCE, body),
        "docs/l2sync.1": man("l2sync", 1, summary, SOURCE, body),
    }
