"""The states of a batch that another node sends: how much of its content is here, and how far its commit is."""

from __future__ import annotations

from enum import Enum, auto

from l2sync.base.transitions import Transitions


class ContentState(Enum):
    """How much of a batch is here, and what the disk knows of it."""

    LISTING = auto()
    """Its entries arrive."""
    COLLECTING = auto()
    """Chunks of a small batch arrive. They are kept in memory, and the disk has not been asked for anything."""
    IN_MEMORY = auto()
    """All that is needed is in memory. The disk gets it together with the commit."""
    PREPARING = auto()
    """The disk stages the content that it has. For a large file that can take minutes."""
    FETCHING = auto()
    """The disk has named the missing chunks, and the origin is asked for them."""
    ARRIVED = auto()
    """All that is needed has come from the origin, while the disk is still staging what it has."""
    STAGED = auto()
    """The disk has, or is being given, all content."""


CONTENT = Transitions(
    "Content of an incoming batch",
    {
        ContentState.LISTING: {ContentState.COLLECTING, ContentState.PREPARING, ContentState.IN_MEMORY},
        ContentState.COLLECTING: {ContentState.IN_MEMORY, ContentState.PREPARING},
        ContentState.IN_MEMORY: {ContentState.ARRIVED},
        ContentState.PREPARING: {ContentState.FETCHING, ContentState.ARRIVED},
        ContentState.FETCHING: {ContentState.STAGED},
        ContentState.ARRIVED: {ContentState.STAGED},
        ContentState.STAGED: set(),
    },
)

ONCE_COMPLETE = {
    ContentState.LISTING: ContentState.IN_MEMORY,
    ContentState.COLLECTING: ContentState.IN_MEMORY,
    ContentState.PREPARING: ContentState.ARRIVED,
    ContentState.FETCHING: ContentState.STAGED,
}
"""The state that follows when nothing is needed from the origin any more."""
COMPLETE = frozenset({ContentState.IN_MEMORY, ContentState.ARRIVED, ContentState.STAGED})
"""Nothing is needed from the origin any more."""
ASKED_DISK = frozenset({ContentState.PREPARING, ContentState.FETCHING, ContentState.ARRIVED, ContentState.STAGED})
"""The disk has been asked to stage the batch."""
NAMED_MISSING = frozenset({ContentState.FETCHING, ContentState.STAGED})
"""The disk has reported which chunks it lacks."""


class CommitState(Enum):
    """How far the commit of an incoming batch is."""

    LOCKED = auto()
    """The origin has the lock: nothing of the batch is put in place."""
    RELEASED = auto()
    """The origin has ended the lock. The batch is committed once its content is complete."""
    QUEUED = auto()
    """The commit waits for earlier ones of the same tree, or for the directories that they bring."""
    COMMITTING = auto()
    """The disk puts the batch in place. Nothing but an error of the tree ends this early."""
    COMMITTED = auto()
    DROPPED = auto()
    """The origin withdrew the batch or is gone, or this node gave it up. The changes come again in another batch."""


COMMIT = Transitions(
    "Commit of an incoming batch",
    {
        CommitState.LOCKED: {CommitState.RELEASED, CommitState.DROPPED},
        CommitState.RELEASED: {CommitState.QUEUED, CommitState.DROPPED},
        CommitState.QUEUED: {CommitState.COMMITTING, CommitState.DROPPED},
        CommitState.COMMITTING: {CommitState.COMMITTED, CommitState.DROPPED},
        CommitState.COMMITTED: set(),
        CommitState.DROPPED: set(),
    },
)
