"""`l2sync queue`: messages from one host to another, each for one receiver."""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import sys
from collections.abc import Iterable
from pathlib import Path

import click
import msgspec

from l2sync.base.time_units import SECOND
from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.connection import agent, socket_option, stale_option
from l2sync.cli.base.console import console
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.lease import LeaseLost
from l2sync.cli.base.message_lease import MessageLease, free, new_holder, receive
from l2sync.cli.base.output import printable, say, say_exactly, say_json
from l2sync.cli.base.parameters import Duration
from l2sync.cli.base.process_group import Group
from l2sync.cli.base.wrapped_command import Wrapper, check_program, given_command
from l2sync.cli.status.queues import render_queues
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError, RequestFailed
from l2sync.process.boot_clock import boot_time
from l2sync.process.memfd import memfd_create
from l2sync.schema.queues import (
    MAX_PAYLOAD,
    RETRY_DELAY_S,
    AffectedInfo,
    ClearQueueQuery,
    FreeMessageQuery,
    MessageInfo,
    NameQueueQuery,
    QueueId,
    QueueInfo,
    QueuesInfo,
    QueuesQuery,
    ReceiveMessageQuery,
    RedriveQueueQuery,
    ReturnMessageQuery,
    SendMessageQuery,
)
from l2sync.schema.shown import shown_message
from l2sync.schema.wording import count, moment

_MOST = 2**31
_NUMBER = r"-?[0-9]{1,10}"
_PATIENCE = 10 * SECOND
"""How long to try to delete a message that was printed."""


class Queue(click.ParamType[QueueId]):
    """A queue's number, or its name."""

    name = "queue"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> QueueId:
        """Tell numbers from names."""
        if isinstance(value, int):
            return value
        word = str(value)
        if re.fullmatch(_NUMBER, word) and -_MOST <= int(word) < _MOST:
            return int(word)
        if not 0 < len(word) <= 64:
            self.fail(f"{word!r} is not a valid queue: a name has 1 to 64 characters", param, ctx)
        return word


_queue = click.argument("queue", type=Queue())
_json = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.group()
def queue() -> None:
    """Send messages, and receive them. Each goes to one receiver, on any host.

    They need a quorum (see l2sync quorum). A message that was sent outlives the loss of a host. QUEUE is a name, or a
    number. It is created at its first use.
    \f
    A message has up to 64 KiB. See docs/queues.md.
    """


@queue.command(short_help="Put a text at the end of a queue.")
@_queue
@click.argument("text", default="-")
@socket_option
def send(queue: QueueId, text: str, socket: Path | None) -> None:
    """Put TEXT at the end of QUEUE, or without it, what is on standard input.

    Exit status 0: a majority of the quorum's members has the message on disk.
    """
    payload = sys.stdin.buffer.read(MAX_PAYLOAD + 1) if text == "-" else os.fsencode(text)
    if len(payload) > MAX_PAYLOAD:
        raise Failure(f"a message has {MAX_PAYLOAD} bytes at the most: send the name of a file instead", Code.USAGE)
    with agent(socket) as client:
        client.request(SendMessageQuery(queue, payload, id=secrets.randbelow(_MOST - 1) + 1))
        _warn_of_similar(client, queue)


@queue.command(cls=Wrapper, short_help="Get a message, or run a command with it.")
@_queue
@click.option("--wait", type=Duration(0, 86400), default=0, metavar="TIME", help="Wait up to this time for one.")
@click.option(
    "--lease",
    type=Duration(3, 86400),
    default="60s",
    show_default=True,
    metavar="TIME",
    help="If this host fails, the message is delivered again after this time.",
)
@click.option(
    "--max-deliveries",
    type=click.IntRange(0, _MOST),
    default=0,
    metavar="N",
    help="After the N-th failure of COMMAND, put the message into the dead-letter queue.",
)
@click.option(
    "--retry-delay",
    type=Duration(0, 86400),
    default=f"{RETRY_DELAY_S}s",
    show_default=True,
    metavar="TIME",
    help="If COMMAND fails, the message waits this long, and twice as long each further time. 0: no delay.",
)
@click.option("--dead", is_flag=True, help="Get a message of the dead-letter queue.")
@_json
@socket_option
@click.pass_context
def recv(
    ctx: click.Context,
    /,
    queue: QueueId,
    wait: float,
    lease: float,
    max_deliveries: int,
    retry_delay: float,
    dead: bool,
    as_json: bool,
    socket: Path | None,
) -> None:
    """Get the first message of QUEUE that no other receiver holds.

    Without COMMAND, print the message, and delete it. With COMMAND, run it with the message on standard input. If it
    succeeds, the message is deleted. If it fails, it is delivered again after a delay. COMMAND has L2SYNC_QUEUE,
    L2SYNC_MESSAGE_ID (the same number at each delivery), L2SYNC_DELIVERIES (how often it was delivered) and the fencing
    token L2SYNC_TOKEN.

    The exit status is that of COMMAND. It is 3, and nothing is printed, if there is no message. It is 1 if no majority
    of the quorum answers.
    \f
    The delay doubles up to 15 minutes. If the lease cannot be renewed, COMMAND is ended before others get the message.
    The sender chooses the message id; `send` picks a random one. The fencing token grows with each delivery.
    """
    command = given_command(ctx)
    if command and as_json:
        raise click.UsageError("--json can't be combined with COMMAND, which gets the message on standard input")
    if command:
        check_program(command)  # else a misspelt name would use up deliveries
    query = ReceiveMessageQuery(queue, new_holder(), lease, wait, dead, max_deliveries)
    with agent(socket) as client:
        message = _received(client, query)
        if not message.token:
            _warn_of_similar(client, queue)
            ctx.exit(Code.TIMEOUT)
        if command:
            ctx.exit(_run(command, client, message, query, retry_delay))
        _print(client, message, as_json)


