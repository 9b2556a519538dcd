"""Measures how far each tree's transfers are, how fast they go, and when they will end."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from l2sync.base.time_units import SECOND
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.batches.incoming_batches import IncomingBatches
from l2sync.node.batches.outgoing_batches import OutgoingBatches
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.status import ProgressInfo

_EVERY = SECOND // 4
_WINDOW = 20
"""The number of samples that the rate is taken from: about five seconds."""
_REST = 2 * SECOND
"""ns without a transfer after which the next one is counted from zero."""


@dataclass(slots=True)
class _Course:
    """One tree's transfers since it was last at rest. ``samples``: time (ns) and bytes moved until then.

    ``begun`` and ``told`` are the tree's ``moved`` and ``told`` when the transfers began.
    """

    begun: int
    told: int
    busy_at: int
    samples: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=_WINDOW))


class TransferProgress(Component):
    """Measures the progress of each tree while content is on its way."""

    def __init__(self, context: Context, outgoing_batches: OutgoingBatches, incoming_batches: IncomingBatches) -> None:
        self.ctx, self.outgoing_batches, self.incoming_batches = context, outgoing_batches, incoming_batches
        self._courses: dict[str, _Course] = {}
        self._before: dict[str, tuple[int, int]] = {}
        """What each tree had moved and told when it was last at rest."""
        self._due = 0

    def handle_timer(self, now: int) -> None:
        """Take samples if they are due. The node is not woken for them: transfers wake it often enough."""
        if now >= self._due:
            self._due = now + _EVERY
            for shared in self.ctx.trees.values():
                self._sample(shared, now)

    def _moved(self, shared: SharedTree) -> int:
        """Bytes of content that were sent or received since the start."""
        return self.outgoing_batches.sent[shared.name] + self.incoming_batches.received[shared.name]

    def _sample(self, shared: SharedTree, now: int) -> None:
        course = self._courses.get(shared.name)
        if self.outgoing_batches.left(shared) or self.incoming_batches.left(shared):
            if course is None:
                course = self._courses[shared.name] = _Course(*self._before.get(shared.name, (0, 0)), now)
            course.busy_at = now
        elif course is None or now - course.busy_at > _REST:
            self._courses.pop(shared.name, None)
            self._before[shared.name] = self._moved(shared), self.outgoing_batches.told[shared.name]
            return
        course.samples.append((now, self._moved(shared)))

    def of(self, shared: SharedTree, now: int) -> ProgressInfo | None:
        """The progress of a tree; None if no content is on its way."""
        course = self._courses.get(shared.name)
        if course is None or not course.samples:
            return None
        left, done = self._left(shared, course), self._moved(shared) - course.begun
        since, before = course.samples[0]
        span = now - since
        rate = (self._moved(shared) - before) * SECOND // span if span >= _EVERY else 0
        return ProgressInfo(done, done + left, rate, -(-left // rate) if rate else None)

    def _left(self, shared: SharedTree, course: _Course) -> int:
        """Bytes still to be sent or received: those asked for, and an estimate for entries that were not sent yet."""
        out, come = self.outgoing_batches.left(shared), self.incoming_batches.left(shared)
        size, alive = shared.tree.size, max(1, shared.tree.alive)
        if shared.unsent.named and (told := self.outgoing_batches.told[shared.name] - course.told):
            # The others asked for this share of the bytes sent so far, and had the rest. Assume the same from here on.
            asked = self._moved(shared) - course.begun + out
            out += len(shared.unsent.named) * size // alive * min(asked, told) // told
        if come:
            coming = self.incoming_batches.pending(shared)
            there = max((state.entries for _, state in self.ctx.sharing(shared)), default=0)
            mean = max(size // alive, (come + self._moved(shared) - course.begun) // max(1, coming + shared.tree.alive))
            come += max(0, there - shared.tree.alive - coming) * mean
        return out + come
