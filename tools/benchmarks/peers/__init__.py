"""The tools that are compared, each in a module of its own."""

from __future__ import annotations

from benchmarks.peers.bare_loop import BareLoop
from benchmarks.peers.base import Peer, Unable, Watcher
from benchmarks.peers.clsync import Clsync
from benchmarks.peers.csync2 import Csync2
from benchmarks.peers.l2sync import L2sync, PythonPath, set_up_builds
from benchmarks.peers.lsyncd import Lsyncd
from benchmarks.peers.rsync import Rsync
from benchmarks.peers.rsync_ssh import RsyncSsh
from benchmarks.peers.syncthing import Syncthing
from benchmarks.peers.udpcast import Udpcast
from benchmarks.peers.uftp import Uftp, UftpTar
from benchmarks.peers.unison import Unison

_OURS = (L2sync, PythonPath, BareLoop)
_OTHERS = (Rsync, RsyncSsh, Udpcast, Uftp, UftpTar, Syncthing, Lsyncd, Csync2, Clsync, Unison)
PEERS: dict[str, type[Peer]] = {peer.name: peer for peer in (*_OURS, *_OTHERS)}
"""By name, in the order in which they are run."""

__all__ = ["PEERS", "L2sync", "Peer", "PythonPath", "Unable", "Watcher", "set_up_builds"]
