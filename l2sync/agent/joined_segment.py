"""Joins a running node's segment to others, if the configuration names it: with the gate's help (decision 111)."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from l2sync.frames import UNHURRIED, Keyring, cluster_tag, group_address
from l2sync.link import GateLink, SegmentTap
from l2sync.schema.overlay import BridgeInfo

from .config.file import Config
from .control.overlay_requests import OverlayRequests
from .node_runtime import NodeRuntime
from .runtime.segment_bridge import SegmentBridge

SOCKET_NAME = "frames.sock"


def join_segment(running: NodeRuntime, config: Config, gate: GateLink | None, group: int | None) -> None:
    """Let the gate ask what it has to know, and, if there is a link to it, get and bring frames.

    ``group``: who may do so besides root.
    """
    cluster, keys = config.cluster, running.key_rotation
    socket = Path(config.node.control_socket).with_name(SOCKET_NAME)
    info = BridgeInfo("", cluster.name, config.node.name)
    if gate is not None:
        interfaces = bool(cluster.interfaces)
        info = BridgeInfo("", cluster.name, config.node.name, cluster.segment, str(socket), has_interface=interfaces)
    requests = running.control_service.overlay = OverlayRequests(info, keys.keys.values(), time.monotonic_ns)
    requests.status = running.control_service.status
    requests.hears_far_nodes = lambda: any(peer.far for peer in running.node.cluster.cluster_state.online())
    keys.renewed = lambda renewed: requests.renew(renewed.values())
    if gate is None:
        return
    bridge = SegmentBridge(
        socket,
        group,
        _taps(cluster.interfaces, cluster.ethertype, cluster.name),
        gate,
        lambda: Keyring(cluster.name, keys.keys, next(iter(keys.keys))),
        lambda: running.node.cluster.source_id,
        running.node.cluster.session,
    )

    def renew(renewed: dict[int, bytes]) -> None:
        requests.renew(renewed.values())
        bridge.renew(renewed, next(iter(renewed)))

    keys.renewed = renew
    running.tasks.append(bridge.run)


def _taps(interfaces: Sequence[str], ethertype: int, cluster: str) -> list[partial[SegmentTap]]:
    tag = cluster_tag(cluster)
    return [partial(SegmentTap, name, ethertype, tag, group_address(tag), UNHURRIED) for name in interfaces]
