"""The control socket's requests for message queues, and their answers.

A queue has a number, and may have a name. A request may use either. A request fails with the code ``no_majority`` if
too few members of the quorum have answered in time: then a message may have been sent all the same. If the quorum
refuses it, for instance because the queue is full, the code is ``failed``.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

import msgspec

from .named import Int64

MAX_PAYLOAD = 64 << 10
"""The most bytes in a message."""
RETRY_DELAY_S = 5
"""The default delay after a first failure. It doubles, so five deliveries span 75 s."""
Number = Annotated[int, msgspec.Meta(ge=-(2**31), lt=2**31)]
QueueId: TypeAlias = Number | Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
"""The number of a queue, or its name. A name that is new gets a number by itself."""
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=86400)]
_Holder = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]


class SendMessageQuery(msgspec.Struct, frozen=True, tag="queue_send", tag_field="request"):
    """Puts a message at the end of a queue. Answered when a majority has it on disk.

    ``sender`` and ``id`` are numbers that the sender has chosen. Receivers get them with the message.
    """

    queue: QueueId
    payload: bytes
    sender: Number = 0
    id: Number = 0


class ReceiveMessageQuery(msgspec.Struct, frozen=True, tag="queue_receive", tag_field="request"):
    """Gets the first message that nobody else has. Answered with :class:`MessageInfo`.

    ``holder`` has it alone for ``lease_s`` after this request, or after the last renewal, was sent. ``wait_s``: how
    long to wait for a message if there is none. ``dead``: get one of the dead-letter queue. ``max_deliveries``: a
    message that was delivered so often, and fails this time too, goes into the dead-letter queue; 0: never. ``free``:
    the token of an earlier message whose work is done. It is deleted first, as by :class:`FreeMessageQuery`, and both
    together take no longer than one. Code ``failed``: it is not held any more, and nothing was received.
    """

    queue: QueueId
    holder: _Holder
    lease_s: Annotated[float, msgspec.Meta(ge=1, le=86400)] = 60
    wait_s: _Seconds = 0
    dead: bool = False
    max_deliveries: Annotated[int, msgspec.Meta(ge=0, le=2**31)] = 0
    free: Int64 = 0


class RenewMessageQuery(msgspec.Struct, frozen=True, tag="queue_renew", tag_field="request"):
    """Lets the holder keep a message for the lease's whole time again. Code ``failed``: it is not held any more."""

    token: Int64


class FreeMessageQuery(msgspec.Struct, frozen=True, tag="queue_free", tag_field="request"):
    """Deletes a message that was received, because the work is done. Code ``failed``: it is not held any more."""

    token: Int64


class FreeMessageByIdQuery(msgspec.Struct, frozen=True, tag="queue_free_id", tag_field="request"):
    """The same for a holder who knows only the sender's ``id``: of several such messages, the one that he got first."""

    queue: QueueId
    holder: _Holder
    id: Number


class ReturnMessageQuery(msgspec.Struct, frozen=True, tag="queue_return", tag_field="request"):
    """Gives a message back, because the work has failed. Code ``failed``: it is not held any more.

    Nobody gets it for ``retry_delay_s`` after its first delivery, and twice as long after each further one, up to
    15 minutes.
    """

    token: Int64
    retry_delay_s: _Seconds = 0


class ClearQueueQuery(msgspec.Struct, frozen=True, tag="queue_clear", tag_field="request"):
    """Deletes the messages of a queue, or its dead letters, that nobody has. Answered with :class:`AffectedInfo`.

    Code ``failed``: a member of the quorum runs an earlier release.
    """

    queue: QueueId
    dead: bool = False


class RedriveQueueQuery(msgspec.Struct, frozen=True, tag="queue_redrive", tag_field="request"):
    """Moves the dead letters of a queue, or of all queues, back. Answered with :class:`AffectedInfo`.

    Code ``failed``: a member of the quorum runs an earlier release.
    """

    queue: QueueId | None = None


class LeaveQueueQuery(msgspec.Struct, frozen=True, tag="queue_leave", tag_field="request"):
    """Gives back all messages of a queue that a holder has. That counts as no failure."""

    queue: QueueId
    holder: _Holder


class QueuesQuery(msgspec.Struct, frozen=True, tag="queues", tag_field="request"):
    """Answered with :class:`QueuesInfo`: all queues that have messages or a name, or only one (``queue``)."""

    queue: QueueId | None = None
    stale: bool = False
    """Answer at once from this member's copy, which needs no majority and may lack changes."""


class NameQueueQuery(msgspec.Struct, frozen=True, tag="queue_name", tag_field="request"):
    """Gives a queue a name, or takes the name away (no ``number``). Code ``failed``: another queue has it."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
    number: Number | None


QueueQuery: TypeAlias = (
    SendMessageQuery
    | ReceiveMessageQuery
    | RenewMessageQuery
    | FreeMessageQuery
    | FreeMessageByIdQuery
    | ReturnMessageQuery
    | ClearQueueQuery
    | RedriveQueueQuery
    | LeaveQueueQuery
    | QueuesQuery
    | NameQueueQuery
)


class MessageInfo(msgspec.Struct, frozen=True, omit_defaults=True):
    """A message that was received; ``token`` 0: there is none.

    ``queue`` is its number. ``sent_at`` is in seconds since 1970. ``deliveries``: how often it was delivered, this time
    included.
    """

    token: int = 0
    queue: int = 0
    payload: bytes = b""
    sender: int = 0
    id: int = 0
    sent_at: int = 0
    deliveries: int = 0


class AffectedInfo(msgspec.Struct, frozen=True):
    """How many messages were deleted or moved. ``left``: dead letters that stay, because their queue is full."""

    count: int = 0
    left: int = 0


class QueueInfo(msgspec.Struct, frozen=True):
    """A queue: the numbers of its messages that wait, that holders have, and that are in its dead-letter queue.

    ``oldest``: when the first of those that wait was sent (s since 1970); 0: none waits. ``delayed``: how many
    of those that wait have failed, and are not due yet.
    """

    number: int
    name: str = ""
    waiting: int = 0
    held: int = 0
    dead: int = 0
    oldest: int = 0
    delayed: int = 0


class QueuesInfo(msgspec.Struct, frozen=True):
    """Some queues, by number."""

    queues: tuple[QueueInfo, ...] = ()
