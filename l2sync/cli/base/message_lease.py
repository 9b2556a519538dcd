"""A message that this process has received: nobody else gets it until it is given back, or its time is over."""

from __future__ import annotations

import contextlib
import secrets
import time

from l2sync.client.blocking import Client
from l2sync.client.blocking_lease import BlockingLease
from l2sync.client.errors import AgentError, RequestFailed
from l2sync.process.boot_clock import boot_time
from l2sync.schema.queues import (
    FreeMessageQuery,
    LeaveQueueQuery,
    MessageInfo,
    ReceiveMessageQuery,
    RenewMessageQuery,
    ReturnMessageQuery,
)

_AGAIN_S = 0.5


class MessageLease(BlockingLease):
    """``message``: the message."""

    what = "the message"

    def __init__(self, client: Client, message: MessageInfo, lease_s: float, retry_delay_s: float = 0) -> None:
        """``client``: the one that has received the message. Raises RequestFailed, NoAgent."""
        own, asked_at = client.another(), boot_time()
        own.request(RenewMessageQuery(message.token))  # it may have come long after it was asked for
        super().__init__(own, message.token, lease_s, asked_at)
        self.message = message
        self._retry_delay_s = retry_delay_s

    def _renew_query(self) -> RenewMessageQuery:
        return RenewMessageQuery(self.token)

    def _receive(self, client: Client) -> bool:
        try:
            client.receive()
        except RequestFailed as error:
            self.ended = error.code == "failed"
            raise
        return True

    def _release_query(self) -> ReturnMessageQuery:
        return ReturnMessageQuery(self.token, self._retry_delay_s)


def receive(client: Client, query: ReceiveMessageQuery) -> MessageInfo:
    """Receive a message. Who is interrupted meanwhile gives back what may have come. Raises RequestFailed, NoAgent."""
    try:
        return client.ask(query, MessageInfo)
    except KeyboardInterrupt:
        with contextlib.suppress(AgentError), client.another() as other:
            client.close()
            other.request(LeaveQueueQuery(query.queue, query.holder))
        raise


def new_holder() -> str:
    """A name that no other receiver has."""
    return f"command {secrets.token_hex(8)}"


def free(client: Client, message: MessageInfo, ends_at: int) -> None:
    """Delete a message, because the work is done. Try again until its time is over. Raises RequestFailed, NoAgent."""
    unsure = False
    while True:
        try:
            with client.another() as other:
                other.request(FreeMessageQuery(message.token))
            return
        except AgentError as error:
            if isinstance(error, RequestFailed) and error.code == "failed":
                if unsure:
                    return  # it was deleted before, and only the answer was lost
                raise
            if boot_time() >= ends_at:
                raise
        unsure = True
        time.sleep(_AGAIN_S)
