"""The host's network interfaces: their state, and the bridge or bond that one is a port of.

The source is rtnetlink(7), which answers for this process's network namespace; sysfs shows the namespace that mounted
it. Where netlink is forbidden, as in the agent's systemd unit, sysfs is the fallback.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
import sys
from dataclasses import dataclass
from pathlib import Path

_SYSFS = Path("/sys/class/net")
_MAX_NAME = 15
# linux/netlink.h, linux/rtnetlink.h, linux/if_link.h, linux/if_arp.h, linux/if.h
_HEADER = struct.Struct("=IHHII")
_IFINFOMSG = struct.Struct("=BxHiII")
_ATTRIBUTE = struct.Struct("=HH")
_NLMSG_ERROR = 2
_NLM_F_REQUEST = 1
_NLA_TYPE_MASK = 0x3FFF
_RTM_GETLINK = 18
_IFLA_IFNAME = 3
_IFLA_MTU = 4
_IFLA_MASTER = 10
_IFLA_LINKINFO = 18
_IFLA_CARRIER = 33
_IFLA_INFO_KIND = 1
_ARPHRD_ETHER = 1
_IFF_UP = 1
OVS_DATAPATH = "ovs-system"
"""The master of all ports of Open vSwitch. It carries no frames itself."""


@dataclass(frozen=True, slots=True)
class Interface:
    """A network interface, as it was when it was read."""

    name: str
    ethernet: bool
    up: bool
    carrier: bool
    mtu: int
    kind: str
    """The kind of a virtual interface, such as "bridge" or "bond"; empty for a physical one."""
    master: str | None
    """The interface that this one is a port of."""


def interface_names() -> list[str]:
    """The names of all interfaces, sorted."""
    with contextlib.suppress(OSError):
        return sorted(name for _, name in socket.if_nameindex())
    return sorted(path.name for path in _SYSFS.glob("*") if path.is_dir())


def read_interface(name: str) -> Interface | None:
    """The interface with this name; None if there is none."""
    if not 0 < len(os.fsencode(name)) <= _MAX_NAME or "/" in name or "\0" in name:
        return None
    try:
        return _from_netlink(name)
    except OSError:
        return _from_sysfs(name)


def receiving_interface(interface: Interface) -> Interface:
    """The interface that receives the frames that arrive at this one: itself, or its topmost master."""
    # A VRF only selects a routing table, and leaves frames to its ports.
    while interface.master and (master := read_interface(interface.master)) and master.kind != "vrf":
        interface = master
    return interface


def port_fault(name: str) -> tuple[str, str] | None:
    """Reason and remedy if the interface is a port of a bridge or bond, which takes its frames; otherwise None."""
    port = read_interface(name)
    if port is None or (master := receiving_interface(port)) is port:
        return None
    if master.name == OVS_DATAPATH:
        remedy = f"set interface to its bridge (ovs-vsctl port-to-br {name})"
        return f"{name} is a port of Open vSwitch, which takes its frames", remedy
    kind = f"the {master.kind} " if master.kind in ("bridge", "bond") else ""
    return f"{name} is a port of {kind}{master.name}, which takes its frames", f'set interface = "{master.name}"'


def _from_netlink(name: str) -> Interface | None:
    """Raises OSError if netlink can't be used."""
    encoded = os.fsencode(name).ljust(_MAX_NAME + 1, b"\0")
    request = bytes(_IFINFOMSG.size) + _ATTRIBUTE.pack(_ATTRIBUTE.size + len(encoded), _IFLA_IFNAME) + encoded
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _RTM_GETLINK, _NLM_F_REQUEST, 0, 0) + request)
        reply = kernel.recv(1 << 16)  # the kernel has replied when send() returns
    if _HEADER.unpack_from(reply)[1] == _NLMSG_ERROR:
        code = -struct.unpack_from("=i", reply, _HEADER.size)[0]
        if code == errno.ENODEV:
            return None
        raise OSError(code, os.strerror(code))
    _, hardware, _, flags, _ = _IFINFOMSG.unpack_from(reply, _HEADER.size)
    attributes = parse_attributes(reply[_HEADER.size + _IFINFOMSG.size :])
    mtu, master, carrier = (
        int.from_bytes(attributes.get(key, b""), sys.byteorder) for key in (_IFLA_MTU, _IFLA_MASTER, _IFLA_CARRIER)
    )
    kind = parse_attributes(attributes.get(_IFLA_LINKINFO, b"")).get(_IFLA_INFO_KIND, b"")
    return Interface(
        name=name,
        ethernet=hardware == _ARPHRD_ETHER,
        up=bool(flags & _IFF_UP),
        carrier=bool(carrier),
        mtu=mtu,
        kind=os.fsdecode(kind.rstrip(b"\0")),
        master=socket.if_indextoname(master) if master else None,
    )


def parse_attributes(data: bytes) -> dict[int, bytes]:
    """Parse a sequence of `struct rtattr`: the values by type."""
    values, offset = {}, 0
    while offset + _ATTRIBUTE.size <= len(data):
        length, key = _ATTRIBUTE.unpack_from(data, offset)
        values[key & _NLA_TYPE_MASK] = data[offset + _ATTRIBUTE.size : offset + length]
        offset += max(_ATTRIBUTE.size, (length + 3) & ~3)
    return values


def _from_sysfs(name: str) -> Interface | None:
    directory = _SYSFS / name

    def read(attribute: str) -> str:
        try:
            return os.fsdecode((directory / attribute).read_bytes()).strip()
        except OSError:
            return ""

    if not (hardware := read("type")):
        return None
    device_type = read("uevent").partition("DEVTYPE=")[2].partition("\n")[0]
    master = directory / "master"
    return Interface(
        name=name,
        ethernet=int(hardware) == _ARPHRD_ETHER,
        up=bool(int(read("flags") or "0", 16) & _IFF_UP),
        carrier=read("carrier") == "1",
        mtu=int(read("mtu") or "0"),
        kind="" if os.path.exists(directory / "device") else device_type or "virtual",
        master=os.path.basename(os.path.realpath(master)) if os.path.exists(master) else None,
    )
