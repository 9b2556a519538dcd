"""The messages on the control socket: one line of JSON for each request, and one for its answer.

A connection may carry many requests, one after the other. A lock belongs to the connection that requested it, and ends
with it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Annotated, Literal, TypeAlias

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.base.display_path import display_path

from .browse import BrowseQuery
from .events import SubscribeQuery
from .gate import GateQuery
from .history import HistoryQuery
from .named import Int64
from .named import Named as Named
from .overlay import OverlayQuery
from .queues import QueueQuery
from .quorum import MAX_BACKUP_SIZE, QuorumQuery
from .status import HookInfo
from .trees import TreeQuery

MAX_LINE = 1 << 20
"""The most bytes in a request."""
MAX_GATE_LINE = 24 << 20
"""The same for a request of the gate. It may carry the whole state of a quorum."""
_GATE_LINES = b'{"request":"gate_answer"', b'{"request":"gate_request"', b'{"request":"tunnel_bring"'
"""How those lines begin."""
_RESTORE_LINE = b'{"request":"quorum_restore"'
OVERLOADED = "overloaded"
"""The code of the last reply on a connection that the agent closes for lack of room. Nothing was carried out."""
Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]
MAX_PAUSE_DAYS = 30
PauseSeconds = Annotated[int, msgspec.Meta(ge=0, le=MAX_PAUSE_DAYS * 86400)]
Keep: TypeAlias = Literal["ours", "theirs", "newest", "this", "both"]
"""The version of a file in conflict to keep: one written on this node, on another node, or last; the one at the very
path that is named; or all."""


class StatusQuery(msgspec.Struct, frozen=True, tag="status", tag_field="request"):
    """The answer is a :class:`l2sync.schema.status.Status`."""


class LagQuery(msgspec.Struct, frozen=True, tag="lag", tag_field="request"):
    """The answer is a :class:`LagInfo`. The first request for a tree begins the measurement; repeat it each second."""

    trees: tuple[str, ...] = ()
    histories: dict[str, tuple[str, ...]] = {}
    """By tree: the histories whose positions are wanted. This alone begins no measurement."""


class FlushQuery(msgspec.Struct, frozen=True, tag="flush", tag_field="request"):
    """Answered when all online nodes have everything that is on disk here now.

    ``everybody``: wait until all expected nodes are online and have it. Code ``timeout``: the text says what is missing
    on which node. ``ends_deployment``: later changes on this host belong to another deployment.
    """

    tree: str | None = None
    timeout_s: Seconds | None = None
    everybody: bool = False
    ends_deployment: bool = False


class LockQuery(msgspec.Struct, frozen=True, tag="lock", tag_field="request"):
    """Answered when all other nodes are locked out of these paths. Code ``timeout``: the text names the holders.

    What is changed under the lock is one deployment, with this ``label``.
    """

    paths: tuple[Named, ...]
    wait_s: Seconds | None = None
    label: str = ""


class UnlockQuery(msgspec.Struct, frozen=True, tag="unlock", tag_field="request"):
    """Release all locks of this connection."""


class RescanQuery(msgspec.Struct, frozen=True, tag="rescan", tag_field="request"):
    """Scan a tree (None: all trees). The answer is a :class:`Rescanned`."""

    tree: str | None = None


class ConflictsQuery(msgspec.Struct, frozen=True, tag="conflicts", tag_field="request"):
    """The answer is a list of :class:`ConflictCopy`."""

    tree: str | None = None


class ResolveQuery(msgspec.Struct, frozen=True, tag="resolve", tag_field="request"):
    """Resolve the conflicts at and below a path (None: all).

    The answer is a list of :class:`Resolved`. Code ``failed``: there are none.
    """

    keep: Keep
    where: Named | None = None


class LocalQuery(msgspec.Struct, frozen=True, tag="local", tag_field="request"):
    """The answer is a list of :class:`LocalChange`."""

    tree: str | None = None


class TreeHostsQuery(msgspec.Struct, frozen=True, tag="tree_hosts", tag_field="request"):
    """The answer is a list of the other nodes that have last announced a tree of this name. This one may lack it."""

    tree: str


class DiffQuery(msgspec.Struct, frozen=True, tag="diff", tag_field="request"):
    """Compare a path or a tree (None: all trees) with one host (None: with all). The answer is a `DiffReport`.

    Code ``unknown_host``: no other host has that name. Code ``not_found``: no host knows the path.
    """

    where: Named | None = None
    host: str | None = None
    timeout_s: Annotated[float, msgspec.Meta(ge=0, le=600)] = 30.0


class WhyQuery(msgspec.Struct, frozen=True, tag="why", tag_field="request"):
    """The answer is a :class:`l2sync.schema.path_report.Explanation`. Code ``outside``: the path is in no tree."""

    where: Named
    timeout_s: Seconds = 5.0


class DecideQuery(msgspec.Struct, frozen=True, tag="decide", tag_field="request"):
    """Approve what any node holds of a tree. The answer's text names the nodes.

    ``where``: the tree's name or its root. ``for_s``: seconds for which all further mass deletions are allowed, on all
    online nodes. Code ``not_held``: nothing is held.
    """

    where: Named
    for_s: Int64 = 0


class PauseQuery(msgspec.Struct, frozen=True, tag="pause", tag_field="request"):
    """Pause a tree on this host: for ``for_s`` seconds, or until it is resumed (0)."""

    where: Named
    for_s: PauseSeconds = 0


class ResumeQuery(msgspec.Struct, frozen=True, tag="resume", tag_field="request"):
    """End the pause of a tree on this host. Code ``not_held``: no user has paused it here."""

    where: Named


class BanQuery(msgspec.Struct, frozen=True, tag="ban", tag_field="request"):
    """Ban a node or, unless ``banned``, lift its ban (empty name: all bans).

    Answered when the change is in force here and on its way to all online nodes. Code ``failed``: it isn't possible.
    """

    node: str
    banned: bool = True


class ForgetQuery(msgspec.Struct, frozen=True, tag="forget", tag_field="request"):
    """Remove a node that will not return. Code ``failed``: it is not away, or the configuration expects it."""

    node: str


class ReloadQuery(msgspec.Struct, frozen=True, tag="reload", tag_field="request"):
    """Reload the configuration and the key file. Code ``not_reloaded``: the text names the faults."""


class VersionsQuery(msgspec.Struct, frozen=True, tag="versions", tag_field="request"):
    """The answer is a list of :class:`KeptVersion`, oldest first: of a path, or of all trees.

    ``since``: only versions that were replaced at that time or later (seconds since 1970). ``everywhere``: those of
    all hosts. The reply's text then has a line for each host that could not be asked.
    """

    where: Named | None = None
    since: float = 0
    everywhere: bool = False


class RestoreQuery(msgspec.Struct, frozen=True, tag="restore", tag_field="request"):
    """Restore a version of a file (None: the newest), or all deleted files of a directory.

    The answer is a :class:`Restored`. For a whole tree, it restores a mass deletion, and the answer is a text. Code
    ``failed``: nothing could be restored. ``exclude``: gitignore patterns of paths that stay as they are.
    """

    where: Named
    version: str | None = None
    exclude: tuple[str, ...] = ()


class LogQuery(msgspec.Struct, frozen=True, tag="log", tag_field="request"):
    """The answer is a :class:`ChangesTold`: the changes of a tree (None: of all trees).

    ``since``: the earliest time (seconds since 1970). ``after``: the number of the last change that is known already.
    ``where``: a tree, or a path in one. It replaces ``tree``, which agents of 0.1.1 go by.
    ``fold``: only the latest change of each path. Agents of 0.1.1 ignore it.
    """

    tree: str | None = None
    since: float = 0
    after: Int64 | None = None
    where: Named | None = None
    fold: bool = False


class HooksQuery(msgspec.Struct, frozen=True, tag="hooks", tag_field="request"):
    """What the hooks of this host do, for the status. Only root may tell it.

    It is answered with the revision of the agent's configuration, a text, as soon as that is not ``revision``. Until
    then, the agent knows that somebody runs the hooks. ``fault``: why the hooks in the configuration can't be used, so
    that the former ones go on.
    """

    hooks: tuple[HookInfo, ...]
    fault: str = ""
    revision: str = ""


Query: TypeAlias = (
    StatusQuery
    | LagQuery
    | FlushQuery
    | LockQuery
    | UnlockQuery
    | RescanQuery
    | ConflictsQuery
    | ResolveQuery
    | LocalQuery
    | TreeHostsQuery
    | WhyQuery
    | DiffQuery
    | DecideQuery
    | PauseQuery
    | ResumeQuery
    | BanQuery
    | ForgetQuery
    | ReloadQuery
    | VersionsQuery
    | RestoreQuery
    | LogQuery
    | SubscribeQuery
    | HooksQuery
    | QuorumQuery
    | QueueQuery
    | GateQuery
    | OverlayQuery
    | BrowseQuery
    | HistoryQuery
    | TreeQuery
)


class Reply(msgspec.Struct, frozen=True, omit_defaults=True):
    """The answer: ``ok``, or a stable ``code`` and a text for people. The type of ``data`` depends on the request."""

    ok: bool
    code: str = ""
    text: str = ""
    data: msgspec.Raw = msgspec.Raw(b"null")


class Rescanned(msgspec.Struct, frozen=True):
    """The number of changes that a rescan found, by tree."""

    changes: dict[str, int]


class LocalChange(msgspec.Struct, frozen=True):
    """A path, relative to its tree's root, that was ``added``, ``changed`` or ``deleted`` here, and is not sent."""

    tree: str
    root: str
    path: bytes
    what: str


class ChangeRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """A path, relative to its tree's root, that was ``added``, ``changed``, ``deleted`` or ``moved`` (from ``source``).

    ``at_ms``: when this node learned of it, in ms since 1970. ``author``: the node that made the change. ``here``:
    whether that is this node. Later changes have greater numbers.
    """

    number: int
    at_ms: int
    tree: str
    path: bytes
    what: str
    author: str = ""
    here: bool = False
    source: bytes | None = None


class ChangesTold(msgspec.Struct, frozen=True):
    """Changes, oldest first, and the number of the last one, for the next request.

    ``omitted``: how many earlier changes match, but did not fit into the reply. ``counts``: if the changes are folded,
    how many each stands for.
    """

    changes: tuple[ChangeRecord, ...]
    last: int = 0
    omitted: int = 0
    counts: tuple[int, ...] = ()


class ConflictCopy(msgspec.Struct, frozen=True):
    """The version that lost a conflict. Its path is where it lies on disk, relative to the tree's root.

    ``author``: the node that wrote it. ``of``: the path for which it was written. ``of_author``, ``of_size`` and
    ``of_mtime_ns`` describe the file at that path now; the author is empty if there is none.
    """

    tree: str
    root: str
    path: bytes
    size: int
    mtime_ns: int
    author: str = ""
    of: bytes = b""
    of_author: str = ""
    of_size: int = 0
    of_mtime_ns: int = 0


