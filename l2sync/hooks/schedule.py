"""Decides when one hook runs, and what the run is told. It does no I/O and reads no clock.

The agent's journal is the queue: an event is fetched again until a run that was told of it has succeeded. So nothing is
lost, whatever is killed, and the position is all that has to be durable.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto

from l2sync.base.backoff import Backoff
from l2sync.base.display_path import printable
from l2sync.schema.events import Event, EventsTold

IDLE_S = 3600.0
"""How long a request waits for an event (s)."""
FIRST_RETRY_S, LAST_RETRY_S = 5.0, 300.0
"""When a failed run is repeated (s): soon, then less and less often."""
BATCH_S = 5.0
"""How long the rest of a batch may take (s). It does not come if the agent was killed."""
GATHER_S = 1.0
"""How long to look for further events before a run (s), if there are always some."""
MOST_BYTES = 8 << 20
"""The most bytes of paths for one run. Beyond, it is told that all paths may have changed."""
MOST_TEXT = 16 << 10
"""The most characters of sentences for one run. Linux takes no variable of more than 128 KiB."""


@dataclass
class Work:
    """The events of one run. ``tree``: the tree of all of them; empty: of none, or of several."""

    tree: str = ""
    kinds: dict[str, None] = field(default_factory=dict)
    subject: str = ""
    state: str = ""
    text: str = ""
    """A line for each event. ``subject`` and ``state`` are those of the last one."""
    paths: dict[bytes, None] = field(default_factory=dict)
    all_paths: bool = False
    """Whether any path may have changed, because events were missed or had too many paths."""
    missed: bool = False
    """Whether events were missed, so that the run is for all trees of the hook."""
    last: int = 0
    """The number of the last event."""
    _size: int = 0

    def takes(self, event: Event) -> bool:
        """Whether the run can be told of this event, too."""
        return self.missed or event.tree == self.tree

    def add(self, event: Event, paths: list[bytes]) -> None:
        """Add an event with those of its paths that concern the hook."""
        self.kinds[event.kind] = None
        self.subject, self.state, self.last = event.subject, event.state, event.number
        text = printable(" ".join(event.text.split()))  # it has names of files, and ends on somebody's screen
        if text and len(self.text) + len(text) < MOST_TEXT:
            self.text += text + "\n"
        for path in paths:
            if path not in self.paths:
                self.paths[path] = None
                self._size += len(path) + 1
        if event.all_paths or self.all_paths or self._size > MOST_BYTES:
            self._forget_paths()

    def miss(self) -> None:
        """Events were missed, of any tree."""
        self.missed, self.tree = True, ""
        self._forget_paths()

    def _forget_paths(self) -> None:
        self.all_paths = True
        self.paths.clear()
        self._size = 0


class Step(Enum):
    """What has to be done next. ``FETCH``: ask for the events after ``fetched``, for up to ``seconds``."""

    FETCH = auto()
    WAIT = auto()
    RUN = auto()


class Schedule:
    """One hook. ``wanted``: whether it is about this path. ``position``: everything up to this event is done.

    Without a position, the hook begins where the agent says. All times are in s, of any clock.
    """

    def __init__(
        self, wanted: Callable[[bytes], bool] | None = None, delay: float = 0, position: int | None = None
    ) -> None:
        self.position = position
        self.fetched = position
        self.work: Work | None = None
        """What the next run is told."""
        self.failures = 0
        """How often it has failed."""
        self.due = 0.0
        """When it may begin."""
        self._wanted = wanted
        self._delay = delay
        self._rest = deque[Event]()
        """Events that were fetched, and are for a later run, since they are of another tree."""
        self._looked = False
        """Whether the agent has answered."""
        self._current = False
        """Whether there were no further events at the last look."""
        self._torn = False
        """Whether the rest of a batch is still to come."""

    def next(self, now: float) -> tuple[Step, float]:
        """The next step, and how many seconds it may take."""
        if self.work is None:
            # At first only a look, which shows that the agent answers.
            return Step.FETCH, IDLE_S if self._looked else 0
        if now < self.due:
            self._current = False
            return Step.WAIT, self.due - now
        if self._torn:
            return Step.FETCH, BATCH_S
        # Whatever has happened meanwhile belongs to the same run.
        ready = self._current or self._rest or now >= self.due + GATHER_S
        return (Step.RUN, 0) if ready else (Step.FETCH, 0)

    def look_again(self) -> None:
        """The agent has not answered."""
        self._looked = False

    def take(self, told: EventsTold, now: float) -> None:
        """Take the answer to a request."""
        before = self.fetched
        self.fetched = told.last
        self._looked = True
        self._current = not told.events
        if before is None and not told.missed:
            self.position = told.events[0].number - 1 if told.events else told.last
        if told.missed:
            self.work = self.work or Work()
            self.work.miss()
            self.due = max(self.due, now)
        if not told.events:
            self._torn = False
        self._rest.extend(told.events)
        self._absorb(now)

    def ended(self, succeeded: bool, now: float) -> None:
        """The run has ended."""
        assert self.work is not None
        if not succeeded:
            self.failures += 1
            self.due = now + Backoff(FIRST_RETRY_S, LAST_RETRY_S).delay(self.failures)
            return
        self.failures, self.position, self.work = 0, self.work.last, None
        self._absorb(now)

    def _absorb(self, now: float) -> None:
        """Let the next run have what it can have, and pass over what does not concern the hook."""
        while self._rest:
            event = self._rest[0]
            paths = [path for path in event.paths if self._wanted is None or self._wanted(path)]
            if event.kind == "batch" and not paths and not event.all_paths and self._wanted is not None:
                self._torn = event.goes_on
                self._rest.popleft()
                continue
            if self.work is None:
                self.work = Work(event.tree)
                self.due = now + self._delay
            elif not self.work.takes(event):
                self._torn = False
                break
            self.work.add(event, paths)
            self._torn = event.goes_on
            self._rest.popleft()
        if self.work is None:
            self.position = self.fetched
