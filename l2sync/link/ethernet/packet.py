"""The link over an Ethernet socket (AF_PACKET), with a filter in the kernel (decision 57). No call blocks.

The send buffer is small. So frames wait in the agent, which can still choose the next one, and not in the kernel. The
receive buffer is as large as possible.

If an interface goes down, its socket works again when it comes up. If it is removed and created again, as a USB adapter
may be, the socket stays dead. Both cases raise `LinkDown`, and `reopen()` ends both.
"""

from __future__ import annotations

import contextlib
import errno
import mmap
import os
import socket
import struct
from collections.abc import Collection, Sequence
from dataclasses import replace

from l2sync.link.base import (
    BROADCAST,
    ETHERNET_HEADER,
    FrameTooLong,
    LinkDown,
    LinkStatistics,
    Received,
    ReceivedRun,
    one_by_one,
)
from l2sync.link.socket_options import (
    RECEIVE_BUFFER,
    SEND_BUFFER,
    ask_interface,
    attach_filter,
    read_mtu,
    set_receive_buffer,
    set_send_buffer,
)
from l2sync.native import FrameRun, receive_frames, send_frames

from .bpf import Port, Sieve, assemble, instructions

UNHURRIED_BUFFER = 4 << 20
"""The buffer for unhurried frames (bytes): some thousand frames."""
STRANGERS_BUFFER = 32 << 10
"""The buffer for frames of unknown sessions (bytes): some dozens, because they are read rarely."""
_SLOTS = 1024
"""The most frames that `receive_runs` reads at a time."""

# Not in the socket module: linux/if_packet.h, linux/sockios.h, linux/if.h
_SOL_PACKET = 263
_PACKET_STATISTICS = 6
_PACKET_ADD_MEMBERSHIP = 1
_PACKET_MR_MULTICAST = 0
_PACKET_IGNORE_OUTGOING = 23
_SIOCGIFFLAGS = 0x8913
_IFF_UP = 0x1
_IFF_RUNNING = 0x40

_DOWN = frozenset({errno.ENETDOWN, errno.ENXIO, errno.ENODEV, errno.ENETUNREACH, errno.EBADF})
_NO_INTERFACE = "there is no such interface (l2sync check lists the interfaces)"
_FULL = frozenset({errno.EAGAIN, errno.ENOBUFS})


