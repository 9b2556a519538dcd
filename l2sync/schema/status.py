"""What a node reports about itself: the structures behind ``l2sync status --json``.

Agent and command both use them, and one may be older than the other. So every field has a default, and a decoder skips
fields that it doesn't know. Times that end in ``since`` are seconds since 1970; 0 means unknown.
"""

# Annotations are not postponed: msgspec would compile each of them at every start of `l2sync status`.
import msgspec

from .events import Event, Incident
from .queues import QueueInfo


class KeyInfo(msgspec.Struct, frozen=True):
    """A cluster key that a node has. The first one of a list is in use: it seals frames."""

    id: int = 0
    check: str = ""


class BanInfo(msgspec.Struct, frozen=True):
    """A banned node, and the node on which the ban was ordered; l2sync/ban: a setting has ordered it."""

    name: str = ""
    by: str = ""


class NodeInfo(msgspec.Struct, frozen=True):
    """This node. ``session`` has 16 hexadecimal digits."""

    id: int | None = None
    name: str = ""
    session: str = ""
    version: str = ""
    keys: tuple[KeyInfo, ...] = ()
    since: int = 0
    """When the agent was started."""
    data_path: str = ""
    """Whether the agent's inner loops are "compiled" or "python". Empty: an older agent, which does not report it."""


class PeerInfo(msgspec.Struct, frozen=True):
    """Another node.

    ``misbehaving``: the number of its protocol violations, by reason. ``keys``: the keys that it reported last.
    """

    id: int = 0
    name: str = ""
    state: str = ""
    rtt_ms: float | None = None
    last_seen_s: float | None = None
    """Seconds since its last frame."""
    mtu: int | None = None
    in_sync: bool | None = None
    """Whether its trees equal this node's, and it is not known to lack changes of a third one."""
    misbehaving: dict[str, int] = {}
    keys: tuple[KeyInfo, ...] = ()
    owed_bytes: int = 0
    """Bytes of content that this node still has to send to it."""
    since: int = 0
    """Since when it has been online or offline."""
    version: str = ""
    """The version of its agent."""
    trees_in_sync: tuple[str, ...] = ()
    """The trees that are equal on both nodes now. Empty if it is not online."""
    segment: str = ""
    """The segment that it is on, if that is another one, and the gate knows it."""
    trees: tuple[str, ...] = ()
    """The trees of this node that it has, too. Empty if it is not online."""
    address: str = ""
    """Its IP address and port, if it is online and reached over UDP."""


class FailureInfo(msgspec.Struct, frozen=True):
    """A path that fails, with the reason.

    ``doing``: "apply" (another node's version can't be put in place here) or "read" (the path can't be read here).
    ``retry_s``: seconds until the next attempt, at the earliest.
    """

    path: str = ""
    reason: str = ""
    doing: str = ""
    retry_s: int | None = None


class HeldInfo(msgspec.Struct, frozen=True):
    """A mass deletion, or a whole tree, that the node ``by`` holds.

    ``gone`` of ``of`` entries are missing there. ``told`` of these deletions were sent to the other nodes before.
    """

    by: str = ""
    text: str = ""
    gone: int = 0
    of: int = 0
    told: int = 0
    since: int = 0
    """When the first of the entries was deleted."""
    waiting: bool = False
    """Whether the grace period still runs. Nobody has to decide yet."""
    whole: bool = False
    """Whether the whole tree is held, and nothing in it is synced."""


class ProgressInfo(msgspec.Struct, frozen=True):
    """The progress of all transfers of a tree: ``done`` of ``total`` bytes, bytes per second, and seconds left.

    ``total`` includes what is queued, and what a scan has yet to hash, here or on the senders.
    """

    done: int = 0
    total: int = 0
    rate: int = 0
    left_s: int | None = None
    lower_bound: bool = False
    """Whether more than ``total`` may come, as from an agent of 0.2.0. Then ``left_s`` is None."""


