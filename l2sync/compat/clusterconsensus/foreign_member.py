"""What a foreign member needs besides the messages of the protocol, so that it follows a master of ours."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable

from l2sync.consensus.messages import Accept, Accepted, Envelope, Fault, Prepare, Start

_SEQUENCE = re.compile(r"Sequence \d+ less than current \((\d{1,18})\)")

Post = Callable[[Envelope], Awaitable[tuple[Envelope, str]]]
"""Posts a request; returns the answer, and the text of its error."""


class ForeignMember:
    """Posts requests to the program at one URL."""

    def __init__(self) -> None:
        self._prepared = 0
        """The last instance for which the program was asked to vote."""

    async def ask(self, asked: Envelope, post: Post) -> Envelope:
        """Post a request; returns the answer."""
        message = asked.message
        if isinstance(message, Accept) and message.instance != self._prepared:
            # The program notes a master only when it is asked to vote. If it follows one that it has not noted, it ends
            # at its next own submit. It may have been away during the election.
            await post(asked._replace(message=Prepare(message.instance)))
            self._prepared = message.instance
        answered, _ = await post(asked)
        if isinstance(message, Start) and _fault(answered) is Fault.STATE:
            await self._end_candidacy(asked, message.instance, post)
            answered, _ = await post(asked)
        return answered

    async def _end_candidacy(self, asked: Envelope, instance: int, post: Post) -> None:
        """Make the program a follower. While it stands for election, or has voted, it takes no snapshot.

        An accept ends that, but only with the program's own sequence, which it tells in its refusal.
        """
        answered, reason = await post(asked._replace(message=Accept(instance, 0)))
        if _fault(answered) is Fault.DENIED and (found := _SEQUENCE.search(reason)):
            await post(asked._replace(message=Accept(instance, int(found[1]))))


def _fault(answered: Envelope) -> Fault:
    return answered.message.fault if isinstance(answered.message, Accepted) else Fault.NONE
