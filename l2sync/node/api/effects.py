"""The effects of a node: what its driver has to do, in this order: persist, send, disk work, notify."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, TypeAlias

import msgspec

from l2sync.base.wakeups import Urgency
from l2sync.cluster import BanRecord
from l2sync.consensus import Envelope
from l2sync.modtree import Chunk, Entry, Target, TreePath

from .settings import BatchKey, Duty, JoinMark, JoinRecord, KeptBack


@dataclass(frozen=True, slots=True)
class Persist:
    """Write these entries and the replica's counter to the index. They must be durable before any later effect.

    ``silent``: nothing changes on disk now. A first scan has found them, or only versions are new.
    """

    duty: ClassVar = Duty.PERSIST
    tree: str
    entries: Sequence[Entry]
    counter: int
    silent: bool = False


@dataclass(frozen=True, slots=True)
class Hear:
    """Read frames of these sessions from now on, and of all others only the kinds that serve joining.

    This takes effect before anything is sent to these sessions, so that no answer is missed.
    """

    duty: ClassVar = Duty.PERSIST
    sessions: frozenset[int]


@dataclass(frozen=True, slots=True)
class Send:
    """Put a sealed frame on the segment; ``address`` is a MAC address, or None for broadcast."""

    duty: ClassVar = Duty.SEND
    frame: bytes
    address: bytes | None


@dataclass(frozen=True, slots=True)
class SendRun:
    """Send sealed frames of one kind, one after the other; ``address`` as in `Send`."""

    duty: ClassVar = Duty.SEND
    frames: Sequence[bytes]
    address: bytes | None


@dataclass(frozen=True, slots=True)
class Prepare:
    """Stage the content of these entries that this host has, and find the missing chunks. Answer: `Prepared`."""

    duty: ClassVar = Duty.DISK
    tree: str
    key: BatchKey
    entries: Sequence[Entry]
    chunks: tuple[Chunk, ...]
    urgency: Urgency = Urgency.AT_ONCE
    """How soon the node needs the answer. With the next: a Commit follows at once."""


@dataclass(frozen=True, slots=True)
class StageWith:
    """A batch whose `Prepare` follows may use the new directories that ``first`` has staged (decision 168)."""

    duty: ClassVar = Duty.DISK
    tree: str
    key: BatchKey
    first: BatchKey


@dataclass(frozen=True, slots=True)
class MergeStaged:
    """Give a batch what these later ones have staged, and end them. All are complete."""

    duty: ClassVar = Duty.DISK
    tree: str
    key: BatchKey
    later: tuple[BatchKey, ...]


@dataclass(frozen=True, slots=True)
class Store:
    """Write received chunks to the staging area. Answer: `Stored`. A chunk is (index in the batch's table, bytes)."""

    duty: ClassVar = Duty.DISK
    tree: str
    key: BatchKey
    chunks: tuple[tuple[int, bytes | memoryview], ...]
    urgency: Urgency = Urgency.AT_ONCE
    """As in `Prepare`."""


@dataclass(frozen=True, slots=True)
class Commit:
    """Put each target in place on disk and in the index. Answer: `Committed`.

    The batch's staged content is kept until its ``last`` commit.
    """

    duty: ClassVar = Duty.DISK
    tree: str
    key: BatchKey
    targets: Sequence[Target]
    last: bool = True
    urgency: Urgency = Urgency.AT_ONCE
    """How soon the node needs the answer."""
    is_planned: bool = False
    """Whether the targets are pending entries. The disk may then skip those that might depend on a failure."""


@dataclass(frozen=True, slots=True)
class Discard:
    """Delete what was staged for this batch."""

    duty: ClassVar = Duty.DISK
    tree: str
    key: BatchKey


class ChunkRead(msgspec.Struct, frozen=True, gc=False):
    """One chunk to read: its index in the batch's table, and its place in a file. Offset and length are in bytes."""

    index: int
    path: TreePath
    offset: int
    length: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class ReadChunks:
    """Read these chunks of this host's files. Answer: `ChunksRead`."""

    duty: ClassVar = Duty.DISK
    tree: str
    key: BatchKey
    reads: tuple[ChunkRead, ...]


@dataclass(frozen=True, slots=True)
class ContinueScan:
    """Report the next part of the tree's first scan. Answer: `Observed`. All earlier parts are persisted."""

    duty: ClassVar = Duty.DISK
    tree: str


@dataclass(frozen=True, slots=True)
class Rescan:
    """Scan these paths again (None: the whole tree). Answer: `Observed` with this ``number``."""

    duty: ClassVar = Duty.DISK
    tree: str
    paths: tuple[TreePath, ...] | None
    number: int = 0
    unlisted: frozenset[TreePath] = frozenset()
    """Directories among the paths that need no listing."""


@dataclass(frozen=True, slots=True)
class AwaitScans:
    """Answer with `ScansDone` when the node has the scans of all changes made up to now. ``asked_at``: that time (ns).

    Files that are still being written, and paths whose scans fail, are not awaited.
    """

    duty: ClassVar = Duty.DISK
    tree: str
    asked_at: int


@dataclass(frozen=True, slots=True)
class Explain:
    """Look at one path now: what is there, and is it ignored? Answer: `Explained` with this ``token``."""

    duty: ClassVar = Duty.DISK
    tree: str
    token: int
    path: TreePath


@dataclass(frozen=True, slots=True)
class CheckWriters:
    """Test whether these paths still wait for a file that is open for writing. Answer: `WritersChecked`."""

    duty: ClassVar = Duty.DISK
    tree: str
    paths: tuple[TreePath, ...]


@dataclass(frozen=True, slots=True)
class ReloadIndex:
    """Drop all unfinished work of this tree and read its index again. Answer: `TakenUp`; a full scan follows."""

    duty: ClassVar = Duty.DISK
    tree: str


@dataclass(frozen=True, slots=True)
class RecordLastFinal:
    """Record the dot after which the writes of its replica id are provisional; None: no write is (decision 37).

    It must survive the process before any later effect, and be durable soon.
    """

    duty: ClassVar = Duty.PERSIST
    tree: str
    dot: tuple[int, int] | None


@dataclass(frozen=True, slots=True)
class ReplaceReplicaId:
    """Record in the index the replica id under which this node writes now, and the number of its last write.

    This and the last `RecordLastFinal` must be durable before any later effect.
    """

    duty: ClassVar = Duty.PERSIST
    tree: str
    replica: int
    counter: int


@dataclass(frozen=True, slots=True)
class RememberIds:
    """Save this registry (node name to node id) for the next start."""

    duty: ClassVar = Duty.NOTIFY
    registry: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class Notify:
    """An event for the log. ``event`` is a stable snake_case name; ``level`` is info, warning or error."""

    duty: ClassVar = Duty.NOTIFY
    event: str
    level: str = "info"
    fields: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer to a user's request. ``detail`` says what was done, or why not; some requests return ``data``."""

    duty: ClassVar = Duty.NOTIFY
    request: int
    ok: bool
    detail: str = ""
    data: object = None


@dataclass(frozen=True, slots=True)
class RememberBans:
    """Save this list of bans. The next start passes it to the node."""

    duty: ClassVar = Duty.PERSIST
    records: tuple[BanRecord, ...]


@dataclass(frozen=True, slots=True)
class ForgetNode:
    """Forget a node that is offline and will not return. ``by`` names the node on which a user said so."""

    duty: ClassVar = Duty.DISK
    name: str
    by: str


@dataclass(frozen=True, slots=True)
class AcceptRoot:
    """A user has approved the tree's root, although its marker is missing or is another one. Write a new marker."""

    duty: ClassVar = Duty.DISK
    tree: str


@dataclass(frozen=True, slots=True)
class Forget:
    """Remove tombstones from the index. ``digests``: those of the entries, by path.

    If another entry has come to a path meanwhile, it stays. The disk may have committed it before the node hears of it.
    """

    duty: ClassVar = Duty.DISK
    tree: str
    digests: Mapping[TreePath, bytes]


@dataclass(frozen=True, slots=True)
class SetAside:
    """Move paths out of the tree to `.l2sync/aside`, and remove them from the index.

    ``digests``: those of the paths' entries; zeros for a path without one. If another entry has come to a path
    meanwhile, it stays, as in `Forget`.
    """

    duty: ClassVar = Duty.DISK
    tree: str
    digests: Mapping[TreePath, bytes]
    look: bool = True
    """Whether a full scan of the tree follows."""
    buried: tuple[TreePath, ...] = ()
    """Those of the paths that are known to be deleted elsewhere. They stay in the index."""


@dataclass(frozen=True, slots=True)
class GiveBack:
    """Restore the kept versions of these paths, which other nodes have deleted.

    Answer: `GaveBack` with this ``token``, after the restored paths were observed.
    """

    duty: ClassVar = Duty.DISK
    tree: str
    token: int
    paths: tuple[TreePath, ...]
    absent: tuple[tuple[str, int], ...] = ()
    """The nodes whose changes of the tree don't arrive now, each with the time since it was last heard (ns)."""


@dataclass(frozen=True, slots=True)
class KeepDeleted:
    """While ``on``, keep recently deleted files for longer than usual: a user may still restore them."""

    duty: ClassVar = Duty.DISK
    tree: str
    on: bool


@dataclass(frozen=True, slots=True)
class RecordInSync:
    """Record when the tree was last in sync, in seconds since 1970. The tree's state no longer counts as lost."""

    duty: ClassVar = Duty.DISK
    tree: str
    wall: int | None
    suspect: frozenset[TreePath] = frozenset()
    """`TreeSetup.suspect`. It is stored first."""


@dataclass(frozen=True, slots=True)
class RememberKept:
    """Record across restarts which deletions are held; None: none are any more."""

    duty: ClassVar = Duty.DISK
    tree: str
    kept: KeptBack | None


@dataclass(frozen=True, slots=True)
class StorePositions:
    """Replace the positions in the index, durably: sequence numbers by history. Answer: `PositionsStored`."""

    duty: ClassVar = Duty.DISK
    tree: str
    epoch: int
    positions: Mapping[int, int]


@dataclass(frozen=True, slots=True)
class RememberJoin:
    """Record across restarts why a tree is joining; None: it has joined. The other fields are as in `TreeSetup`."""

    duty: ClassVar = Duty.PERSIST
    tree: str
    mark: JoinMark | None
    last_in_sync_s: int | None = None
    record: JoinRecord | None = None


@dataclass(frozen=True, slots=True)
class QuorumMessage:
    """Pass this message of a peer to the quorum's member on this host."""

    duty: ClassVar = Duty.NOTIFY
    envelope: Envelope
    size: int
    """The bytes of the message as it came."""


@dataclass(frozen=True, slots=True)
class QuorumPeerLost:
    """Tell the quorum's member on this host that this peer is offline. If it was the master, an election starts."""

    duty: ClassVar = Duty.NOTIFY
    name: str


@dataclass(frozen=True, slots=True)
class CallReceived:
    """Serve this call of a peer. Exactly one `ReplyRequest` has to follow."""

    duty: ClassVar = Duty.NOTIFY
    session: int
    number: int
    content: bytes


DiskRequest: TypeAlias = (
    AcceptRoot
    | Forget
    | SetAside
    | GiveBack
    | KeepDeleted
    | RememberKept
    | RecordInSync
    | RecordLastFinal
    | StorePositions
    | StageWith
    | MergeStaged
    | Prepare
    | Store
    | Commit
    | Discard
    | ReadChunks
    | Rescan
    | ContinueScan
    | ReloadIndex
    | Explain
    | CheckWriters
    | AwaitScans
)
"""The effects that the executor of a tree carries out, and for which no other effect waits."""
Effect: TypeAlias = (
    DiskRequest
    | Persist
    | RememberJoin
    | Hear
    | Send
    | SendRun
    | ReplaceReplicaId
    | RememberIds
    | RememberBans
    | ForgetNode
    | Notify
    | Answer
    | QuorumMessage
    | QuorumPeerLost
    | CallReceived
)
