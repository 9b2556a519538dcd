"""The configuration file that `l2sync init` writes. It has every setting, with a comment."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence

from l2sync.agent.config.default_paths import DEFAULT_SOCKET, DEFAULT_STATE_DIR

_HEAD = """\
# l2sync keeps directory trees identical on all hosts of an Ethernet segment. All settings: man l2sync.toml
# After a change: l2sync check, then systemctl reload l2sync

[cluster]
# The cluster's name, the same on all hosts.
name = {cluster}
# The cluster key, the same on all hosts. Only root may read the file. `l2sync keygen` creates one.
key_file = {key_file}
# The Ethernet interface to the other hosts, or several: ["eth0", "eth1"]. They need no IP address.
interface = {interface}
# The EtherType of all frames, the same on all hosts.
#ethertype = 0x88B5
# How frames to all hosts travel first: "broadcast" or "multicast". The agent changes it if necessary.
#destination = "broadcast"
# The highest rate at which this host sends data, such as "200Mbit". Default: as much as the receivers can take.
#max_rate = ""
# The names of all hosts. `l2sync status` reports those that are away. Default: all that were online within 30 days.
#expect = ["web1", "web2"]
# `l2sync status --check` warns if fewer hosts are online, with this one included.
#min_nodes = 0
# If the cluster spans several Ethernet segments: the name of this host's own. See docs/segments.md.
#segment = ""
# Seconds that a change waits longer for hosts on other segments than for those on this one.
#remote_wait_s = 1

[node]
# This host's name in the cluster, which must be unique. Default: the host name.
{node}
# The directory for the agent's state. Never copy it to another host.
#state_dir = {state_dir}
# The socket over which commands reach the agent.
#control_socket = {socket}
# A group that may use this socket, besides root. The gate's service needs "l2sync".
#control_group = "l2sync"

[log]
# The lowest level that is logged: debug, info, warning or error
#level = "info"
# text, console (with colours), json, or auto
#format = "auto"

[gate]
# For `l2sync gate`, which speaks HTTP for the agent: see docs/gate.md. Its addresses and ports.
#listen = ["127.0.0.1:10000"]
# The certificate of this host and its key (PEM). With them, the gate speaks HTTPS.
#certificate = ""
#key = ""
# The CA of all clients' certificates. Those that `certificates` does not name are our own hosts'.
#ca = ""
#certificates = {{ alice = "read" }}
# The file with the token that all hosts share, for a quorum over HTTP.
#token_file = ""
# The file with the tokens of people and programs, which `l2sync token` writes.
#tokens = "/etc/l2sync/tokens"
# What users of this host may do who may not use the control socket: "none" or "read".
#others = "none"
# Names of this host, besides its addresses, that browsers may use without a token.
#names = ["web1.example"]
# Other sites whose pages may use the API, with a token.
#origins = ["https://admin.example"]
# Members of the quorum that run another program, where those find ours, and groups of such programs.
#foreign = ["http://10.0.0.8:9000"]
#members = {{ web1 = "http://10.0.0.1:10000" }}
#groups = ["cluster1"]
# The engines of the workloads that this host runs: whoever may change the quorum's settings then declares what.
#workloads = ["process"]
# The users as whom the engine "systemd" runs the commands of workloads.
#workload_users = ["www-data"]
# Command lines that clients of the management API may run here, as the gate's user.
#allow_commands = ["/usr/local/bin/backup now"]
# Where clients of the broker aizumi find the queues; []: nowhere. See docs/compat/aizumi.md.
#broker = ["127.0.0.1:8080"]
# Clients of batu and aizumi that need no token, by address or network, and their roles. See docs/security.md.
#compat_clients = {{ "10.0.0.7" = "operate" }}

