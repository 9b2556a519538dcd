"""The configuration file: reads TOML, and returns a checked `Config`, or reports all faults at once.

Only the file itself is checked here. `l2sync.cli.setup.host_checks` checks whether the host fits it.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any, Literal, get_args

import msgspec

from l2sync.base.peer_address import DEFAULT_UDP_PORT, parse_peer
from l2sync.base.values import parse_rate_limit, parse_size, value_faults
from l2sync.schema.events import EventKind
from l2sync.schema.queues import QueueId

from .default_paths import DEFAULT_KEY_FILE, DEFAULT_SOCKET, DEFAULT_STATE_DIR
from .errors import ConfigError
from .table_reader import TableReader, read_text
from .toml_text import parse_toml

DEFAULT_ETHERTYPE = 0x88B5

MAX_NAME = 255
"""The most bytes in the name of a cluster or a node, because of its field in frames."""
MAX_TREES = 1000
"""Each ping has the states of all trees, and has at most 64 KiB."""
MAX_PARTIAL_TREES = 100
MAX_TREE_NAME = 64
"""The most bytes in a tree's name, because it is part of a file name."""
MAX_INTERFACE = 15
MOST_INTERFACES = 8
MAX_PEERS = 256
MAX_SOCKET = 107
_TREE_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]*")


class ClusterSection(msgspec.Struct, frozen=True):
    """[cluster]: the cluster, and how this node reaches it."""

    name: str
    """The cluster's name, the same on all nodes, up to 255 bytes. Other clusters on the segment are ignored."""
    key_file: str
    """The absolute path of the cluster key, which is the same on all nodes. The file must belong to root and have mode
    0600. `l2sync keygen` creates one.
    """
    interface: str | tuple[str, ...]
    """The Ethernet interface to the other nodes, or up to 8, such as `["eth0", "eth1"]`. It needs no IP address.

    Several interfaces may lead to one segment or to different ones. If one fails, the others take over. The agent
    chooses the interfaces for each frame, and prefers the first. The list may be empty if `segment` is set.

    Over UDP, the first interface is used for multicast, and sets the MTU. With `transport = "udp"` the key may be left
    out; then only unicast is used.
    """
    ethertype: Annotated[int, msgspec.Meta(ge=0x0600, le=0xFFFF)] = DEFAULT_ETHERTYPE
    """The EtherType of all frames, the same on all nodes. IEEE 802 reserves the default, 0x88B5, for experiments."""
    destination: Literal["broadcast", "multicast"] = "broadcast"
    """How frames to all nodes are sent first: by broadcast, or to the cluster's multicast address (03:4c and four more
    bytes). All nodes listen to both.

    Many switches limit broadcast, and some switches and network cards drop multicast. The agent measures what arrives,
    and changes the route mode if necessary.
    """
    max_rate: str = ""
    """The highest rate at which this node sends data, such as `"200Mbit"` or `"25MB/s"`; at least 1Mbit.

    Without a limit, the agent sends as fast as the receivers can take, and yields to other traffic. With a quorum, the
    setting `l2sync/max_rate` limits all nodes at once; the lower limit applies.
    """
    expect: tuple[str, ...] = ()
    """The names of all nodes. The list may contain this node, so it can be the same on all hosts.

    `l2sync status` reports those that are away, even if they were never online. If the list is empty, all nodes are
    expected that were online within 30 days and are not banned; `l2sync forget` removes one.
    """
    min_nodes: Annotated[int, msgspec.Meta(ge=0, le=1000)] = 0
    """`l2sync status --check` warns if fewer nodes are online, this one included."""
    segment: str = ""
    """The name of this node's Ethernet segment, up to 255 bytes, if the cluster spans several. Nodes that share a
    segment use the same name. `l2sync gate` joins the segments.
    """
    remote_wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 1
    """How many seconds longer a change waits for nodes on other segments than for those on this one. After that they
    are left behind, and catch up.
    """
    transport: Literal["ethernet", "udp"] | tuple[Literal["ethernet", "udp"], ...] = "ethernet"
    """What carries the frames: raw Ethernet, or UDP over IPv4 or IPv6, which also crosses routers (docs/udp.md). With
    `["ethernet", "udp"]` a host uses both, so that a running cluster can move host by host.
    """
    peers: tuple[str, ...] = ()
    """Addresses or names of other hosts, for UDP without multicast, such as `["10.0.1.5", "web2.example.org:5561"]`.

    One live host is enough: members tell each other their addresses, and remember them. The list may contain this
    host, so it can be the same on all.
    """
    port: Annotated[int, msgspec.Meta(ge=1, le=0xFFFF)] = DEFAULT_UDP_PORT
    """This host's UDP port, and that of each of the `peers` that names none. Multicast needs the same on all hosts."""

    @property
    def transports(self) -> tuple[str, ...]:
        """All transports, the preferred one first."""
        return (self.transport,) if isinstance(self.transport, str) else self.transport

    @property
    def uses_udp(self) -> bool:
        """Whether UDP is among the transports."""
        return "udp" in self.transports

    @property
    def ethernet_interfaces(self) -> tuple[str, ...]:
        """The interfaces that carry raw frames."""
        return self.interfaces if "ethernet" in self.transports else ()

    @property
    def interfaces(self) -> tuple[str, ...]:
        """The names of all interfaces to the other hosts, the preferred one first."""
        return (self.interface,) if isinstance(self.interface, str) else self.interface


