"""How a commit ends for a path that it has not put in place. The store tells the node."""

from __future__ import annotations

from enum import Enum, auto


class Outcome(Enum):
    """Why a target of a commit is not in place."""

    CHANGED = auto()
    """A user has changed the path, or a directory above it, since the last scan."""
    NO_CONTENT = auto()
    """The file's content is neither staged nor in a local file."""
    SKIPPED = auto()
    """It depends on another target of the commit, which is not in place."""
    IN_USE = auto()
    """A file at or below the path is open for writing."""
    FAILED = auto()
    """An error, or a refusal."""