class LackInfo(msgspec.Struct, frozen=True):
    """Changes of a tree that ``source`` has and ``node`` lacks. Either may be this node."""

    node: str = ""
    source: str = ""
    entries: int = 0
    bytes: int = 0
    """The content that is still to be transferred."""
    lower_bound: bool = False
    """Whether it may lack more."""


class PendingFileInfo(msgspec.Struct, frozen=True):
    """A file that has yet to get from ``source`` to all other nodes.

    ``state``: "sending" or "receiving" (it is in a batch that is under way), "queued", or "scanning".
    """

    path: str = ""
    size: int = 0
    source: str = ""
    state: str = ""


class OtherTreeInfo(msgspec.Struct, frozen=True):
    """A tree that the online ``nodes`` have, and this node has not. ``path``: its root on the first of them."""

    name: str = ""
    path: str = ""
    nodes: tuple[str, ...] = ()


class SettingDifference(msgspec.Struct, frozen=True):
    """A tree's setting that is meant to be equal, and is ``here`` on this node, but ``there`` on the ``nodes``.

    Either shell command aligns them: ``run_there`` on each of the nodes, or ``run_here`` on this one.
    """

    tree: str = ""
    key: str = ""
    here: str | int | bool | tuple[str, ...] | None = None
    there: str | int | bool | tuple[str, ...] | None = None
    nodes: tuple[str, ...] = ()
    run_there: str = ""
    run_here: str = ""


class Cause(msgspec.Struct, frozen=True):
    """Why a difference stays, as the host ``node`` says. ``node`` is empty if it concerns no single host.

    ``code``: paused, held, joining, scanning, failing, in_use, unreadable, receive_only, send_only, locked, transfer,
    or pending (no host reports an obstacle).
    """

    code: str = ""
    text: str = ""
    node: str = ""


class Difference(msgspec.Struct, frozen=True):
    """A path at which ``hosts`` differ from this host. ``path`` is for people, ``path_base64`` is exact.

    ``how`` has any of content, rights and attributes, or else one of: missing (on the hosts ``missing_on``, with all
    below it), type, time, changed (in a receive-only tree), unknown (a host has not read it), version (nothing that
    can be seen on disk).
    """

    tree: str = ""
    path: str = ""
    path_base64: bytes = b""
    hosts: tuple[str, ...] = ()
    how: tuple[str, ...] = ()
    missing_on: tuple[str, ...] = ()
    causes: tuple[Cause, ...] = ()


class RefusalInfo(msgspec.Struct, frozen=True):
    """Another node has reported that it could not update at least ``count`` paths. ``path`` is one, with its reason."""

    node: str = ""
    path: str = ""
    reason: str = ""
    count: int = 0


class ExcludedInfo(msgspec.Struct, frozen=True):
    """An online node with which a tree is not synced. ``text`` says why, and what to do."""

    node: str = ""
    text: str = ""
    paused: bool = False
    """Whether a user has paused the tree there. If not, the tree has other options there."""
    until: int = 0
    """When that pause ends, in seconds since 1970; 0: when a user resumes the tree."""


class SimilarTreeInfo(msgspec.Struct, frozen=True):
    """A tree that ``node`` has, and this node has not."""

    name: str = ""
    node: str = ""


class CrowdedInfo(msgspec.Struct, frozen=True):
    """A path that has reached `max_conflicts`, or has ten conflict copies or more."""

    path: str = ""
    copies: int = 0