class NodeSection(msgspec.Struct, frozen=True):
    """[node]: this host. ``name`` is the host's name by default."""

    name: str = ""
    """The node's name, unique in the cluster, up to 255 bytes. Empty: the host name."""
    state_dir: str = DEFAULT_STATE_DIR
    """The absolute path for persistent state. It holds the node's identity: never copy it to another host."""
    control_socket: str = DEFAULT_SOCKET
    """The absolute path of the Unix socket over which commands reach the agent, up to 107 bytes."""
    control_group: str = ""
    """A group that may use the control socket besides root. Its members can do all that root can do with it, such as
    lock, ban, approve and restore. The gate's service needs `"l2sync"`, which `l2sync init` writes if that group
    exists.
    """


class LogSection(msgspec.Struct, frozen=True):
    """[log]: the level and the format of the log."""

    level: Literal["debug", "info", "warning", "error"] = "info"
    """The lowest level that is logged."""
    format: Literal["auto", "text", "console", "json"] = "auto"
    """`text` is for the systemd journal: one sentence a line, with a priority. `console` has colours, and `json` is for
    programs. `auto` chooses `text` for the journal, `console` for a terminal, and `json` otherwise.

    Of a burst of similar events, only the first are logged, and then the number of the others.
    """


class TreeSection(msgspec.Struct, frozen=True):
    """[[tree]]: one directory tree. Nodes keep trees with the same name identical."""

    name: str
    """The tree's name: up to 64 letters, digits, `_`, `-` and `.`. Nodes keep trees with the same name identical."""
    path: str
    """The absolute path of the tree's root on this node. It must exist. Trees must not contain each other, or the state
    directory.
    """
    ignore: tuple[str, ...] = ()
    """gitignore(5) patterns for files that are not synced (docs/ignoring.md). `.l2syncignore` files in the tree can add
    patterns for their directory, but cannot cancel these.

    Patterns after the line `# l2sync: expendable` name ignored files that are deleted with their directory when another
    node deletes it. `# l2sync: precious` ends that list.

    `l2sync init` and `l2sync tree add` write patterns for the work files of package managers and editors. To keep them,
    add yours with `l2sync config set --add`.
    """
    ignore_file: Literal["root", "any", "none"] = "root"
    """Which `.l2syncignore` files count. `root` means those that belong to root (or the agent's user) and that nobody
    else can write to.

    `l2sync status` names files that do not count; the last valid patterns stay in force. A line is skipped and reported
    if it is no pattern, has more than 256 bytes, or follows 1,000 others.
    """
    exclude: tuple[str, ...] = ()
    """Patterns, as in `ignore`, for paths that this host neither fetches nor sends, such as `["/media/"]`. Their
    absence here deletes nothing on other hosts (docs/partial-hosts.md). Files that are here already stay, and can be
    removed. A pattern that ends with `/` also matches a file or link of that name.

    The tree is then not synced directly with agents of 0.2.0 or older, and no workload that needs it runs here.
    """
    devices: bool = False
    """Whether FIFOs and device nodes are synced. Sockets never are."""
    direction: Literal["both", "receive", "send"] = "both"
    """The direction in which changes travel between this node and the others.

    `receive`: local changes are not sent. `l2sync local` lists them, and `l2sync restore` undoes them. While there are
    any, this node is not in sync, and `l2sync flush` fails. If another node changes the same path, its version wins,
    and the local one moves to `.l2sync/aside/`. Local mass deletions are not held, since they are not sent. The node
    still passes on the content of other nodes.

    `send`: changes of other nodes are not applied, except times of directories. `l2sync status` lists them on all
    nodes, and no node is in sync until they are undone there. To accept such a change, set another direction. To
    override it everywhere, change the file here.

    Changes that were sent before the setting changed stay. After a change from `receive` to `both`, the node sends all
    local changes at its next start.
    """
    owners: Literal["number", "name"] = "number"
    """Whether users and groups are matched between hosts by `"number"` or by `"name"`, also in POSIX ACLs. Id 0 is
    always id 0. All hosts must have the same value.

    With `"name"`, a path fails if its owner has no name on the host that wrote it, or no account on one that receives
    it. So does all below such a directory. It is synced within seconds after the account is made. The service opens no
    IP sockets, so the accounts of a directory server must come through a local daemon such as sssd, nslcd or nscd.

    After a change to `"name"`, each host reads the paths again that it wrote last, and sends them with its names. Other
    paths keep their numbers until they are touched. After a change back, the tree's state counts as lost, and the
    numbers of the first host win. Pause the tree while you give an account another id.
    """
    privileged: bool | None = None
    """Whether other nodes may bring files that can give root's rights: setuid and setgid files, device nodes,
    `security.*` and `trusted.*` attributes (such as file capabilities), and anything that root owns. By default they
    may if the tree's root belongs to root and nobody else can write to it. `l2sync check` shows what applies.

    If they may not, such a path keeps its local version, `l2sync status` names it on both nodes, and neither is in
    sync. All other paths are synced. Always accepted are changes that only remove rights, times of root's directories,
    setgid directories, and files of group 0. The setting concerns incoming changes only, so it may differ between
    nodes.

    Where the default allows such files, two changes still need an explicit `true`: the setgid bit on a file that does
    not belong to root, whose owner may be in that group only on the other host; and an owner or mode of the tree's root
    that lets other users write there. If other users could ever write to the root, the tree stays unprivileged until
    the setting is `true`.
    """
    allow_identity: bool = False
    """Whether the tree may contain this host's identity, which would then be the same on all hosts: `/etc/machine-id`,
    `/etc/hostname`, `/etc/fstab`, the user and group databases, SSH host keys, and the agent's own configuration, key
    and state. Otherwise the agent refuses such a tree, unless these files are ignored.
    """
    conflicts: Literal["beside", "aside"] = "beside"
    """Where conflict copies are stored: `"beside"` their files, or `"aside"` in `.l2sync/conflicts`, where no service
    loads them and only root can read them. `l2sync init` writes `"aside"`. All hosts must have the same value, so
    remove the line while one runs a release that lacks this setting.

    When the value is changed, the existing copies are moved. With `"aside"`, any file that is named like a conflict
    copy counts as one, even if it was edited.
    """
    max_conflicts: Annotated[int, msgspec.Meta(ge=1, le=1000)] | None = None
    """The number of conflict copies that one path may have. Its older copies are removed on all hosts, where they
    become kept versions (see `keep_versions_days`). Without this key there is no limit; `l2sync init` writes 10.

    Each owner's copies count separately. If hosts have different values, the lowest applies.
    """
    cross_mounts: bool = False
    """Whether file systems that are mounted inside the tree belong to it. If so, each gets its own `.l2sync`, and the
    tree is watched with inotify. If not, they are ignored.

    If such a file system is unmounted, or one is mounted over synced files, the files do not count as deleted. The path
    is not synced, and `l2sync status` shows it, until the mount is as before or `l2sync approve TREE:PATH` confirms the
    change.

    A FUSE mount of another user than root never belongs to a tree. The agent trusts the content of all others, so do
    not mount users' media inside a tree. Hard links do not cross file systems.
    """
    settle_ms: Annotated[int, msgspec.Meta(ge=0, le=2000)] = 50
    """Milliseconds for which a file must be unchanged before it is sent.

    A file that changes continuously is sent every two seconds; less often above 1 GiB, or while a peer is still
    taking a large one. It is sent at once after a second without a change, and for `l2sync flush`.
    """
    close_wait_s: Annotated[int, msgspec.Meta(ge=0, le=86400)] = 30
    """Seconds for which a new file waits at most until its writer closes it, so that no other host sees a half-written
    upload; 0 turns this off. It applies also to a file that replaces another, or was truncated. Meanwhile `l2sync
    status` names the file, and `l2sync flush` waits for it.

    After this time the file is sent as it grows. So set it above your slowest upload. A new log that stays open appears
    on other hosts only then; appends to a known file, and the next file of a rotated log, never wait.
    """
    max_delete_percent: Annotated[int, msgspec.Meta(ge=0, le=100)] = 50
    """The percentage of the tree that may be deleted within a minute; 100 turns the guard off.

    If more is deleted, and at least 20 entries, the deletion is held: the other nodes keep the files until `l2sync
    approve` or `l2sync restore` decides, on any node. All other changes are synced meanwhile. Moved and changed files
    do not count. Files that `git checkout` removes do, so run `l2sync approve --for` before a switch to a very
    different branch.

    Other nodes keep deleted files for at least ten minutes, within `keep_versions_size`, for `l2sync restore TREE`.
    """
    brake_grace_s: Annotated[int, msgspec.Meta(ge=0, le=86400)] = 60
    """Seconds in which the files of a mass deletion may come back without a decision, as when `npm ci` removes and
    recreates a directory. After that the tree's state is `held`, and the log has an error.
    """
    brake_ignore: tuple[str, ...] = ()
    """Patterns, as in `ignore`, for files whose deletion is never held, such as `["node_modules/", "build/"]`."""
    tombstone_days: Annotated[int, msgspec.Meta(ge=1, le=36500)] = 90
    """Days for which deletions are remembered, the same on all nodes. If a node is away for longer, files that only it
    has are held until a user decides.
    """
    rescan_s: Annotated[int, msgspec.Meta(ge=10)] = 3600
    """Seconds between two full scans of the tree, which find changes that the kernel did not report."""
    watch: Literal["auto", "fanotify", "inotify"] = "auto"
    """How the kernel reports changes. inotify(7) watches each directory, which costs kernel memory and start-up time
    for each. fanotify(7) watches the whole file system, which costs a little for changes outside the tree. It needs
    CAP_SYS_ADMIN on the host, and Linux 5.9 or later, better 6.0.

    `auto` uses inotify for up to 10,000 directories, and fanotify for more. Where fanotify is not allowed, as in many
    containers and on Btrfs subvolumes, inotify is used, and the log says why. `l2sync status --verbose` shows which.
    """
    keep_versions_days: Annotated[int, msgspec.Meta(ge=0, le=36500)] = 0
    """Days for which files and symbolic links that other nodes replace or delete are kept in `.l2sync/versions/`. With
    0, only deleted files are kept, for some minutes (see `max_delete_percent`).

    `l2sync versions` lists them, and `l2sync restore PATH` restores one. A deleted name of a file that has other hard
    links is not kept.
    """
    keep_versions_size: str = "1G"
    """The space for all kept versions of the tree, such as `"10G"`. A larger file is not kept.

    When it is used up, the path whose earlier versions take the most space loses some of them. The last version of a
    path goes last. If versions go before `keep_versions_days` are over, `l2sync status` says how far back they reach.
    """


