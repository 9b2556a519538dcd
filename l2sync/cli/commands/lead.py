"""`l2sync lead`, and running a command under a lock of the quorum."""

from __future__ import annotations

import os
import select
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

import click

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.lease import LeaseLost
from l2sync.cli.base.lock_lease import acquire
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import Duration
from l2sync.cli.base.process_group import Group
from l2sync.cli.base.wrapped_command import Wrapper, wrapped
from l2sync.client.blocking import Client
from l2sync.client.blocking_lease import BlockingLease
from l2sync.client.errors import AgentError
from l2sync.schema.quorum import LeaseQuery
from l2sync.schema.requests import LockQuery, UnlockQuery

_Command = TypeVar("_Command", bound=Callable[..., object])
_AGAIN_S = 1.0


def ttl_option(command: _Command) -> _Command:
    """Add --ttl."""
    return click.option(
        "--ttl",
        type=Duration(3, 86400),
        default="15s",
        show_default=True,
        metavar="TIME",
        help="If this host fails, its lock expires after this time. It is renewed while the host is up.",
    )(command)


@click.command(cls=Wrapper)
@click.argument("name")
@ttl_option
@socket_option
@click.pass_context
def lead(ctx: click.Context, name: str, ttl: float, socket: Path | None) -> None:
    """Run COMMAND on one host of the cluster at a time.

    Run this on several hosts: one of them runs COMMAND, the others wait. If that host fails, or is cut off from the
    majority of the quorum's members, COMMAND is ended there, and then another host runs it. COMMAND has the fencing
    token in L2SYNC_TOKEN, which only grows. When COMMAND and all that it has started, also daemons, have ended by
    themselves, so does this, with the exit status of COMMAND.
    """
    command = wrapped(ctx)
    query, told = LeaseQuery(ttl, (), (name,), (), purpose(command)), ""
    while True:
        try:
            ctx.exit(run_leased(command, socket, query, None, wait_for_daemons=True))
        except Failure as error:
            # A host that has once been in the queue stays a candidate, whatever happens to the quorum and the agent.
            if not isinstance(error, LeaseLost) and not (told and error.code in (Code.TIMEOUT, Code.NO_AGENT)):
                raise
            if error.message != told:
                told = error.message
                say(f"l2sync: {told}; this host waits for its turn again", err=True)
        time.sleep(_AGAIN_S)


def purpose(command: Sequence[str]) -> str:
    """What others are shown of a command: its name without the arguments, which may hold secrets."""
    return os.path.basename(command[0])


def run_leased(
    command: Sequence[str],
    socket: Path | None,
    query: LeaseQuery,
    wait_s: float | None,
    wait_for_daemons: bool = False,
    on_start: Callable[[], None] | None = None,
    label: str = "",
) -> int:
    """Run a command under a lock of the quorum; returns its exit status.

    If paths are locked, the nodes that are online are locked out of them, too. Raises LeaseLost if the lock has ended
    before the command, and Failure if it can't be had.
    """
    with agent(socket) as client:
        lease = acquire(client, query, wait_s)
        try:
            if query.paths:
                _lock_out(client, lease, LockQuery(query.paths, wait_s, label))
            if on_start is not None:
                on_start()
            status = Group(lease, wait_for_daemons).run(command)
            # before the paths are unlocked, because that can take longer than the lock lasts
            lost, problem = lease.lost, lease.problem
            if query.paths:
                _let_in(client)
        finally:
            lease.release()
    if lost:
        raise LeaseLost("the lock is lost, and the command was ended", problem)
    return status


def _lock_out(client: Client, lease: BlockingLease, query: LockQuery) -> None:
    """Wait for the lock of the nodes that are online, and renew the quorum's lock meanwhile."""
    client.send(query)
    while True:
        if lease.lost:
            raise LeaseLost("the lock is lost", lease.problem)
        lease.renew_if_due()
        descriptor = lease.fileno()
        answers = [] if descriptor is None else [descriptor]
        ready, _, _ = select.select([client.fileno(), *answers], (), (), min(1.0, lease.timeout_s()))
        if descriptor in ready:
            lease.read_reply()
        if client.fileno() in ready:
            client.receive()
            return


def _let_in(client: Client) -> None:
    """Release the lock of the nodes that are online, after what was changed under it is known to the agent."""
    try:
        client.request(UnlockQuery())
    except AgentError as error:
        say(f"l2sync: warning: other hosts may have changed the paths while the command ran: {error}", err=True)
