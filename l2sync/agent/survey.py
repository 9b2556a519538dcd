"""Reading the cluster's entries of a tree from a host that has not joined, over a socket of its own."""

from __future__ import annotations

import secrets
import select
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path

import trio

from l2sync.frames import Keyring, TreeOption
from l2sync.link import LinkDown
from l2sync.node.queries.survey_client import CannotSurvey, SurveyClient

from .config.file import Config
from .host.entropy import fresh
from .host.key_file import read_keys
from .runtime.interfaces import SocketLink
from .runtime.open_link import open_link
from .runtime.udp_service import UdpService

_AT_ONCE = 256
_SAFE_DATAGRAM = 1232
"""A visitor probes no path MTU. So many bytes fit the least one of IPv6."""


def visit(config: Config, tree: str, options: TreeOption) -> SurveyClient:
    """Read all entries of a tree from the cluster; returns the client that has them, and the hosts that answered.

    Raises CannotSurvey if nobody can answer, and ConfigError for a key that can't be used.
    """
    keys = read_keys(Path(config.cluster.key_file))
    ring = Keyring(config.cluster.name, keys, next(iter(keys)), fresh)
    udp = UdpService(config, ring, is_visitor=True) if config.cluster.uses_udp else None
    try:
        link = open_link(config.cluster.ethernet_interfaces, config.cluster.ethertype, ring, unhurried=b"", udp=udp)
    except LinkDown as error:
        raise CannotSurvey(str(error)) from None
    except PermissionError:
        raise CannotSurvey("raw Ethernet sockets are not permitted: run it as root") from None
    session, nonce = secrets.randbits(64), secrets.token_bytes(8)
    mtu = link.mtu if udp is None else min(link.mtu, _SAFE_DATAGRAM)
    visitor = SurveyClient(config.node.name, config.cluster.name, tree, ring, session, nonce, mtu, options)
    try:
        if udp is not None:
            trio.run(udp.discover)
        _run(visitor, link, lambda: visitor.called)
        visitor.read(time.monotonic_ns())
        _run(visitor, link, lambda: visitor.done)
        return visitor
    except CannotSurvey:
        if udp is not None and not visitor.hosts and (faults := udp.faults()):
            raise CannotSurvey("; ".join(faults)) from None
        raise
    except LinkDown as error:
        raise CannotSurvey(str(error)) from None
    finally:
        link.close()


def answering_hosts(interface: str, ethertype: int, cluster: str, keys: Mapping[int, bytes], node: str) -> set[str]:
    """The other hosts that answer ``node`` on an Ethernet interface, under the cluster's key; empty if it is down."""
    ring = Keyring(cluster, keys, next(iter(keys)), fresh)
    try:
        with closing(open_link([interface], ethertype, ring, unhurried=b"")) as link:
            # Hosts also answer for a tree that they lack.
            visitor = SurveyClient(node, cluster, "", ring, secrets.randbits(64), secrets.token_bytes(8), link.mtu)
            _run(visitor, link, lambda: visitor.called)
    except LinkDown, OSError:
        return set()
    return {host.name for host in visitor.hosts} - {node}


def _run(visitor: SurveyClient, link: SocketLink, until: Callable[[], bool]) -> None:
    while True:
        visitor.handle_timer(time.monotonic_ns())
        if until():
            return
        out, visitor.out = visitor.out, []
        for frame, address in out:
            link.send(frame, address)  # if the socket has no room, the client sends the frame again later
        select.select([link.fileno()], [], [], max(0.0, (visitor.next_deadline() - time.monotonic_ns()) / 1e9))
        for frame, source in link.receive(_AT_ONCE):
            visitor.receive(frame, time.monotonic_ns(), source)