class FeedSection(msgspec.Struct, frozen=True):
    """[[queue.feed]]: events of this host that are put into a message queue."""

    queue: int | str
    """The queue's number or name."""
    on: tuple[EventKind, ...] = ("in_sync",)
    """The events to send, as for `[[hook]]`."""
    tree: str = ""
    """Only events of this tree. Empty: of all."""


class Config(msgspec.Struct, frozen=True):
    """A checked configuration without faults."""

    file: str
    cluster: ClusterSection
    node: NodeSection
    log: LogSection
    trees: tuple[TreeSection, ...]
    hooks: tuple[str, ...] = ()
    """The names of the hooks, also of those with faults. `l2sync.agent.config.hooks` reads and checks them."""
    feeds: tuple[FeedSection, ...] = ()
    gate_needs: tuple[str, ...] = ()
    """The keys of [gate] that are set, and work only while a gate runs. The gate checks their values."""


_REMEDIES = {
    "cluster": "add a [cluster] table with name, key_file and interface",
    "cluster.name": 'give the cluster a name, such as name = "web"',
    "cluster.key_file": f'set its path, such as key_file = "{DEFAULT_KEY_FILE}"; create the file with l2sync keygen',
    "cluster.interface": 'name an Ethernet interface, such as interface = "eth0", or several: ["eth0", "eth1"]',
    "cluster.ethertype": "remove it, or set a number from 0x0600 to 0xFFFF",
    "cluster.destination": "choose broadcast or multicast",
    "cluster.max_rate": 'give bits per second, 1Mbit at least, such as max_rate = "200Mbit" (kbit, Mbit or Gbit)',
    "cluster.expect": 'give a list of host names, such as expect = ["web1", "web2"]',
    "cluster.min_nodes": "give a number of hosts, this one included, such as min_nodes = 3",
    "cluster.segment": 'remove it if the cluster has one segment, or name the host\'s own, such as segment = "rack1"',
    "cluster.remote_wait_s": "give a number of seconds from 0 to 60, such as remote_wait_s = 1",
    "cluster.transport": 'write transport = "ethernet", "udp" or ["ethernet", "udp"]',
    "cluster.peers": 'give a list, such as peers = ["10.0.1.5", "web2.example.org"], and set transport = "udp"',
    "cluster.port": f"give a UDP port from 1 to 65535, such as port = {DEFAULT_UDP_PORT}",
    "node": "write it as a table, beginning with [node]",
    "log": "write it as a table, beginning with [log]",
    "node.name": "remove it to use the host name, or set a unique name",
    "node.state_dir": f'give an absolute path, such as state_dir = "{DEFAULT_STATE_DIR}"',
    "node.control_socket": f'give an absolute path, such as control_socket = "{DEFAULT_SOCKET}"',
    "node.control_group": 'name a group of this host, such as control_group = "adm"',
    "log.level": "choose debug, info, warning or error",
    "log.format": "choose auto, text, console or json",
    "tree": 'add a [[tree]] table with name and path, such as name = "www" and path = "/srv/www"',
    "queue.feed": 'add a [[queue.feed]] table with queue, such as queue = "events"',
    "queue.feed.queue": 'give a name with up to 64 characters, or a number, such as queue = "events"',
    "queue.feed.on": f"give a list of these: {', '.join(get_args(EventKind))}",
    "queue.feed.tree": "remove it, or give the name of a [[tree]]",
    "tree.name": 'give the tree a name of letters, digits, "_", "-" and ".", such as name = "www"',
    "tree.path": 'give the absolute path of a directory, such as path = "/srv/www"',
    "tree.ignore": 'give a list of gitignore patterns, such as ignore = ["*.swp", "cache/"]',
    "tree.ignore_file": 'write ignore_file = "root", "any" or "none"',
    "tree.exclude": 'give a list of gitignore patterns, such as exclude = ["/media/", "*.iso"]',
    "tree.devices": "write devices = true or devices = false",
    "tree.direction": 'write direction = "both", "receive" or "send"',
    "tree.owners": 'write owners = "number" or "name", the same on all hosts',
    "tree.privileged": "write privileged = true or privileged = false; or remove it to use the default",
    "tree.allow_identity": "write allow_identity = true or allow_identity = false",
    "tree.conflicts": 'write conflicts = "beside" or "aside", the same on all hosts',
    "tree.max_conflicts": "give a number from 1 to 1000, such as max_conflicts = 10; or remove it to keep all copies",
    "tree.cross_mounts": "write cross_mounts = true or cross_mounts = false",
    "tree.max_delete_percent": "give a number from 0 to 100, such as max_delete_percent = 50; 100 means no limit",
    "tree.brake_grace_s": "give a number of seconds from 0 to 86400, such as brake_grace_s = 60",
    "tree.brake_ignore": 'give a list of gitignore patterns, such as brake_ignore = ["node_modules/", "build/"]',
    "tree.tombstone_days": "give a number of days, at least 1, such as tombstone_days = 90",
    "tree.settle_ms": "give a number of milliseconds from 0 to 2000, such as settle_ms = 50",
    "tree.close_wait_s": "give a number of seconds from 0 to 86400, such as close_wait_s = 30; 0 means no wait",
    "tree.keep_versions_days": "give a whole number of days, such as keep_versions_days = 30; 0 keeps none",
    "tree.keep_versions_size": 'give bytes with K, M, G or T, such as keep_versions_size = "10G"',
    "tree.watch": 'write watch = "auto", "fanotify" or "inotify"',
    "tree.rescan_s": "give a number of seconds, at least 10, such as rescan_s = 3600",
}
_FEED = "queue.feed"
_TABLES: Mapping[str, type[msgspec.Struct]] = {
    "cluster": ClusterSection,
    "node": NodeSection,
    "log": LogSection,
    "tree": TreeSection,
    _FEED: FeedSection,
}

