"""`l2sync lock`: run a command while paths are locked on all hosts."""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import click
from click.core import ParameterSource

from l2sync.cli.base.connection import agent, ask_patiently, named, socket_option
from l2sync.cli.base.output import printable, say
from l2sync.cli.base.parameters import Duration, Span
from l2sync.cli.base.process_group import Group
from l2sync.cli.base.wrapped_command import Wrapper, check_program, wrapped
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError
from l2sync.schema.history import MAX_LABEL
from l2sync.schema.quorum import LeaseQuery
from l2sync.schema.requests import LockQuery, StatusQuery, UnlockQuery
from l2sync.schema.status import Status

from .lead import purpose, run_leased, ttl_option

_END = 0


def _action(ctx: click.Context, option: click.Parameter, word: str) -> int | None:
    """The reaction to a lost lock: only a message (None), end the command (0), or the number of a signal to send."""
    if word.lower() in ("tell", "end"):
        return _END if word.lower() == "end" else None
    name = word.upper().removeprefix("SIG")
    if f"SIG{name}" not in signal.Signals.__members__:
        raise click.BadParameter(f"{word!r} is none of: tell, end, the name of a signal")
    return signal.Signals[f"SIG{name}"]


@click.command(cls=Wrapper)
@click.argument("paths", nargs=-1, metavar="PATH...", type=click.Path())
@click.option("-m", "--message", "label", default="", metavar="TEXT", help="A label for this deployment in the log.")
@click.option("--wait", type=Duration(), metavar="TIME", help="Give up after this time (default: never).")
@click.option(
    "--on-loss",
    metavar="ACTION",
    default="tell",
    callback=_action,
    help="If the lock is lost: tell (print a message), end (end COMMAND), or a signal to send, such as USR1.",
    show_default=True,
)
@click.option("--quorum", is_flag=True, help="Lock only if a majority of the quorum's members agrees.")
@click.option("--name", "names", multiple=True, metavar="NAME", help="With --quorum: lock this name (may be repeated).")
@click.option(
    "--once-per",
    type=Span(366),
    metavar="TIME",
    help="With --quorum and one --name: run COMMAND only if no host has started it in this period, such as 1h.",
)
@ttl_option
@socket_option
@click.pass_context
def lock(
    ctx: click.Context,
    paths: Sequence[str],
    label: str,
    wait: float | None,
    on_loss: int | None,
    quorum: bool,
    names: Sequence[str],
    once_per: int | None,
    ttl: float,
    socket: Path | None,
) -> None:
    """Run COMMAND on this host while all other hosts are locked out of each PATH.

    A lock of a directory covers everything below it. Changes that other hosts make there wait until the lock ends.
    Changes made on this host are sent as usual. The lock ends with the last process that COMMAND has started.

    All that COMMAND changes in the trees of these paths is one deployment, which `l2sync undo` reverts.

    The exit status is that of COMMAND; 3 if the lock was not granted in time, 2 if no agent answers.

    If the segment splits, hosts on both sides can get the same lock. With --quorum only a host that reaches a majority
    of the quorum's members gets it (see l2sync quorum). COMMAND has the lock's fencing token in L2SYNC_TOKEN. If the
    lock can't be renewed, COMMAND is ended before another host can get it.

    For a cron job on several hosts, add --once-per: the first host in each period runs COMMAND, and the others exit
    with 0. A run that fails or is killed is not repeated.
    \f
    A lock stops the sync, not the users. Users of other hosts can still write to the paths. Their changes are merged
    when the lock ends, with a conflict copy if both sides changed a file. Another `l2sync lock` for the same paths
    waits.

    COMMAND runs in its own process group, and the lock lasts as long as any process of that group. A process that
    should outlive the lock must leave the group, as by setsid(1). SIGTERM, SIGHUP and SIGINT are passed to the whole
    group; processes that remain five seconds after one of them has ended COMMAND are killed. If `l2sync lock` itself is
    killed, COMMAND is ended. Whenever `l2sync lock` ends COMMAND, it also ends the processes that have left the group.

    Without `--quorum`, the lock is lost when the agent ends or restarts. Other hosts can get it ten seconds after they
    have noticed that. `--on-loss end` sends SIGTERM, and SIGKILL five seconds later.

    With `--quorum`, names can be locked besides paths, or instead of them. A later holder has a larger fencing token,
    so a service that COMMAND writes to can refuse smaller ones. If renewal fails, all its processes get SIGTERM, and
    SIGKILL when `--ttl` is over; the exit status is then 3, as it is without a majority. A restart of the agent does
    not end the lock if it takes less than half of `--ttl`.

    The periods of `--once-per` follow the clock: `1h` begins at each full hour of UTC, `1d` at local midnight, `1w` on
    Monday. Starts within 30 seconds (at most a quarter of the period) are one run, even across two periods.
    If COMMAND is not found, or the lock is not granted within `--wait`, the period stays free.
    """
    command = wrapped(ctx)
    if not paths and not names:
        raise click.UsageError("no path to lock: name a PATH before --")
    if label and not paths:
        raise click.UsageError(
            "-m labels what is changed under the lock of a PATH: name the directory that COMMAND changes"
        )
    if len(label := printable(" ".join(label.split()))) > MAX_LABEL:
        label = f"{label[: MAX_LABEL - 3]}..."
    if names and not quorum:
        raise click.UsageError("--name needs --quorum")
    if _given(ctx, "ttl") and not quorum:
        raise click.UsageError("--ttl needs --quorum: other locks last as long as the agent")
    if _given(ctx, "on_loss") and quorum:
        raise click.UsageError("--on-loss is not for --quorum: if the lock is lost, COMMAND is always ended")
    if once_per is not None and (not quorum or len(names) != 1):
        raise click.UsageError("--once-per needs --quorum and exactly one --name, under which runs are recorded")
    if quorum:
        query = LeaseQuery(ttl, tuple(names), (), tuple(map(named, paths)), purpose(command))
        if once_per is not None:
            ctx.exit(_run_once(command, socket, query, wait, once_per, label))
        ctx.exit(run_leased(command, socket, query, wait, label=label))
    with agent(socket) as client:
        ask_patiently(client, LockQuery(tuple(map(named, paths)), wait, label), _holders)
        status, lost = _run(command, client, on_loss)
        if not lost:
            _unlock(client)
    ctx.exit(status)


