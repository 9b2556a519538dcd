"""What the scheduler knows of its tree, and its effects."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple, TypeAlias

from l2sync.modtree import TreePath
from l2sync.node.api import Observed
from l2sync.store.scan.scan_request import ScanRequest

Paths: TypeAlias = Collection[TreePath]
Done: TypeAlias = Callable[[int | Exception], None]
"""Gets the number of differences that a scan has found, or its error."""


class TreeView(NamedTuple):
    """The state of a tree outside of the scheduler. Each member only reads memory."""

    paused: Callable[[], str | None]
    """Why the tree is paused; None if it isn't."""
    blind: Callable[[], bool]
    """Whether the watcher doesn't report all changes."""
    has_local_only: Callable[[], bool]
    """Whether the tree may have local changes that are never sent. Then a scan that finds none is news to the node."""
    has_backlog: Callable[[], bool]
    """Whether results of scans wait for their versions, and so are not in the index yet."""
    sending: Callable[[], tuple[int, int]]
    """The number of changes that wait behind the node's uncommitted batches, and the number of its last batch."""
    index_lags: Callable[[], bool]
    """Whether the disk is behind with making versions durable. Nothing is sent until it has caught up."""


class ReadEvents(NamedTuple):
    """Report all that the kernel has queued up to now, and then pass this to `Scheduler.events_read`."""

    scan: object


class Reply(NamedTuple):
    """Call ``done`` with the result."""

    done: Done
    result: int | Exception


Effect: TypeAlias = ScanRequest | ReadEvents | Observed | Reply
"""A `ScanRequest` is answered by `Scheduler.scanned`. `Observed` goes to the node."""