MOST_HOOK_NAME = 200
"""The most characters in a hook's name."""
_GATE = ("gate", "overlay")
_HOOK = "hook"
"""The tables that only `l2sync gate` and `l2sync hooks` check, so that no fault in them can stop the agent."""


def load_config(path: Path) -> Config:
    """Read and check a configuration file. Raises ConfigError with all faults."""
    return parse_config(read_text(path, "create it with l2sync init"), str(path))


def parse_config(text: str, file: str) -> Config:
    """Check the text of a configuration. ``file``: its name for messages. Raises ConfigError with all faults."""
    return _Reader(file, _TABLES, _REMEDIES).read(parse_toml(text, file))


def hook_name(table: object) -> str:
    """The name of the hook in this table of TOML: its own, or else its tree and its command. It checks nothing."""
    if not isinstance(table, dict):
        return ""
    name, run, tree = table.get("name"), table.get("run"), table.get("tree")
    if name and isinstance(name, str):
        return name
    command = " ".join(word for word in run if isinstance(word, str)) if isinstance(run, list) else ""
    name = f"{tree}: {command}" if tree and isinstance(tree, str) else command
    return "".join(c if c.isprintable() else " " for c in name)[:MOST_HOOK_NAME]


def _is_only_udp(transport: object) -> bool:
    """Whether a raw value of ``transport``, in any case, names UDP alone."""
    return [str(word).lower() for word in (transport if isinstance(transport, list) else [transport])] == ["udp"]