class Resolved(msgspec.Struct, frozen=True):
    """The result for one conflict. ``author`` and ``mtime_ns`` describe the version that the path has now.

    ``lost``: the number of other versions. ``kept``: how many of them are kept versions now; the others are removed.
    ``paths``: the new names of the copies, if all versions stay. ``failed``: the reason, if nothing has changed.
    """

    tree: str
    root: str
    path: bytes
    author: str = ""
    mtime_ns: int = 0
    lost: int = 0
    kept: int = 0
    paths: tuple[bytes, ...] = ()
    failed: str = ""


class KeptVersion(msgspec.Struct, frozen=True):
    """A version that was replaced or deleted at ``kept_ns`` (since 1970). Its path is relative to the tree's root.

    ``path`` is for people: bytes that aren't UTF-8 are escaped. ``path_base64`` is exact.
    ``hosts``: those that keep it, if all were asked.
    """

    tree: str
    root: str
    path: str
    path_base64: bytes
    id: str
    kind: str
    size: int
    mtime_ns: int
    kept_ns: int
    hosts: tuple[str, ...] = ()


class Restored(msgspec.Struct, frozen=True):
    """The paths that are restored, with directories that had to be made, and the others with the reason."""

    tree: str
    root: str
    paths: tuple[bytes, ...]
    failed: tuple[tuple[bytes, str], ...] = ()
    narrowed: tuple[tuple[bytes, str], ...] = ()
    """Those of ``paths`` that came back for their owner only, with the reason and the remedy."""


_encoder = msgspec.json.Encoder()
_reply = json_decoder(Reply)


@cache
def _query_decoder() -> Callable[[bytes], Query]:
    # Made at its first use: it takes milliseconds, and commands decode no requests.
    return json_decoder(Query)


def encode_line(message: msgspec.Struct) -> bytes:
    """Encode a message as one line, with its newline."""
    return _encoder.encode(message) + b"\n"


def decode_query(line: bytes) -> Query:
    """Decode a request. Raises msgspec.DecodeError."""
    return _query_decoder()(line)


def decode_reply(line: bytes) -> Reply:
    """Decode a reply. Raises msgspec.DecodeError."""
    return _reply(line)


def success(data: object = None, text: str = "") -> Reply:
    return Reply(True, text=_readable(text), data=msgspec.Raw(_encoder.encode(data)))


def failure(code: str, text: str) -> Reply:
    return Reply(False, code, _readable(text))


def size_refusal(line: bytes | bytearray) -> Reply | None:
    """The reply to a request that is too large; None if it isn't. ``line`` has no newline, and may be incomplete."""
    limit = MAX_GATE_LINE if line.startswith(_GATE_LINES) else MAX_LINE
    if line.startswith(_RESTORE_LINE):
        limit += MAX_BACKUP_SIZE * 4 // 3  # in Base64
    if len(line) <= limit:
        return None
    return failure("too_large", f"the request is larger than {limit >> 20} MiB: give fewer or shorter paths or names")


def _readable(text: str) -> str:
    """The same, also if it names a path that isn't UTF-8."""
    return display_path(text.encode(errors="surrogateescape"))
