"""Recognises a write to a file that a later opening of its directory has overtaken (decision 135). Pure."""

from __future__ import annotations

from collections.abc import Sequence

from .entry import Entry
from .generations import writes
from .opened_directory import FILES, NOT_OWNER, admits_owner, widens
from .replicas import lineage


def is_overtaken(mine: Entry | None, theirs: Entry, above: Sequence[tuple[Entry, Entry]], sender: int) -> bool:
    """Whether a write that may share a file with more users arrives after its writer's opening, which its batch lacks.

    That happens because an opening doesn't wait for private files, and a relay may get the write before the opening.

    ``above``: each opened directory above it, as its batch has it and as it is here. ``sender``: the current replica id
    of the batch's origin. If that lacks what it wrote under an earlier id, it was rolled back: no newer batch follows.
    """
    if mine is None or not {mine.kind, theirs.kind} <= FILES or mine.dot == theirs.dot:
        return False
    has_new_owner = theirs.uid != mine.uid and any(admits_owner(closed, opened, theirs) for closed, opened in above)
    if not has_new_owner and not (theirs.mode & NOT_OWNER and widens(mine, theirs)):
        return False
    writer = lineage(theirs.dot[0])
    # A joining host sends its directories without versions. What it relays may be older than any opening.
    is_relayed = lineage(sender) != writer
    later = {
        replica
        for closed, opened in above
        for replica, counter in writes(opened.version)
        if (closed.version.dots or is_relayed) and counter > closed.version.counter(replica)
    }
    return writer in map(lineage, later) if is_relayed else sender in later