class _Reader(TableReader):
    """Converts a TOML document to a `Config`."""

    def read(self, document: dict[str, Any]) -> Config:
        self.refuse_unknown("", document, [*_TABLES, "queue", *_GATE, _HOOK])
        table = document.get("cluster")
        if isinstance(table, dict) and _is_only_udp(table.get("transport")):
            table = {"interface": [], **table}
        cluster = self.section(ClusterSection, "cluster", table)
        node = self.section(NodeSection, "node", document.get("node", {}))
        log = self.section(LogSection, "log", document.get("log", {}))
        trees = self._trees(document.get("tree"))
        if cluster is not None:
            self.check(cluster, "cluster", _cluster_faults)
        if node is not None:
            node = msgspec.structs.replace(node, name=node.name or socket.gethostname())
            self.check(node, "node", _node_faults)
        self._check_together(trees, node)
        self._check_exclude_size([(where, tree) for where, tree in trees if tree.exclude])
        feeds = self._feeds(document.get("queue", {}), [tree.name for _, tree in trees])
        if self.faults or cluster is None or node is None or log is None:
            raise ConfigError(self.faults)
        hooks = document.get(_HOOK, [])
        names = tuple(map(hook_name, hooks if isinstance(hooks, list) else [hooks]))
        gate = document.get("gate")
        needs = tuple(key for key in ("workloads", "groups") if isinstance(gate, dict) and gate.get(key))
        return Config(self._file, cluster, node, log, tuple(tree for _, tree in trees), names, feeds, needs)

    def _feeds(self, table: object, trees: list[str]) -> tuple[FeedSection, ...]:
        if not isinstance(table, dict) or not isinstance(tables := table.get("feed", []), list):
            self.fault(_FEED, "it is not a list of tables")
            return ()
        self.refuse_unknown("queue", table, ["feed"])
        found = list[FeedSection]()
        for number, one in enumerate(tables, 1):
            where = f"{_FEED}[{number}]"
            if (feed := self.section(FeedSection, where, one)) is not None:
                self.check(feed, where, lambda feed: _feed_faults(feed, trees))
                if (feed.queue, feed.tree) in [(other.queue, other.tree) for other in found]:
                    self.fault(f"{where}.queue", "another feed has the same queue and tree", "merge their `on` lists")
                found.append(feed)
        return tuple(found)

    def _trees(self, tables: object) -> list[tuple[str, TreeSection]]:
        if tables is None or tables == []:
            self.fault("tree", "there is no tree")
            return []
        if not isinstance(tables, list):
            self.fault("tree", "it is not a list of tables", "write [[tree]], with two brackets")
            return []
        if len(tables) > MAX_TREES:
            self.fault("tree", f"there are more than {MAX_TREES}", "sync a directory that contains several of them")
            return []
        found = []
        for number, table in enumerate(tables, 1):
            where = f"tree[{number}]"
            tree = self.section(TreeSection, where, table)
            if tree is not None:
                self.check(tree, where, _tree_faults)
                found.append((where, tree))
        return found

    def _check_exclude_size(self, partial: list[tuple[str, TreeSection]]) -> None:
        if not partial:
            return
        from l2sync.modtree.exclude_rules import MAX_BYTES  # see `pattern_faults`

        if len(partial) > MAX_PARTIAL_TREES:
            reason = f"more than {MAX_PARTIAL_TREES} trees have exclude"
            self.fault(f"{partial[-1][0]}.exclude", reason, "sync a directory that contains several of them")
        if sum(len(one.encode()) + 1 for _, tree in partial for one in tree.exclude) > MAX_BYTES:
            reason = f"the patterns of all trees have more than {MAX_BYTES:,} bytes"
            self.fault(f"{partial[-1][0]}.exclude", reason, "exclude whole directories, or use wildcards")

    def _check_together(self, trees: list[tuple[str, TreeSection]], node: NodeSection | None) -> None:
        state = os.path.normpath(node.state_dir) if node is not None else ""
        for position, (where, tree) in enumerate(trees):
            path = os.path.normpath(tree.path)
            for _, other in trees[:position]:
                if other.name == tree.name:
                    self.fault(f"{where}.name", f'another tree is named "{tree.name}" too', "rename one of them")
                theirs = os.path.normpath(other.path)
                if _inside(path, theirs) or _inside(theirs, path):
                    reason = f'it overlaps the tree "{other.name}" at {other.path}'
                    self.fault(f"{where}.path", reason, "set separate directories, or only the upper one")
            if state and _inside(state, path):
                reason = f"the state directory {state} is in it"
                self.fault(f"{where}.path", reason, "move node.state_dir out of the tree")


