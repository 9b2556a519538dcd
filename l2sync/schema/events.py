"""Events: what has happened on a host, as programs and hooks are told of it.

The agent keeps a journal of them in its state directory. The oldest are dropped first. Fields may be added, so decoders
skip those that they don't know.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec

from .named import Int64

EventKind: TypeAlias = Literal[
    "batch",
    "in_sync",
    "out_of_sync",
    "conflict",
    "held",
    "trouble",
    "peer",
    "master",
    "workload",
    "agent",
    "pause",
    "check",
]
"""``batch``: changes were committed to a tree on this host, also those that were made here. None is missing, and
none comes twice, whenever the agent is killed.

``in_sync``, ``out_of_sync``: a tree is equal, or no longer equal, on all hosts that are online. ``conflict``: a file
has a new conflict copy. ``held``: a mass deletion, or a tree, is held until somebody decides. ``trouble``: a path, a
tree or the agent has a new problem. ``peer``: a host has come or gone. ``master``: the quorum has another master, or
none. ``workload``: a workload was started or stopped, has failed, was killed, or is unhealthy.
``agent``: the agent was started. ``pause``: a user has paused a tree on some host, or that pause has ended.
``check``: `l2sync status --check` has another result.
"""
MOST_PATHS = 1000
"""The most paths of one event. A batch with more of them is told in several events."""
MOST_EVENTS = 1000
"""The most events of one answer."""


class Event(msgspec.Struct, frozen=True, omit_defaults=True):
    """An event. ``number`` grows with each event of this host, also over restarts. ``at_ms`` is in ms since 1970.

    ``text`` is a sentence for people.
    """

    number: int
    at_ms: int
    kind: str
    text: str = ""
    tree: str = ""
    subject: str = ""
    """The host, the workload, or the path that it is about."""
    state: str = ""
    """The state that the subject has now, as `l2sync status --json` names it."""
    paths: tuple[bytes, ...] = ()
    """What a batch has changed, relative to the tree's root."""
    goes_on: bool = False
    """Whether the next event has further paths of the same batch."""
    all_paths: bool = False
    """Whether any path may have changed: more than 10,000 have, or the index or the journal was lost."""


class Incident(msgspec.Struct, frozen=True):
    """A forced end of a workload. ``kind``: ``killed`` (it did not stop in time) or ``unhealthy``.

    ``at``: seconds since 1970. ``text``: a sentence for people.
    """

    kind: str
    at: float
    text: str


class SubscribeQuery(msgspec.Struct, frozen=True, tag="subscribe", tag_field="request"):
    """Answered with :class:`EventsTold`: the events after the number ``after``, or only later ones (None).

    If there are none, this waits up to ``wait_s`` for one. So a client that repeats it, with ``last`` as the new
    ``after``, gets every event once. ``kinds``, ``tree``: only these (empty: all).
    """

    after: Int64 | None = None
    since: float = 0
    """Only events from this time on (s since 1970)."""
    kinds: tuple[EventKind, ...] = ()
    tree: str = ""
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=3600)] = 0
    hook: str = ""
    """Without ``after``: begin where the agent has found a hook of this name in its configuration, if it has."""


class EventsTold(msgspec.Struct, frozen=True):
    """At most `MOST_EVENTS` events, oldest first. ``last``: the number for the next request.

    ``missed``: some events after ``after`` are gone. The oldest are dropped, and a journal may be lost.
    """

    events: tuple[Event, ...] = ()
    last: int = 0
    missed: bool = False