[overlay]
# For `l2sync gate`, which joins this host's segment to others: see docs/segments.md. Where other hosts reach it.
#listen = ["0.0.0.0:5557"]
# Hosts to which this one connects at first. This host may be among them.
#overlords = ["10.0.1.5:5557", "10.0.2.5:5557"]
# The highest rate of each link to another segment.
#max_rate = "50Mbit"
# Seconds for which a bridge may be silent before another host takes over.
#session_s = 10
# Who chooses the bridges: "quorum" or "zookeeper", with its servers, its path and its user.
#coordinator = "quorum"
#zookeeper = ["10.0.1.9:2181"]
#zookeeper_root = "/dimint"
#zookeeper_user = "l2sync"
#zookeeper_password_file = "/etc/l2sync/zookeeper"
#zookeeper_sasl = true
# Where clients with the cluster's keys ask, and nodes and clients of DiMint: see docs/compat/dimint.md.
#clients = ["127.0.0.1:5556"]
#foreign_nodes = ["10.0.1.5:5559"]
#foreign_clients = ["10.0.1.5:5560"]
"""

_TREE = """
[[tree]]
# Trees with the same name are kept identical. Their paths may differ.
name = {name}
path = {path}
# Files that are not synced, as gitignore patterns. Files named .l2syncignore in the tree can add more.
#ignore = ["*.swp", "cache/"]
# Which .l2syncignore files count: "root" (only root can write to them), "any" or "none".
#ignore_file = "root"
# Whether FIFOs and device nodes are synced.
#devices = false
# "both", "receive" (changes made here are not sent) or "send" (changes of other hosts are not taken).
#direction = "both"
# Whether users and groups are matched by "number" or by "name". The same on all hosts.
#owners = "number"
# Whether other hosts may bring set-id bits, devices, file capabilities and files of root.
# Default: yes, if only root can write to the tree's root directory.
#privileged = false
# Whether the tree may contain this host's identity (host name, users, host keys), as /etc does.
{identity}
# Where the losing version of a conflict is kept: "aside" in .l2sync/conflicts, or "beside" the file (the default).
# The same on all hosts. If one runs a release that lacks this setting, remove the line.
conflicts = "aside"
# Whether file systems that are mounted inside the tree belong to it.
#cross_mounts = false
# If more percent of the tree are deleted within a minute, this waits for `l2sync approve` or `l2sync restore`.
#max_delete_percent = 50
# Seconds in which the files may come back before somebody has to decide.
#brake_grace_s = 60
# Files that may always be deleted, as gitignore patterns, such as ["node_modules/", "build/"].
#brake_ignore = []
# Days for which deletions are remembered, the same on all hosts. If a host is away for longer, see its status.
#tombstone_days = 90
# Milliseconds for which a file must not change before it is sent.
#settle_ms = 50
# Seconds for which a new file waits at most until its writer closes it. Set it above your slowest upload.
#close_wait_s = 30
# Days for which files are kept that other hosts replace or delete: see `l2sync versions`.
#keep_versions_days = 0
# The space that these files may take.
#keep_versions_size = "1G"
# How the kernel reports changes: "inotify", "fanotify" or "auto".
#watch = "auto"
# Seconds between two complete scans.
#rescan_s = 3600
"""

_FEEDS = """
# Events of this host that are sent to a message queue, for other hosts: see docs/queues.md. May be repeated.
#[[queue.feed]]
# The queue's name or number.
#queue = "events"
# The events, as for [[hook]], and the tree. Default: all trees.
#on = ["in_sync"]
#tree = {name}
"""

_HOOKS = """
# A command that this host runs when a tree has changed, or at other events: see docs/hooks.md. May be repeated.
#[[hook]]
# The tree, and patterns of its paths as in `ignore`. Default: all.
#tree = {name}
#paths = ["*.conf"]
# The command and its arguments, without a shell. To try it: l2sync hooks --once NAME
#run = ["systemctl", "reload", "nginx"]
# The events: batch, in_sync, out_of_sync, conflict, held, pause, trouble, peer, master, workload, agent.
#on = ["batch"]
# Who runs it.
#user = "root"
# Seconds after which it is ended, and seconds in which it waits for further events.
#timeout = 60
#delay = 0
# Its name in status and log. Default: the tree and the command.
#name = "nginx"
"""


def configuration_text(
    cluster: str,
    key_file: str,
    interface: str | Sequence[str],
    node: str | None,
    trees: Iterable[tuple[str, str]],
    allow_identity: bool = False,
) -> str:
    """Returns the text of the file. ``trees`` are names and paths."""
    head = _HEAD.format(
        cluster=_quote(cluster),
        key_file=_quote(key_file),
        interface=_quote(interface) if isinstance(interface, str) else f"[{', '.join(map(_quote, interface))}]",
        node=f"name = {_quote(node)}" if node else '#name = "web1"',
        state_dir=_quote(DEFAULT_STATE_DIR),
        socket=_quote(DEFAULT_SOCKET),
    )
    identity = "allow_identity = true" if allow_identity else "#allow_identity = false"
    trees = list(trees)
    told = (_TREE.format(name=_quote(name), path=_quote(path), identity=identity) for name, path in trees)
    first = _quote(trees[0][0] if trees else "www")
    return head + "".join(told) + _HOOKS.format(name=first) + _FEEDS.format(name=first)


def _quote(text: str) -> str:
    # Every JSON string is a TOML basic string, but for DEL, which TOML wants escaped.
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