def _cluster_faults(cluster: ClusterSection) -> Iterator[tuple[str, str]]:
    yield from name_faults(cluster.name)
    yield from path_faults("key_file", cluster.key_file)
    is_optional = bool(cluster.segment) or cluster.uses_udp
    yield from (("interface", reason) for reason in _interface_faults(cluster.interfaces, is_optional))
    yield from _transport_faults(cluster)
    yield from value_faults("max_rate", parse_rate_limit, cluster.max_rate)
    if cluster.segment:
        yield from (("segment", reason) for _, reason in name_faults(cluster.segment))
    for name in cluster.expect:
        yield from (("expect", f"{name!r}: {reason}") for _, reason in name_faults(name))


def _transport_faults(cluster: ClusterSection) -> Iterator[tuple[str, str]]:
    if not cluster.transports:
        yield "transport", "the list is empty"
    if len(set(cluster.transports)) < len(cluster.transports):
        yield "transport", "a transport is named twice"
    if cluster.peers and not cluster.uses_udp:
        yield "peers", "peers need UDP, which transport does not name"
    if len(cluster.peers) > MAX_PEERS:
        yield "peers", f"there are more than {MAX_PEERS}"
    for peer in cluster.peers:
        yield from value_faults("peers", parse_peer, peer)


def _interface_faults(names: tuple[str, ...], is_optional: bool) -> Iterator[str]:
    if not names and not is_optional:
        yield "without an interface, this host reaches no other, unless `segment` is set"
    if len(names) > MOST_INTERFACES:
        yield f"there are more than {MOST_INTERFACES}"
    for place, name in enumerate(names):
        if not name or len(os.fsencode(name)) > MAX_INTERFACE or re.search(r"[\s/]", name):
            yield f"{name!r} is not a valid interface name"
        elif name in names[:place]:
            yield f"{name} is named twice"


