"""Reading the host's interfaces, by netlink and from sysfs, and what `init` proposes."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from l2sync.cli.demo.lab import Host, Lab, ip
from l2sync.cli.setup.host_checks import likely_interfaces
from l2sync.link.ethernet.interfaces import interface_names, port_fault, read_interface

pytestmark = [pytest.mark.root, pytest.mark.slow]
FAULT = ("eth0 is a port of the bridge br-lan, which takes its frames", 'set interface = "br-lan"')
WITHOUT_NETLINK = """
import errno, socket
from l2sync.link.ethernet.interfaces import interface_names, port_fault, read_interface
def forbidden(*arguments):
    raise OSError(errno.EAFNOSUPPORT, "as with RestrictAddressFamilies")
socket.socket = socket.if_nameindex = forbidden
print([interface_names(), port_fault("eth0"), port_fault("br-lan"), read_interface("eth9"), read_interface("eth0").mtu])
"""


@pytest.fixture(scope="module")
def hypervisor() -> Iterator[Host]:
    with Lab(1) as lab:
        (host,) = lab.hosts
        ip(host.namespace, "link add br-lan type bridge")
        ip(host.namespace, "link set eth0 mtu 1400 master br-lan")
        yield host


def test_interfaces_are_those_of_the_namespace_whatever_sysfs_shows(hypervisor: Host) -> None:
    with hypervisor.entered():
        assert {"br-lan", "eth0", "lo"} <= set(interface_names())
        port, bridge, loopback = map(read_interface, ("eth0", "br-lan", "lo"))
        assert (port.ethernet, port.up, port.mtu, port.kind, port.master) == (True, True, 1400, "veth", "br-lan")
        assert (bridge.up, bridge.kind, bridge.master) == (False, "bridge", None)
        assert not loopback.ethernet
        assert not any(map(read_interface, ("eth9", "", ".", "../net/lo", "x" * 99, "lo\0", "\udcff")))


def test_a_port_is_a_fault_and_its_master_is_proposed(hypervisor: Host) -> None:
    with hypervisor.entered():
        assert (port_fault("eth0"), port_fault("br-lan"), port_fault("eth9")) == (FAULT, None, None)
        assert likely_interfaces() == ["br-lan"]


def test_sysfs_gives_the_same_where_netlink_is_forbidden(hypervisor: Host) -> None:
    printed = hypervisor.run([sys.executable, "-c", WITHOUT_NETLINK], capture_output=True, text=True, check=True).stdout
    with hypervisor.entered():
        assert printed == f"{[interface_names(), FAULT, None, None, 1400]}\n"
