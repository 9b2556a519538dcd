"""Workarounds that make a clusterconsensus process follow an l2sync master."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable

from l2sync.consensus.change_probes import PROBE
from l2sync.consensus.messages import Accept, Accepted, Envelope, Fault, Prepare, Start

_SEQUENCE = re.compile(r"Sequence \d+ less than current \((\d{1,18})\)")

Post = Callable[[Envelope], Awaitable[tuple[Envelope, str]]]
"""Posts a request; returns the reply and its error text."""


class ForeignMember:
    """Proxy for the clusterconsensus process at one URL. It inserts the extra requests that this needs."""

    def __init__(self) -> None:
        self._prepared = 0
        """The last instance for which it was sent a `Prepare`."""

    async def request(self, envelope: Envelope, post: Post) -> Envelope:
        """Post a request; returns the reply."""
        message = envelope.message
        if isinstance(message, Accept) and message.instance not in (self._prepared, PROBE.instance):
            # clusterconsensus learns the master only from a prepare, and may have missed the election. If it follows
            # an unknown master, it crashes at its next own submit.
            await post(envelope._replace(message=Prepare(message.instance)))
            self._prepared = message.instance
        reply, _ = await post(envelope)
        if isinstance(message, Start) and _fault(reply) is Fault.STATE:
            await self._end_candidacy(envelope, message.instance, post)
            reply, _ = await post(envelope)
        return reply

    async def _end_candidacy(self, envelope: Envelope, instance: int, post: Post) -> None:
        """Make the member a follower: it rejects snapshots while it is a candidate or has voted.

        An accept ends that state, but only with the member's own sequence, which its rejection reveals.
        """
        reply, reason = await post(envelope._replace(message=Accept(instance, 0)))
        if _fault(reply) is Fault.DENIED and (match := _SEQUENCE.search(reason)):
            await post(envelope._replace(message=Accept(instance, int(match[1]))))


def _fault(reply: Envelope) -> Fault:
    return reply.message.fault if isinstance(reply.message, Accepted) else Fault.NONE