def _node_faults(node: NodeSection) -> Iterator[tuple[str, str]]:
    yield from name_faults(node.name)
    yield from path_faults("state_dir", node.state_dir)
    yield from path_faults("control_socket", node.control_socket)
    if "\0" in node.control_group:
        yield "control_group", "it has a NUL character"
    if len(os.fsencode(node.control_socket)) > MAX_SOCKET:
        yield "control_socket", f"the path is longer than {MAX_SOCKET} bytes"


def _tree_faults(tree: TreeSection) -> Iterator[tuple[str, str]]:
    if not _TREE_NAME.fullmatch(tree.name) or len(tree.name) > MAX_TREE_NAME:
        yield "name", f"{tree.name!r} is not a valid tree name"
    yield from path_faults("path", tree.path)
    yield from value_faults("keep_versions_size", parse_size, tree.keep_versions_size)
    if os.path.normpath(tree.path) == "/":
        yield "path", "the whole file system cannot be a tree"
    yield from (("ignore", reason) for reason in pattern_faults(tree.ignore))
    yield from (("exclude", reason) for reason in _exclude_faults(tree))
    yield from (("brake_ignore", reason) for reason in pattern_faults(tree.brake_ignore))


def _exclude_faults(tree: TreeSection) -> Iterator[str]:
    if not tree.exclude:
        return
    from l2sync.modtree.exclude_rules import exclude_faults  # see `pattern_faults`
    from l2sync.modtree.pattern_mistakes import find_mistake

    root = os.path.normpath(tree.path)
    for reason in list(pattern_faults(tree.exclude)) or exclude_faults(tree.exclude):
        pattern = next((pattern for pattern in tree.exclude if reason == f"{pattern!r} matches no path"), "")
        mistake = find_mistake(pattern, [root]) if pattern else None
        yield f"{reason}: {mistake.remedy}" if mistake else reason
    for pattern in tree.exclude:
        if pattern.startswith(root + "/") and (relative := pattern.removeprefix(root)) != "/":
            yield f"{pattern!r} begins with the tree's path, but a leading / stands for its root: write {relative!r}"


