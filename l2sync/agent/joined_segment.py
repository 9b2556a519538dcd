"""Joins a running node's segment to others, if the configuration names it: with the gate's help (decision 110)."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from l2sync.frames import UNHURRIED, Keyring, cluster_tag, group_address
from l2sync.link import GateLink, SegmentTap
from l2sync.node.node import Node
from l2sync.schema.overlay import BridgeInfo

from .config.file import Config
from .runtime.key_rotation import KeyRotation
from .runtime.segment_bridge import SegmentBridge

SOCKET_NAME = "frames.sock"


def bridge_info(config: Config) -> BridgeInfo:
    """What the gate has to know of this host to join its segment to others."""
    cluster, name = config.cluster, config.node.name
    if not cluster.segment:
        return BridgeInfo("", cluster.name, name)
    return BridgeInfo(
        "", cluster.name, name, cluster.segment, str(_socket(config)), has_interface=bool(cluster.ethernet_interfaces)
    )


def segment_bridge(config: Config, gate: GateLink, group: int | None, node: Node, keys: KeyRotation) -> SegmentBridge:
    """The bridge by which the gate gets and brings frames. ``group``: who may do so besides root."""
    cluster, tag = config.cluster, cluster_tag(config.cluster.name)
    return SegmentBridge(
        _socket(config),
        group,
        [
            partial(SegmentTap, one, cluster.ethertype, tag, group_address(tag), UNHURRIED)
            for one in cluster.ethernet_interfaces
        ],
        gate,
        lambda: Keyring(cluster.name, keys.keys, next(iter(keys.keys))),
        lambda: node.cluster.source_id,
        node.cluster.session,
    )


def _socket(config: Config) -> Path:
    return Path(config.node.control_socket).with_name(SOCKET_NAME)