class TreeInfo(msgspec.Struct, frozen=True):
    """A tree. ``pending``: the number of entries still to be sent to other nodes, or to be put in place here.

    ``failing``: the first hundred of ``failing_count`` paths that fail here.
    """

    name: str = ""
    path: str = ""
    state: str = ""
    entries: int = 0
    bytes: int = 0
    root_digest: str = ""
    pending: int = 0
    paused_reason: str | None = None
    conflicts: int = 0
    failing: tuple[FailureInfo, ...] = ()
    failing_count: int = 0
    watch: str = ""
    """How the agent notices changes: "fanotify", "inotify", "inotify and scans" or "scans"."""
    privileged: bool | None = None
    """Whether other hosts may bring set-id bits, devices, capabilities and files of root; None: unknown yet."""
    direction: str = "both"
    """"both", "receive" or "send"."""
    local_changes: int = 0
    """The number of paths of a receive-only tree that were changed here. These changes are not sent."""
    held: tuple[HeldInfo, ...] = ()
    """The mass deletions that are held."""
    open_s: int = 0
    """Seconds for which mass deletions made here are still approved in advance."""
    progress: ProgressInfo | None = None
    warnings: tuple[str, ...] = ()
    """Problems that stop nothing, such as ignore patterns that have no effect."""
    disk_free: int = 0
    """Free bytes of the file system that holds the tree's root."""
    disk_size: int = 0
    """The size of that file system in bytes."""
    refused: tuple[RefusalInfo, ...] = ()
    """What other nodes don't take."""
    paused_until: int | None = None
    """Set if a user has paused the tree here: when the pause ends, in seconds since 1970; 0: when he resumes it."""
    excluded: tuple[ExcludedInfo, ...] = ()
    """The online nodes with which the tree is not synced. If it is in sync with all others, its state is "partial"."""
    hosts: int = 0
    """The number of online nodes that have the tree, with this one. 0: an older agent, which does not report it."""
    missing_on: tuple[str, ...] = ()
    """The online nodes that don't have the tree."""
    unshared: bool = False
    """Whether other nodes are online, but none has the tree, and no node that is away is known to have it."""
    similar: SimilarTreeInfo | None = None
    """If no other online node has the tree: a tree of one of them whose name is a typo away."""
    crowded: tuple[CrowdedInfo, ...] = ()
    """The paths with the most conflict copies, if these are many; five at the most."""
    lacks: tuple[LackInfo, ...] = ()
    """Which online nodes lack changes, how much, and from whom."""
    up_to_date: tuple[str, ...] | None = None
    """The online nodes, with this one, that are known to lack nothing. None: an older agent."""
    pending_files: tuple[PendingFileInfo, ...] = ()
    """The files under way, then the next ones; 50 at the most."""
    partial_hosts: dict[str, tuple[str, ...]] = {}
    """By online host, also this one: the patterns of the paths that it excludes."""
    differences: tuple[Difference, ...] = ()
    """Five paths of a difference that has lasted for 10 s and is not in transfer, as in `l2sync diff --json`."""
    more_differences: bool = False
    """Whether more paths differ than these."""


class LockInfo(msgspec.Struct, frozen=True):
    """A lock request for some paths. If it is not ``granted``, it waits for earlier requests."""

    holder: str = ""
    number: int = 0
    tree: str = ""
    paths: tuple[str, ...] = ()
    purpose: str = ""
    granted: bool = False


class SegmentInfo(msgspec.Struct, frozen=True):
    """How frames for all nodes travel, and what is wrong with the segment.

    ``way``: the route mode. ``frame``: the largest frame in use, in bytes without the Ethernet header. ``suspects``:
    suspected faults of the segment, in words.
    """

    way: str = "broadcast"
    frame: int = 0
    suspects: tuple[str, ...] = ()
    other_key: bool = False
    """Whether no other node is online, and frames have arrived since that this node's key cannot open."""
    other_version: bool = False
    """Whether frames of another protocol version have arrived lately."""


class AwayInfo(msgspec.Struct, frozen=True):
    """An expected node that is not online. ``since``: when it was last heard; 0: never."""

    name: str = ""
    since: int = 0
    trees: tuple[str, ...] = ()
    """The trees of this node that it had then. Empty if this agent has not seen it since it was started."""