def _received(client: Client, query: ReceiveMessageQuery) -> MessageInfo:
    """The message, if there is one. A quorum that does not answer is no empty queue, and has another exit status."""
    try:
        return receive(client, query)
    except RequestFailed as error:
        raise Failure(str(error)) from None


def _print(client: Client, message: MessageInfo, as_json: bool) -> None:
    """Print a message, and delete it. If it can't be printed, others get it."""
    try:
        if as_json:
            say_json(msgspec.json.encode(shown_message(message)))
        else:
            say_exactly(message.payload)
    except BaseException:
        with contextlib.suppress(AgentError), client.another() as other:
            other.request(ReturnMessageQuery(message.token))
        raise
    _free(client, message, boot_time() + _PATIENCE)


def _run(
    command: list[str], client: Client, message: MessageInfo, query: ReceiveMessageQuery, retry_delay_s: float
) -> int:
    """Run a command for a message; returns its exit status."""
    lease, done = MessageLease(client, message, query.lease_s, retry_delay_s), False
    os.environ |= {
        "L2SYNC_QUEUE": str(query.queue),
        "L2SYNC_MESSAGE_ID": str(message.id),
        "L2SYNC_DELIVERIES": str(message.deliveries),
        "L2SYNC_TOKEN": str(message.token),
    }
    try:
        with open(memfd_create("message"), "w+b") as stdin:
            stdin.write(message.payload)
            stdin.seek(0)
            status = Group(lease).run(command, stdin.fileno())
        if status == 0:
            _free(client, message, lease.ends_at)
            done = True
        elif lease.lost:
            raise LeaseLost("this host no longer holds the message, so the command was ended", lease.problem, Code.NO)
        return status
    finally:
        if not done:
            lease.release()


def _free(client: Client, message: MessageInfo, ends_at: int) -> None:
    try:
        free(client, message, ends_at)
    except AgentError as error:
        raise Failure(f"the work is done, but the message may be delivered again: {error}") from None


@queue.command()
@_queue
@click.option("--dead", is_flag=True, help="Delete those of the dead-letter queue.")
@socket_option
def clear(queue: QueueId, dead: bool, socket: Path | None) -> None:
    """Delete the unclaimed messages of QUEUE, and print how many.

    Messages that are sent meanwhile stay.
    """
    with agent(socket) as client:
        try:
            deleted = client.ask(ClearQueueQuery(queue, dead), AffectedInfo).count
        except RequestFailed as error:
            if error.code == "no_majority":
                raise
            with client.another() as other:
                deleted = _clear_one_by_one(other, queue, dead)
        if not deleted:
            _warn_of_similar(client, queue)
    say(f"{count(deleted, 'message')} deleted")


def _clear_one_by_one(client: Client, queue: QueueId, dead: bool) -> int:
    """Clear a queue although this agent, or a member of the quorum, runs an earlier release. Returns the count."""
    found = client.ask(QueuesQuery(queue), QueuesInfo).queues
    most = sum(one.dead if dead else one.waiting for one in found)
    deleted, holder, token = 0, new_holder(), 0
    while deleted < most:
        # Each request deletes the message before, too.
        token = receive(client, ReceiveMessageQuery(queue, holder, dead=dead, free=token)).token
        if not token:
            break
        deleted += 1
    if token:
        client.request(FreeMessageQuery(token))
    return deleted


