"""What is held in a tree, in words: for the status, and for the question of `l2sync approve`."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.schema.status import HeldInfo, TreeInfo
from l2sync.schema.wording import moment


def held_text(held: HeldInfo) -> str:
    """One mass deletion or whole tree that is held: where, since when, and why."""
    if held.whole:
        return f"whole tree held by {held.by}: {held.text}"
    since = f" since {moment(held.since)}" if held.since else ""
    state = f"waiting{since} in case the files come back" if held.waiting else f"held{since}"
    return f"mass deletion on {held.by}, {state}: {held.text}"


def choices(tree: TreeInfo) -> Iterable[str]:
    """The two commands that decide what happens to it."""
    holders = ", ".join(dict.fromkeys(one.by for one in tree.held if one.whole))
    if holders:
        yield f"to fetch the other hosts' files: l2sync restore {tree.name}"
        yield f"to make all hosts like {holders}, deletions included: l2sync approve {tree.name}"
    elif tree.held:
        yield f"to restore the files: l2sync restore {tree.name}"
        yield f"to delete them on all hosts: l2sync approve {tree.name}"