def _run_once(
    command: Sequence[str], socket: Path | None, query: LeaseQuery, wait: float | None, period_s: int, label: str
) -> int:
    """Run the command under the lock, unless the current period has had its run. Returns the exit status."""
    # Imported only here, for a faster start.
    from l2sync.cli.base.once_per import PeriodClaim
    from l2sync.schema.periodic_runs import PeriodicRun
    from l2sync.schema.wording import moment

    now, (name,) = time.time(), query.names
    check_program(command)
    with agent(socket) as client:
        run = PeriodicRun(now, time.localtime(now).tm_gmtoff, client.ask(StatusQuery(), Status).node.name)
        claim = PeriodClaim(name, period_s, run)
        # The claim comes before the lock, so that the other hosts need not wait for the job.
        if (last := claim.acquire(client)) is not None:
            if sys.stderr.isatty():  # cron would mail it
                say(f"l2sync: {name} is not due: {last.host} has started it at {moment(last.at)}", err=True)
            return 0
    try:
        return run_leased(command, socket, query, wait, on_start=claim.commit, label=label)
    finally:
        claim.roll_back(client)


def _given(ctx: click.Context, option: str) -> bool:
    """Whether the user has given this option."""
    return ctx.get_parameter_source(option) is not ParameterSource.DEFAULT


def _run(command: Sequence[str], client: Client, on_loss: int | None) -> tuple[int, bool]:
    """Run the command. Returns its exit status, as a shell reports it, and whether the lock was lost meanwhile."""
    group = Group()

    def lost() -> None:
        say("l2sync: the lock is lost, because the agent has ended; other hosts may change the paths now", err=True)
        if on_loss == _END:
            group.end()
        elif on_loss is not None:
            group.signal(on_loss)

    group.on_readable[client.fileno()] = lost
    return group.run(command), not group.on_readable


def _holders(status: Status) -> list[str]:
    """Who holds which locks."""
    held = [lock for lock in status.locks if lock.granted]
    return [f"{lock.holder} has locked {', '.join(lock.paths[:3])} in {lock.tree}" for lock in held]


def _unlock(client: Client) -> None:
    try:
        client.request(UnlockQuery())
    except AgentError as error:
        # The command has run, and its own status is what counts. But its lock did not last to the end.
        say(f"l2sync: warning: the lock was lost while the command ran: {error}", err=True)
