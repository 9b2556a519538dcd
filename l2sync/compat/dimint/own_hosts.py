"""Presents l2sync's hosts in DiMint's terms: a segment's bridge is the master, and its other hosts are slaves."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from hashlib import sha1

import msgspec

from l2sync.base.decoders import json_decoder
from l2sync.bridge.coordinator.base import Segment, View


class HostConnect(msgspec.Struct, frozen=True):
    """The `connect` request of an l2sync gate."""

    name: str
    segment: str


decode_host_connect = json_decoder(HostConnect)


def host_id(name: str) -> str:
    """A host's stable DiMint node id."""
    return sha1(name.encode(), usedforsecurity=False).hexdigest()


def role_of(host: HostConnect, view: View, zookeeper: str) -> Mapping[str, object]:
    """The answer to a host. Its gate learns from its coordinator if another host becomes the bridge."""
    fields: dict[str, object] = {"node_id": host_id(host.name), "value": 0, "zookeeper_hosts": zookeeper}
    segment = next((one for one in view.segments if one.name == host.segment), None)
    if segment is None or segment.bridge in ("", host.name):
        return {**fields, "role": "master"}
    return {**fields, "role": "slave", "master_addr": _bridge_address(segment)}


def _bridge_address(segment: Segment) -> str:
    bridge_addresses = next((one.addresses for one in segment.hosts if one.name == segment.bridge), ())
    return f"tcp://{bridge_addresses[0]}" if bridge_addresses else ""


def state(view: View) -> Iterator[dict[str, object]]:
    """What clients see of all hosts."""
    for segment in view.segments:
        for host in segment.hosts:
            fields = {"node_id": host_id(host.name), "name": host.name, "segment": segment.name, "is_running": True}
            if host.name == segment.bridge:
                yield {**fields, "role": "master"}
            else:
                master = {"master_node_id": host_id(segment.bridge)} if segment.bridge else {}
                yield {**fields, "role": "slave", **master}


def addresses(view: View) -> list[str]:
    """The addresses of all hosts' gates."""
    return [address for segment in view.segments for host in segment.hosts for address in host.addresses]
