"""The interface of all links, real and simulated, and their errors.

A link carries payloads: what follows the 14 bytes of an Ethernet header. Payloads may be lost, duplicated and
reordered. Short ones may arrive padded with zeros to 46 bytes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from l2sync.native import FrameRun

BROADCAST = b"\xff" * 6
ETHERNET_HEADER = 14
MINIMUM_PAYLOAD = 46
"""Shorter payloads are padded on the wire (IEEE 802.3, 4.2.3.3)."""
SENDS_NOTHING = "its frames reach no other host; check the card (dmesg), its cable and its switch port"
"""Reason and remedy for an interface that has a carrier, but whose frames don't get out."""
REFUSING_S = 3.0
"""An interface that has refused all frames for so long is reported."""

Received = tuple[bytes, bytes]
"""A payload and the address (6 bytes) that it came from."""
ReceivedRun = tuple[bytes | FrameRun, bytes]
"""A payload, or a run of them, and the address that it came from."""


def one_by_one(received: Iterable[ReceivedRun]) -> list[Received]:
    """Copies of the single payloads."""
    return [
        (payload, source) for item, source in received for payload in ((item,) if isinstance(item, bytes) else item)
    ]


def frame_count(received: Iterable[ReceivedRun]) -> int:
    """The number of single payloads."""
    return sum(1 if isinstance(item, bytes) else len(item) for item, _ in received)


class LinkError(Exception):
    """A link can't carry out a call."""


class LinkDown(LinkError):
    """The interface is down or gone. `reopen()` succeeds once it is back."""

    def __init__(self, interface: str, reason: str) -> None:
        super().__init__(f"{interface}: {reason}")
        self.interface = interface
        self.reason = reason


class FrameTooLong(LinkError):
    """The payload is longer than the interface's MTU, which may have changed. `refresh()` reads it again."""


@dataclass(frozen=True, slots=True)
class LinkStatistics:
    """Counters since the link was created. `reopen()` doesn't reset them."""

    frames_in: int = 0
    bytes_in: int = 0
    frames_out: int = 0
    bytes_out: int = 0
    refused: int = 0
    """Frames that `send` refused because a queue was full."""
    kernel_drops: int = 0
    """Incoming frames that the kernel dropped because the receive buffer was full."""
    reopened: int = 0


class Link(Protocol):
    """One port on a segment. No method blocks."""

    @property
    def mtu(self) -> int:
        """The longest payload (bytes), as read by the last `refresh()` or `reopen()`."""

    @property
    def mac(self) -> bytes:
        """This port's own address, 6 bytes."""

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        """Send a payload to one address, or to all (None). Returns False if a queue is full: then try again later.

        Raises LinkDown and FrameTooLong.
        """

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        """Send several payloads in order; returns how many were accepted before a queue was full.

        Raises LinkDown and FrameTooLong. The payloads before the failing one have then been sent.
        """

    def receive(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads; the list is empty if there are none. Raises LinkDown."""

    def receive_unhurried(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads of the unhurried kinds, which the link was given at its creation.

        They don't make `fileno()` readable. The owner reads them when it is awake for something else, and before it
        checks for silent peers. If the link is down, there are none, and `receive` raises the error.
        """

    def receive_strangers(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` payloads of the unhurried kinds from unknown sessions (see `hear`).

        They allow nodes that have never met to meet. Only few are kept, because anybody can send them.
        """

    def hear(self, sessions: Collection[int]) -> None:
        """Accept only frames of these sessions from now on, and the kinds of frames with which nodes join."""

    def refresh(self) -> bool:
        """Read the MTU and the address again; returns whether one has changed. Raises LinkDown."""

    def reopen(self) -> None:
        """Open the interface again. Raises LinkDown while it is missing or down."""

    def statistics(self) -> LinkStatistics:
        """Return the counters."""

    def close(self) -> None:
        """Close the link. Later calls raise LinkDown."""
