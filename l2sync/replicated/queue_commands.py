"""Changes of message queues, questions about them, and the results."""

from __future__ import annotations

from typing import TypeAlias

import msgspec

QueueKey: TypeAlias = int | str
"""A queue's number, or its name."""

# --- changes ---------------------------------------------------------------------------------------


class SendMessage(msgspec.Struct, frozen=True, omit_defaults=True, tag="send"):
    """Put a message at the end of a queue. Answered with `Done`. A new name gets a number by itself.

    ``sender`` and ``id`` are numbers that the sender has chosen, and mean nothing here. ``sent_at`` is the time by its
    clock (s since 1970), for people.
    """

    queue: QueueKey
    payload: bytes
    sender: int = 0
    id: int = 0
    sent_at: int = 0


class ReceiveMessage(msgspec.Struct, frozen=True, omit_defaults=True, tag="receive"):
    """Get the first message that nobody else has. Answered with `Delivery`.

    ``holder`` has it alone for ``time`` ns. Then others get it, if it was not freed. ``dead``: get one of the
    dead-letter queue. ``most``: if the message was delivered so often, and the holder fails this time too, it goes into
    the dead-letter queue, unless that is full; 0: never. ``free``: first free the message with this token, as
    `FreeMessage` does. If that fails, nothing is received, and the answer is a `Done`.
    """

    queue: QueueKey
    holder: str
    time: int
    dead: bool = False
    most: int = 0
    free: int = 0


class FreeMessage(msgspec.Struct, frozen=True, omit_defaults=True, tag="free"):
    """Delete a message that was delivered, because the work is done. Answered with `Done`.

    It fails if the time is over: somebody else may have the message, or get it.
    """

    token: int


class FreeMessageById(msgspec.Struct, frozen=True, omit_defaults=True, tag="free_id"):
    """The same for a holder who knows only the sender's ``id``: of several such messages, the one that he got first."""

    queue: QueueKey
    holder: str
    id: int


class ReturnMessage(msgspec.Struct, frozen=True, omit_defaults=True, tag="return"):
    """Give a message back. Answered with `Done`.

    ``failed``: the work has failed, or the time is over. Otherwise the message has never reached its receiver.
    """

    token: int
    failed: bool = True


class LeaveQueue(msgspec.Struct, frozen=True, omit_defaults=True, tag="leave"):
    """Give back all that a holder has of a queue. It counts as no failure. Answered with `Done`."""

    queue: QueueKey
    holder: str


class NameQueue(msgspec.Struct, frozen=True, omit_defaults=True, tag="name_queue"):
    """Give a queue a name, or take the name away (no ``number``). Answered with `Done`."""

    name: str
    number: int | None


class RetryMessage(msgspec.Struct, frozen=True, omit_defaults=True, tag="retry"):
    """Give back a message whose work has failed, with exponential backoff. Answered with `Done`.

    Nobody gets it for ``delay`` ns after its first delivery, and twice as long after each further one. A message that
    is a dead letter now is not delayed.
    """

    token: int
    delay: int


class ClearQueue(msgspec.Struct, frozen=True, omit_defaults=True, tag="clear"):
    """Delete the messages of a queue, or its dead letters, that no receiver has. Answered with `Affected`."""

    queue: QueueKey
    dead: bool = False


class RedriveQueue(msgspec.Struct, frozen=True, omit_defaults=True, tag="redrive"):
    """Move the dead letters that no receiver has back to their queue, as far as it has room. Answered with `Affected`.

    Their deliveries are counted anew. Without ``queue``: those of all queues.
    """

    queue: QueueKey | None = None


Version2Change: TypeAlias = RetryMessage | ClearQueue | RedriveQueue
"""The changes that need version 2 of the state. The others need version 1."""
QueueChange: TypeAlias = (
    SendMessage
    | ReceiveMessage
    | FreeMessage
    | FreeMessageById
    | ReturnMessage
    | LeaveQueue
    | NameQueue
    | Version2Change
)


# --- questions -------------------------------------------------------------------------------------


class RenewMessage(msgspec.Struct, frozen=True, omit_defaults=True, tag="renew_message"):
    """Answered with `Done`. The time of a delivery starts again, at the latest at the time of this request."""

    token: int


class ListQueues(msgspec.Struct, frozen=True, omit_defaults=True, tag="queues"):
    """Answered with `QueueStates`: all queues that have messages or a name, or one."""

    queue: QueueKey | None = None


class IsMessageThere(msgspec.Struct, frozen=True, omit_defaults=True, tag="is_message_there"):
    """Answered with `Done`: whether a message of a queue, or of its dead-letter queue, waits for a receiver."""

    queue: QueueKey
    dead: bool = False


QueueQuestion: TypeAlias = RenewMessage | ListQueues | IsMessageThere


# --- results ---------------------------------------------------------------------------------------


class Done(msgspec.Struct, frozen=True, omit_defaults=True, tag="done"):
    """Whether the change was made. The reason why not is for people."""

    reason: str = ""

    @property
    def ok(self) -> bool:
        return not self.reason


class Affected(msgspec.Struct, frozen=True, omit_defaults=True, tag="affected"):
    """How many messages were deleted or moved. ``left``: dead letters that stay, because their queue is full."""

    count: int = 0
    left: int = 0


class Received(msgspec.Struct, frozen=True, omit_defaults=True, tag="received"):
    """What is kept of a `Delivery`, because payloads would fill the client sessions. ``token`` 0: there was none."""

    change: int
    token: int


class AskAgain(msgspec.Struct, frozen=True, omit_defaults=True, tag="ask_again"):
    """Ask for a message again.

    The master tells this to a host that is no member, and has asked `IsMessageThere` in vain: a message has come. It is
    also the answer to `ReceiveMessage` if the message is not held any more when the answer is given.
    """


class Delivery(msgspec.Struct, frozen=True, omit_defaults=True, tag="delivery"):
    """A message; token 0: there is none. ``deliveries``: how often it was delivered, this time included.

    ``change``: the number of the change that has asked for it.
    """

    token: int = 0
    payload: bytes = b""
    sender: int = 0
    id: int = 0
    sent_at: int = 0
    deliveries: int = 0
    queue: int = 0
    change: int = 0


class QueueState(msgspec.Struct, frozen=True, omit_defaults=True, tag="queue"):
    """The numbers of messages of a queue that wait, that holders have, and that are in its dead-letter queue.

    ``oldest``: when the first of those that wait was sent (s since 1970); 0: none waits. ``delayed``: how many
    of those that wait have failed, and are not due yet.
    """

    queue: int
    waiting: int = 0
    held: int = 0
    dead: int = 0
    oldest: int = 0
    name: str = ""
    delayed: int = 0


class QueueStates(msgspec.Struct, frozen=True, omit_defaults=True, tag="queue_list"):
    """Some queues, by number."""

    queues: tuple[QueueState, ...]


QueueResult: TypeAlias = Done | Delivery | Affected