def _feed_faults(feed: FeedSection, trees: list[str]) -> Iterator[tuple[str, str]]:
    try:
        msgspec.convert(feed.queue, QueueId)
    except msgspec.ValidationError:
        yield "queue", f"{feed.queue!r} is not a valid queue name"
    if isinstance(feed.queue, str) and re.fullmatch(r"[+-]?[0-9]+", feed.queue):  # the quorum would refuse it
        yield "queue", f'"{feed.queue}" is a number in quotes'
    if feed.tree and feed.tree not in trees:
        yield "tree", f'there is no tree "{feed.tree}"'
    if not feed.on:
        yield "on", "the list of events is empty"


def pattern_faults(patterns: tuple[str, ...]) -> Iterator[str]:
    """The faults of gitignore patterns."""
    if not patterns:
        return
    # Imported only here, so that commands that only ask the agent start faster.
    from l2sync.modtree.patterns import MOST_LINES, read_patterns

    for pattern in patterns:
        if "\n" in pattern:
            yield f"{pattern!r} is not a gitignore pattern: it has more than one line"
            continue
        for _, _, reason in read_patterns(os.fsencode(pattern))[1]:
            yield f"{pattern!r} is not a gitignore pattern: {reason}"
    if len(patterns) > MOST_LINES:
        yield f"there are more than {MOST_LINES:,} patterns"


def name_faults(name: str) -> Iterator[tuple[str, str]]:
    """The faults of the name of a cluster or a node, each with its key."""
    if not name.strip():
        yield "name", "it is empty"
    elif len(os.fsencode(name)) > MAX_NAME:
        yield "name", f"it is longer than {MAX_NAME} bytes"
    elif not name.isprintable() or "/" in name:
        yield "name", f'{name!r} has a character that is not printable, or a "/"'


def path_faults(key: str, path: str) -> Iterator[tuple[str, str]]:
    """The fault of a path that is not absolute."""
    if not os.path.isabs(path) or "\0" in path:
        yield key, f"{path!r} is not an absolute path"


def _inside(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory.rstrip("/") + "/")
