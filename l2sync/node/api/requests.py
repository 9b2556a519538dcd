"""The requests that users make of a node. Each has a number, and its `Answer` carries that number."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from l2sync.frames import Verdict
from l2sync.modtree import Entry, TreePath
from l2sync.modtree.packed_entries import PackedEntries

from .settings import BatchKey


@dataclass(frozen=True, slots=True)
class FlushRequest:
    """Answer when every online node has what this node's trees (or the named one) hold now."""

    request: int
    tree: str | None = None


@dataclass(frozen=True, slots=True)
class LockRequest:
    """Answer when this node holds the lock of these paths in one tree."""

    request: int
    tree: str
    paths: tuple[TreePath, ...]


@dataclass(frozen=True, slots=True)
class UnlockRequest:
    """Release the lock that the `LockRequest` numbered ``lock`` asked for, whether it was granted or not."""

    request: int
    lock: int


@dataclass(frozen=True, slots=True)
class CancelRequest:
    """Drop a request whose client is gone. If it asked for a lock, the lock is released."""

    request: int


@dataclass(frozen=True, slots=True)
class WhyRequest:
    """Ask every node what it has at a path. The answer's data is an `Explanation`.

    ``patience``: ns to wait for the nodes. A node that has not answered by then is listed as silent.
    """

    request: int
    tree: str
    path: TreePath
    patience: int


@dataclass(frozen=True, slots=True)
class DecideRequest:
    """Approve or restore what is held of a tree, on all nodes that hold something.

    An approval is answered at once, a restore when everything is back that can be. ``seconds``: also let all mass
    deletions pass for this time.
    """

    request: int
    tree: str
    verdict: Verdict
    seconds: int = 0


@dataclass(frozen=True, slots=True)
class BanRequest:
    """Ban a node by its name, or lift its ban (an empty name: all bans). Answered at once."""

    request: int
    name: str
    banned: bool


@dataclass(frozen=True, slots=True)
class ObeyBansRequest:
    """Have exactly these nodes banned by settings of the quorum. Answered at once."""

    request: int
    names: frozenset[str]


@dataclass(frozen=True, slots=True)
class DismissRequest:
    """Forget a node that is offline and will not return, on all nodes. Answered at once."""

    request: int
    name: str


@dataclass(frozen=True, slots=True)
class UndoRequest:
    """Undo the local changes of a receive-only tree at and below a path. Answered at once."""

    request: int
    tree: str
    path: TreePath


@dataclass(frozen=True, slots=True)
class CallRequest:
    """Call the agent of the peer with this name. The answer's ``data`` is the content of its reply."""

    request: int
    peer: str
    content: bytes


@dataclass(frozen=True, slots=True)
class ReplyRequest:
    """Send the reply to a `CallReceived` or, unless ``ok``, the text of an error. It has no answer."""

    request: int
    session: int
    number: int
    ok: bool
    content: bytes


class RestoreWrite(NamedTuple):
    """A write of a restore: the state of ``wanted`` (None: a deletion) over the entry ``old``."""

    path: TreePath
    wanted: Entry | None
    old: Entry | None
    is_pointer: bool


@dataclass(frozen=True, slots=True)
class IssueRestoreRequest:
    """Make versions of these writes, in their order. The answer's ``data`` has the entries. No tree has them yet."""

    request: int
    tree: str
    writes: Sequence[RestoreWrite]


@dataclass(frozen=True, slots=True)
class CommitRestoreRequest:
    """Commit and send the ``entries`` of these writes, which are staged under ``key``.

    ``directories``: the permissions that they rely on. The answer's ``data`` has the reasons of the paths that failed.
    """

    request: int
    tree: str
    key: BatchKey
    writes: Sequence[RestoreWrite]
    entries: PackedEntries
    directories: Mapping[TreePath, Entry | None]


Request: TypeAlias = (
    FlushRequest
    | LockRequest
    | UnlockRequest
    | CancelRequest
    | WhyRequest
    | BanRequest
    | ObeyBansRequest
    | DismissRequest
    | DecideRequest
    | UndoRequest
    | CallRequest
    | ReplyRequest
    | IssueRestoreRequest
    | CommitRestoreRequest
)
