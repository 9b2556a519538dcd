"""Opens the link to the cluster: an interface, a UDP socket, or several as one."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeAlias

import structlog

from l2sync.frames import (
    FRAME_KINDS,
    FROM_ANYBODY,
    HANDED_ON,
    UNHURRIED,
    Keyring,
    Kind,
    RemoteError,
    group_address,
    parse_header,
)
from l2sync.link import MultiLink, PacketLink, Port, ProvenPing
from l2sync.link.ethernet.send_thread import MIN_CPUS, ThreadedLink
from l2sync.link.udp.link import UdpLink

from .udp_service import UdpService

OpenLink: TypeAlias = PacketLink | UdpLink | MultiLink

_PINGS = frozenset((int(Kind.PING), Kind.PING | HANDED_ON))
EVERYWHERE = bytes(
    kind | flag
    for kind, row in FRAME_KINDS.items()
    if kind == Kind.PING or row.every_route or row.from_strangers
    for flag in (0, HANDED_ON)
)
"""The kind bytes of frames that go by all interfaces.

Pings show which interfaces work, and nobody knows where strangers are."""


def open_link(
    interfaces: Sequence[str],
    ethertype: int,
    keyring: Keyring,
    gate: Port | None = None,
    unhurried: bytes = UNHURRIED,
    udp: UdpService | None = None,
) -> OpenLink:
    """Open the interfaces with these names, and ``udp``. ``gate``: the link to other segments, if there is one.

    ``unhurried``: the kind bytes of frames that have to be read apart, because they wake nobody.
    Raises LinkDown if none can be opened and there is no gate, and PermissionError without CAP_NET_RAW.
    """

    kind = ThreadedLink if len(os.sched_getaffinity(0)) >= MIN_CPUS else PacketLink

    def opener(interface: str) -> PacketLink:
        return kind(interface, ethertype, keyring.tag, group_address(keyring.tag), unhurried, FROM_ANYBODY)

    openers: dict[str, Callable[[], PacketLink | UdpLink]] = {name: partial(opener, name) for name in interfaces}
    if udp is not None:
        openers = {udp.name: udp.open} | openers if udp.is_preferred else openers | {udp.name: udp.open}
    if len(openers) == 1 and gate is None:
        return openers.popitem()[1]()
    return MultiLink(openers, EVERYWHERE, gate, _tell, prove=ping_opener(keyring))


def _tell(interface: str, reason: str | None) -> None:
    log = structlog.get_logger()
    if reason is None:
        log.info("interface_works", interface=interface)
    else:
        log.warning("interface_fails", interface=interface, reason=reason)


def ping_opener(keyring: Keyring) -> Callable[[bytes], ProvenPing | None]:
    """Returns what a `MultiLink` needs to learn from pings. ``keyring`` follows changes of the cluster's key."""

    def prove(payload: bytes) -> ProvenPing | None:
        if payload[3] not in _PINGS:
            return None
        try:
            header = parse_header(payload)
            keyring.open(header, payload)
        except RemoteError:
            return None
        return ProvenPing(header.session, header.serial, header.handed_on)

    return prove