@queue.command(short_help="Send dead letters again.")
@click.argument("queue", type=Queue(), required=False)
@socket_option
def redrive(queue: QueueId | None, socket: Path | None) -> None:
    """Move the dead letters of QUEUE, or of all queues, back into their queue, and print how many.

    They keep their ids and their order, and their deliveries are counted anew. Exit status 1: some stay dead letters,
    because their queue is full.
    \f
    It is one atomic change, so it can be repeated safely. A dead letter that a receiver has at that moment stays.
    """
    with agent(socket) as client:
        moved = client.ask(RedriveQueueQuery(queue), AffectedInfo)
        if not moved.count and queue is not None:
            _warn_of_similar(client, queue)
    say(f"{count(moved.count, 'dead letter')} sent again")
    if moved.left:
        raise Failure(
            f"no room for {count(moved.left, 'dead letter')}: the queue is full; repeat this when it is shorter"
        )


@queue.command("list")
@_json
@stale_option
@socket_option
def list_(as_json: bool, stale: bool, socket: Path | None) -> None:
    """List the queues that have messages or a name."""
    found = _look(socket, stale)
    if as_json:
        say_json(msgspec.json.encode(found), indent=2)
    elif found:
        console().print(render_queues(found))
        _warn_of_names(found)
    else:
        say("no queue has messages or a name")


@queue.command(short_help="Print how many messages there are.")
@click.argument("queue", type=Queue(), required=False)
@_json
@socket_option
def stat(queue: QueueId | None, as_json: bool, socket: Path | None) -> None:
    """Print how many messages QUEUE has, or all queues together: waiting, held by receivers, and dead."""
    queues = _look(socket)
    if isinstance(queue, str):
        _warn_of_names(queues, queue)
    found = [one for one in queues if queue is None or queue in (one.number, one.name)]
    sums = {name: sum(getattr(one, name) for one in found) for name in ("waiting", "held", "dead")}
    oldest = min((one.oldest for one in found if one.oldest), default=0)
    delayed = sum(one.delayed for one in found)
    if as_json:
        say_json(msgspec.json.encode({**sums, "oldest": oldest, "delayed": delayed}))
    else:
        since = f"; the oldest was sent {moment(oldest)}" if oldest else ""
        since += f"; {delayed} of the waiting delayed after a failure" if delayed else ""
        say(", ".join(f"{count} {name}" for name, count in sums.items()) + since)


@queue.command(short_help="List, give or remove names of queues.")
@click.argument("name", required=False)
@click.argument("number", required=False, type=click.IntRange(-_MOST, _MOST - 1))
@click.option("--delete", is_flag=True, help="Remove the name NAME. The queue keeps its messages.")
@socket_option
def names(name: str | None, number: int | None, delete: bool, socket: Path | None) -> None:
    """List the names of queues, print the number of NAME, or give the queue NUMBER this name."""
    if delete and (name is None or number is not None):
        raise click.UsageError("--delete needs a name, and no number")
    if delete or number is not None:
        assert name is not None
        if re.fullmatch(_NUMBER, name):
            raise click.UsageError(f"{name} is a number; a queue's name must not be one")
        Queue().convert(name, None, click.get_current_context())
        with agent(socket) as client:
            numbers = {one.name: one.number for one in client.ask(QueuesQuery(), QueuesInfo).queues}
            if numbers.get(name) == number:
                say_unchanged(f"{'no queue' if delete else f'queue {number}'} is named {name}")
                return
            client.request(NameQueueQuery(name, number))
            if not delete:
                _warn_of_similar(client, name)
        return
    named = {one.name: one.number for one in _look(socket) if one.name}
    if name is None:
        for each, of in named.items():
            say(f"{of}  {printable(each)}")
    elif name in named:
        say(str(named[name]))
    else:
        raise Failure(f"no queue is named {name}")


def _warn_of_similar(client: Client, queue: QueueId) -> None:
    """Warn if this name is probably a typo. The command's work is done, so nothing here may fail it."""
    if isinstance(queue, str):
        with contextlib.suppress(AgentError):
            _warn_of_names(client.ask(QueuesQuery(), QueuesInfo).queues, queue)


def _warn_of_names(queues: Iterable[QueueInfo], only: str | None = None) -> None:
    """Warn of names that differ only in case or in surrounding spaces. ``only``: the one name of interest."""
    similar: dict[str, set[str]] = {}
    for name in filter(None, [only, *(one.name for one in queues)]):
        similar.setdefault(name.strip().casefold(), set()).add(name)
    for group in similar.values():
        if only is not None and only not in group:
            continue
        shown = " and ".join(map(repr, sorted(group)))
        if len(group) > 1:
            say(f"l2sync: warning: {shown} are different queues, since case and spaces count", err=True)
        elif any(name != name.strip() for name in group):
            say(f"l2sync: warning: the queue's name {shown} begins or ends with a space", err=True)


def _look(socket: Path | None, stale: bool = False) -> tuple[QueueInfo, ...]:
    with agent(socket) as client:
        return client.ask(QueuesQuery(stale=stale), QueuesInfo).queues
