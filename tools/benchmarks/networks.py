"""The lab for a scenario's conditions: a bridge or a router, with or without offloads."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.measure import ROUTED, Conditions
from l2sync.cli.demo.lab import Host, Lab, LabError, command_output
from tests.rig.routed_lab import RoutedLab

_COALESCING = {"gro_flush_timeout": 50_000, "napi_defer_hard_irqs": 1}
"""A veth has no interrupt coalescing. Without these settings, GRO would see one packet at a time."""


@contextmanager
def open_lab(conditions: Conditions) -> Iterator[Lab]:
    """A lab with the sender and the receivers, still without loss. Raises LabError."""
    hosts, rate, mtu = conditions.receivers + 1, conditions.rate, conditions.mtu
    if conditions.network == ROUTED:
        lab: Lab = RoutedLab(hosts, rate=rate, mtu=mtu, rtt=conditions.rtt_ms / 1000)
    else:
        lab = Lab(hosts, rate=rate, mtu=mtu, addresses=True)
    with lab:
        if not conditions.offloads:
            for host in lab.hosts:
                _disable_offloads(host)
        yield lab


def _disable_offloads(host: Host) -> None:
    """Imitate a plain card: the kernel segments UDP when it sends, and merges single packets by GRO when it receives.

    Otherwise up to 64 kB cross the lab as one packet, as between containers.
    """
    if shutil.which("ethtool") is None:
        raise LabError("turning offloads off needs ethtool; tools/bench --install installs it")
    in_host, in_switch = (["ip", "netns", "exec", namespace] for namespace in (host.namespace, host.lab.bridge))
    command_output([*in_host, "ethtool", "-K", host.interface, "tx-udp-segmentation", "off", "gro", "on"])
    command_output([*in_switch, "ethtool", "-K", host.port, "tx-udp-segmentation", "off", "tso", "off"])
    for name, value in _COALESCING.items():
        command_output([*in_host, "tee", f"/sys/class/net/{host.interface}/{name}"], str(value))