class PacketLink:
    """A link on an Ethernet interface, for the frames of one cluster. It needs CAP_NET_RAW.

    ``group``: a multicast address (6 bytes) to receive, besides broadcast and the interface's own address.
    ``unhurried``: the kinds of frames (the payload's fourth byte) that must not wake the agent. They have a socket of
    their own, which `receive_unhurried` reads. ``anybody``: the kinds that are accepted from any session, whatever
    `hear` has set.

    Raises LinkDown if the interface is missing or down, and PermissionError without the capability.
    """

    heeds_crossed = True
    """Whether it receives frames that a bridge has put on the segment."""

    def __init__(
        self,
        interface: str,
        ethertype: int,
        cluster_tag: bytes,
        group: bytes | None = None,
        unhurried: bytes = b"",
        anybody: bytes = b"",
    ) -> None:
        self.interface = interface
        self.group = group
        self.ethertype = ethertype
        self._tag = cluster_tag
        self._sieve = Sieve(unhurried, anybody, crossed=self.heeds_crossed)
        self._broadcast_header = b""
        self._source = b""
        self._mtu = 0
        self._room = 0
        self._slots = memoryview(b"")
        self._totals = LinkStatistics()
        self._frames_in = self._bytes_in = self._frames_out = self._bytes_out = self._refused = 0
        self.queue_full = False
        """Whether the last refusal came from the interface's queue. Then the socket may be writable all the same."""
        self._pending: Exception | None = None
        self._socket: socket.socket | None = None
        self._apart: dict[Port, socket.socket] = {}
        self._attach(*self._open())

    # State

    @property
    def mtu(self) -> int:
        """The longest payload (bytes), as it was last read."""
        return self._mtu

    @property
    def mac(self) -> bytes:
        """This interface's address, as it was last read."""
        return self._source

    def fileno(self) -> int:
        """The descriptor of the socket to wait for. It changes with `reopen()`. Raises LinkDown after `close()`."""
        return self._live().fileno()

    def statistics(self) -> LinkStatistics:
        """Return the counters. The kernel resets its own at each read, so they are summed here."""
        if self._socket is not None:
            unhurried = [raw for port, raw in self._apart.items() if port is Port.APART]
            drops = sum(_read_drops(raw) for raw in (self._socket, *unhurried))
            self._totals = replace(self._totals, kernel_drops=self._totals.kernel_drops + drops)
        return replace(
            self._totals,
            frames_in=self._frames_in,
            bytes_in=self._bytes_in,
            frames_out=self._frames_out,
            bytes_out=self._bytes_out,
            refused=self._refused,
        )

    # Traffic

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        """Send a payload to one address, or to all (None). Returns False if there is no room.

        Then try again when the socket is writable, but see `queue_full`. Raises LinkDown and FrameTooLong.
        """
        return self.send_run((payload,), address) == 1

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        """Send several payloads in order; returns how many were accepted. Raises LinkDown and FrameTooLong."""
        taken, code = self._send_run(payloads, address)
        if code:
            self.queue_full = code == errno.ENOBUFS
        return taken

    def _send_run(self, payloads: Sequence[bytes], address: bytes | None) -> tuple[int, int]:
        """As `send_run`. Also returns the errno of a refusal, or 0."""
        header = self._broadcast_header if address is None else address + self._broadcast_header[6:]
        raw, taken, size = self._live(), 0, 0
        try:
            if isinstance(payloads, FrameRun):
                run = payloads.buffer, payloads.stride, payloads.size, len(payloads)
                taken, code = send_frames(raw.fileno(), header, *run)
                size = taken * (ETHERNET_HEADER + payloads.size)
                if code:
                    raise OSError(code, os.strerror(code))
            else:
                for payload in payloads:
                    size += raw.send(header + payload)
                    taken += 1
        except OSError as error:
            if error.errno not in _FULL:
                raise self._explain(error, len(payloads[taken])) from error
            # EAGAIN: the socket's buffer is full. ENOBUFS: the interface's queue dropped the frame. Both may pass.
            self._refused += 1
            return taken, error.errno
        finally:
            self._frames_out += taken
            self._bytes_out += size - taken * ETHERNET_HEADER
        return taken, 0

    def receive(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads. Call it until the list is empty. Raises LinkDown.

        A payload is cut off if it is longer than the MTU that was last read.
        """
        return one_by_one(self.receive_runs(limit))

    def receive_runs(self, limit: int = 64) -> list[ReceivedRun]:
        """As `receive`, but frames that were sealed together come as one run. It is valid until the next call."""
        if self._pending is not None:
            pending, self._pending = self._pending, None
            raise pending
        if limit < 1:
            return []
        slots, stride, at = self._slots, self._room, 0
        runs, code = receive_frames(self._live().fileno(), slots, stride, min(limit, _SLOTS))
        if code:
            error = self._explain(OSError(code, os.strerror(code)), 0)
            if not runs:
                raise error
            # The frames that were read are still valid. The kernel reports an error only once, so the next call raises
            # it.
            self._pending = error
        received: list[ReceivedRun] = []
        for count, length in runs:
            payloads, size = slots[at + ETHERNET_HEADER : at + (count - 1) * stride + length], length - ETHERNET_HEADER
            item = bytes(payloads) if count == 1 else FrameRun(payloads, stride, size, count)
            received.append((item, bytes(slots[at + 6 : at + 12])))
            at += count * stride
            self._frames_in += count
            self._bytes_in += count * size
        return received

    def receive_unhurried(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` payloads of the unhurried kinds; none if the link is down."""
        return self._receive_apart(Port.APART, limit)

    def receive_strangers(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` unhurried payloads of unknown sessions. Few are kept, and losses aren't counted."""
        return self._receive_apart(Port.STRANGERS, limit)

    def _receive_apart(self, port: Port, limit: int) -> list[Received]:
        received: list[Received] = []
        raw = self._apart.get(port)
        if raw is None:
            return received
        # Errors are ignored here: the main socket is bound to the same interface, and reports them as well.
        with contextlib.suppress(OSError):
            while len(received) < limit:
                frame = raw.recv(self._room)
                received.append((frame[ETHERNET_HEADER:], frame[6:12]))
        self._frames_in += len(received)
        self._bytes_in += sum(len(payload) for payload, _ in received)
        return received

    def hear(self, sessions: Collection[int]) -> None:
        """Accept only frames of these sessions from now on, and the kinds in ``anybody``. Waiting frames stay.

        Raises OSError if the kernel doesn't take the filter, as with ENOMEM beyond net.core.optmem_max. Then all
        sessions are accepted, because the old filter would drop the frames of new ones.
        """
        try:
            self._set_filters(frozenset(sessions))
        except OSError:
            self._set_filters(None)
            raise

    def _set_filters(self, sessions: frozenset[int] | None) -> None:
        self._sieve = self._sieve._replace(sessions=sessions)
        if self._socket is not None:
            attach_filter(self._socket, self._program(Port.MAIN))
        for port, raw in self._apart.items():
            attach_filter(raw, self._program(port))

    def _program(self, port: Port) -> bytes:
        return assemble(instructions(self.ethertype, self._tag, self._sieve, port))

    # The interface

    def refresh(self) -> bool:
        """Read the MTU and the address again; returns whether one has changed. Raises LinkDown."""
        before = (self._mtu, self._source)
        self._read_interface(self._live())
        return before != (self._mtu, self._source)

    def connected(self) -> bool:
        """Whether the interface has a carrier. Without one, its frames are lost, but no call fails. Raises LinkDown."""
        try:
            flags = _read_flags(self._live(), self.interface)
        except OSError as error:
            raise self._explain(error, 0) from error
        if not flags & _IFF_UP:
            raise LinkDown(self.interface, "the interface is down")
        return bool(flags & _IFF_RUNNING)

    def reopen(self) -> None:
        """Open the interface with this name again. Raises LinkDown while it is missing or down.

        `fileno()` changes, and the old descriptor is closed. Tasks that wait for it must be notified before.
        """
        self._attach(*self._open())
        self._totals = replace(self._totals, reopened=self._totals.reopened + 1)

    def close(self) -> None:
        """Close the link. Later calls raise LinkDown."""
        if self._socket is not None:
            self.statistics()
            self._socket.close()
            self._socket = None
        for raw in self._apart.values():
            raw.close()
        self._apart = {}

    def _live(self) -> socket.socket:
        if self._socket is None:
            raise LinkDown(self.interface, "the link is closed")
        return self._socket

    def _open(self) -> tuple[socket.socket, dict[Port, socket.socket]]:
        raw = self._bind(Port.MAIN, RECEIVE_BUFFER)
        apart: dict[Port, socket.socket] = {}
        if not self._sieve.apart:
            return raw, apart
        try:
            for port, room in ((Port.APART, UNHURRIED_BUFFER), (Port.STRANGERS, STRANGERS_BUFFER)):
                apart[port] = self._bind(port, room)
        except BaseException:
            for one in (raw, *apart.values()):
                one.close()
            raise
        return raw, apart

    def _bind(self, port: Port, room: int) -> socket.socket:
        # With protocol 0, the socket receives nothing before it is bound, and by then it has its filter.
        raw = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            attach_filter(raw, self._program(port))
            set_receive_buffer(raw, room)
            set_send_buffer(raw, SEND_BUFFER)
            raw.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
            raw.bind((self.interface, self.ethertype))
            if self.group is not None:
                _join(raw, self.interface, self.group)
            if not _read_flags(raw, self.interface) & _IFF_UP:
                raise LinkDown(self.interface, "the interface is down")
        except OSError as error:
            raw.close()
            raise self._explain(error, 0) from error
        except BaseException:
            raw.close()
            raise
        return raw

    def _attach(self, raw: socket.socket, apart: dict[Port, socket.socket]) -> None:
        try:
            self._read_interface(raw)
        except BaseException:
            for one in (raw, *apart.values()):
                one.close()
            raise
        self.close()
        self._socket, self._apart, self._pending = raw, apart, None
        self.queue_full = False

    def _read_interface(self, raw: socket.socket) -> None:
        try:
            self._mtu = read_mtu(raw, self.interface)
            self._source = raw.getsockname()[4][:6]
        except OSError as error:
            raise self._explain(error, 0) from error
        self._broadcast_header = BROADCAST + self._source + struct.pack(">H", self.ethertype)
        if self._room != ETHERNET_HEADER + self._mtu:
            self._room = ETHERNET_HEADER + self._mtu
            # A mapping takes memory only as far as frames have filled it.
            self._slots = memoryview(mmap.mmap(-1, _SLOTS * self._room, mmap.MAP_PRIVATE))

    def _explain(self, error: OSError, length: int) -> Exception:
        """Translate an error to a LinkError, if there is one for it."""
        if error.errno in _DOWN:
            reason = "the interface is down" if error.errno == errno.ENETDOWN else _NO_INTERFACE
            return LinkDown(self.interface, reason)
        if error.errno == errno.EMSGSIZE:
            return FrameTooLong(f"{self.interface}: {length} bytes exceed the interface's MTU")
        return error


def _join(raw: socket.socket, interface: str, group: bytes) -> None:
    # struct packet_mreq: index, type, length of the address, address. The membership ends with the socket.
    request = struct.pack("=iHH8s", socket.if_nametoindex(interface), _PACKET_MR_MULTICAST, len(group), group)
    raw.setsockopt(_SOL_PACKET, _PACKET_ADD_MEMBERSHIP, request)


def _read_flags(raw: socket.socket, interface: str) -> int:
    flags: int = struct.unpack_from("=H", ask_interface(raw, interface, _SIOCGIFFLAGS))[0]
    return flags


def _read_drops(raw: socket.socket) -> int:
    drops: int = struct.unpack("=II", raw.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))[1]
    return drops