class AttendanceInfo(msgspec.Struct, frozen=True):
    """How many ``others`` are expected, and how many of them are online (``here``).

    Expected are the nodes that the setting ``expect`` names. Without it, these are all nodes that this node has met
    within 30 days, without banned ones.
    """

    others: int = 0
    here: int = 0
    away: tuple[AwayInfo, ...] = ()
    alone_since: int = 0
    """If no other node is online: when one was last heard; 0: never."""
    min_nodes: int = 0
    """The setting ``min_nodes``: the number of nodes that should be online, with this one; 0: not set."""
    alone_cause: str = ""
    """If no other node is online: the likely cause, in words. Empty if none is known."""


class ProblemInfo(msgspec.Struct, frozen=True):
    """A problem: a stable ``code``, a sentence, and the tree and the node concerned, if any."""

    code: str = ""
    text: str = ""
    tree: str = ""
    node: str = ""


NO_MAJORITY, UNKNOWN = "stopped: no majority", "unknown"
"""States of a workload that should run, while this host's copy of the quorum's state is out of date."""


class WorkloadState(msgspec.Struct, frozen=True):
    """A workload: ``running`` on this host, ``stopped``, or ``waiting``: it should run, and doesn't.

    It is ``stopped: no majority`` if this host reaches none, and ``unknown`` if this host can't tell.
    ``host``: the one that runs it, or has run it last.
    """

    name: str = ""
    state: str = ""
    host: str = ""
    incident: Incident | None = None
    """Its last forced end, unless it has stopped in order since."""


class HookInfo(msgspec.Struct, frozen=True):
    """A hook of this host: ``ready``, ``running``, ``failing`` (it is tried again), or ``waiting`` for the agent.

    ``not running``: nobody runs the hooks.

    Times are seconds since 1970. ``failures``: how often it has failed since it has last succeeded.
    """

    name: str = ""
    state: str = ""
    last_run: int = 0
    """When it has last succeeded; 0: never."""
    failures: int = 0
    reason: str = ""
    """Why it has failed, with the last line that it wrote."""
    retry_at: int = 0


SCHEMA = 1
"""The version of :class:`Status`. It changes if a field is removed or gets another meaning, not if one is added."""


class Status(msgspec.Struct, frozen=True):
    """The whole status. ``reasons`` says in words why the node is not in sync.

    ``in_sync``: each tree is equal on all online nodes that have it. ``attendance`` tells which nodes are online.
    """

    node: NodeInfo = NodeInfo()
    peers: tuple[PeerInfo, ...] = ()
    trees: tuple[TreeInfo, ...] = ()
    in_sync: bool = False
    reasons: tuple[str, ...] = ()
    locks: tuple[LockInfo, ...] = ()
    counters: dict[str, int] = {}
    bans: tuple[BanInfo, ...] = ()
    segment: SegmentInfo = SegmentInfo()
    schema: int = SCHEMA
    verdict: str = ""
    """One line for people: whether the node is in sync, and with which nodes."""
    attendance: AttendanceInfo = AttendanceInfo()
    problems: tuple[ProblemInfo, ...] = ()
    workloads: tuple[WorkloadState, ...] = ()
    """The workloads of the cluster. Empty if this host is no member of the quorum."""
    queues: tuple[QueueInfo, ...] = ()
    """Its message queues, by number; 1024 at the most. Empty if this host is no member of the quorum."""
    hooks: tuple[HookInfo, ...] = ()
    """The hooks of this host, as `l2sync hooks` has last told."""
    latest: tuple[Event, ...] = ()
    """What has happened last on this host, but for changes of trees and checks: a few events, oldest first."""
    happened: dict[str, int] = {}
    """How many events there were since the agent was started, by kind."""
    drained: tuple[str, ...] = ()
    """The hosts that are drained of workloads. Empty if this host is no member of the quorum."""
    cluster: str = ""
    """The cluster's name. Empty: an older agent, which does not report it."""
    other_trees: tuple[OtherTreeInfo, ...] = ()
    """The trees that other nodes have, and this one has not."""
    setting_differences: tuple[SettingDifference, ...] = ()
    """Settings of trees that are meant to be equal, and differ on online nodes later than 0.3.0; 16 at the most."""
