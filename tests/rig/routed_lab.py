"""Virtual hosts that only a router joins, as in a cloud: no broadcast or multicast reaches another host."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from l2sync.cli.demo.delay_lines import DelayLines
from l2sync.cli.demo.lab import Host, Lab, LabError, command_output, entered, ip, quiet_ipv6, remove_namespace

_GATEWAY = 254
_LINE_IN, _LINE_OUT = "line0", "line1"
_LINE_TABLE = 100


class RoutedLab(Lab):
    """A `Lab` whose ``bridge`` is a router. Host 2 has 10.90.2.1/24, or with ``ipv6`` only fd77:0:0:2::1/64.

    ``rtt``: the round-trip time between any two hosts (s). Delay and loss come from a `DelayLines` line, before which
    the kernel segments. So single datagrams are lost, where nftables would drop all segments of one send call.
    """

    def __init__(self, hosts: int, *, rate: float = 0, mtu: int = 1500, rtt: float = 0, ipv6: bool = False) -> None:
        super().__init__(hosts, rate=rate, mtu=mtu)
        self._rtt, self._ipv6 = rtt, ipv6
        self._line: DelayLines | None = None
        self._nat_boxes: list[str] = []

    def connect(self, host: Host) -> None:
        """Connect a host to the router, in a subnet of its own."""
        if self._ipv6:
            enable_ipv6(host.namespace)
        self._add_cable(host)
        ip(self.bridge, f"link set {host.port} up", f"addr add {self._prefixed(host, _GATEWAY)} dev {host.port}")
        ip(self.bridge, f"{self._family} rule add iif {host.port} table {_LINE_TABLE}")
        self.renumber(host, 1)
        if self.rate:
            self._shape(host)

    def renumber(self, host: Host, suffix: int) -> None:
        """Replace a host's address by another one of its subnet."""
        self._configure(host.namespace, host, suffix)
        host.address = self._address(host, suffix)

    def put_behind_nat(self, host: Host, *, random_ports: bool) -> None:
        """Give a host a private IPv4 address, and its public one to a NAT box that admits only replies.

        ``random_ports``: each destination sees another source port, so two such hosts never reach each other.
        """
        box, inside = f"{self.name}-nat{host.number}", host.interface
        self._nat_boxes.append(box)
        ip(None, f"netns add {box}")
        quiet_ipv6(box)
        set_sysctl(box, "ipv4/ip_forward", 1)
        ip(host.namespace, f"link set {inside} netns {box}", f"link add {inside} type veth peer name lan netns {box}")
        self._configure(box, host, 1)
        ip(box, "link set lan up", "addr add 192.168.0.1/24 dev lan")
        ip(host.namespace, f"link set {inside} up", f"addr add 192.168.0.2/24 dev {inside}")
        ip(host.namespace, "route add default via 192.168.0.1")
        ports = "fully-random" if random_ports else ""
        _set_chain(box, "source_nat", "nat hook postrouting", f'oifname "{inside}" masquerade {ports}')
        _set_chain(box, "closed", "filter hook input", "drop")

    def narrow(self, host: Host, mtu: int) -> None:
        """Lower the MTU of the router's route to one host. The host's interface keeps its MTU."""
        ip(self.bridge, f"route replace {host.address} dev {host.port} mtu lock {mtu}")

    def drop_icmp_and_fragments(self) -> None:
        """Make a path MTU black hole: the router reports no errors, and the hosts take no fragments."""
        errors = "icmp type destination-unreachable drop", "icmpv6 type packet-too-big drop"
        _set_chain(self.bridge, "no_icmp", "filter hook output", *errors)
        fragments = "ip frag-off & 0x3fff != 0 drop", "exthdr frag exists drop"
        for host in self.hosts:
            _set_chain(host.namespace, "no_fragments", "filter hook prerouting", *fragments)

    def lose(self, probability: float, *, to: Iterable[Host] | None = None, ethertype: int | None = None) -> None:
        """Drop each packet between any two hosts with this probability. 0 ends all loss."""
        if to is not None or ethertype is not None:
            raise LabError("the router loses packets of all hosts and protocols alike")
        if self._line is None:
            self._line = DelayLines([((self.bridge, _LINE_IN), (self.bridge, _LINE_OUT))])
            ip(self.bridge, *(f"link set {end} mtu {self.mtu} txqueuelen 10000 up" for end in (_LINE_IN, _LINE_OUT)))
            ip(self.bridge, f"{self._family} route add default dev {_LINE_IN} table {_LINE_TABLE}")
        self._line.set(0, 0, delay=self._rtt / 2, loss=probability)

    def split(self, *hosts: Host, one_way: bool = False) -> None:
        """Silently drop all packets between these hosts and all others, as `Lab.split` does."""
        inside = ", ".join(f'"{host.port}"' for host in hosts)
        outside = ", ".join(f'"{host.port}"' for host in self.hosts if host not in hosts)
        ways = [(outside, inside)] if one_way else [(outside, inside), (inside, outside)]
        rules = [f"iifname {{ {one} }} fib daddr oifname {{ {other} }} drop" for one, other in ways if one and other]
        _set_chain(self.bridge, "split", "filter hook prerouting", *rules)

    def set_bottleneck(self, host: Host, rate: float, queue_s: float) -> None:
        """Limit the router's port to a host to ``rate`` Mbit/s, behind a tail-drop queue of so many seconds."""
        per_second = rate * 1e6 / 8
        burst, limit = max(2 * self.mtu, round(per_second * 0.002)), max(4 * self.mtu, round(per_second * queue_s))
        shape = f"qdisc replace dev {host.port} root tbf rate {round(rate * 1e6)}bit burst {burst} limit {limit}"
        command_output(["tc", "-n", self.bridge, *shape.split()])

    def remove(self) -> None:
        """End all processes, and remove everything."""
        try:
            super().remove()
        finally:
            while self._nat_boxes:
                remove_namespace(self._nat_boxes.pop())
            if self._line is not None:
                self._line.close()
                self._line = None

    def _build_switch(self) -> None:
        ip(self.bridge, "link set lo up")
        if self._ipv6:
            enable_ipv6(self.bridge)
        set_sysctl(self.bridge, "ipv6/conf/all/forwarding" if self._ipv6 else "ipv4/ip_forward", 1)
        for scope in ("all", "default"):
            set_sysctl(self.bridge, f"ipv4/conf/{scope}/rp_filter", 0)  # packets of all subnets come out of the line
        if self._rtt:
            self.lose(0)

    @property
    def _family(self) -> str:
        return "-6" if self._ipv6 else "-4"

    def _address(self, host: Host, suffix: int) -> str:
        return f"fd77:0:0:{host.number}::{suffix}" if self._ipv6 else f"10.90.{host.number}.{suffix}"

    def _prefixed(self, host: Host, suffix: int) -> str:
        return f"{self._address(host, suffix)}/{64 if self._ipv6 else 24}"

    def _configure(self, namespace: str, host: Host, suffix: int) -> None:
        ip(
            namespace,
            f"link set {host.interface} up",
            f"addr flush dev {host.interface} scope global",
            f"addr add {self._prefixed(host, suffix)} dev {host.interface}",
            f"route replace default via {self._address(host, _GATEWAY)}",
        )


def enable_ipv6(namespace: str, *interfaces: str) -> None:
    """Enable IPv6 on these interfaces and on future ones. Their addresses are usable at once."""
    for scope in ("default", "lo", *interfaces):
        set_sysctl(namespace, f"ipv6/conf/{scope}/accept_dad", 0)
        set_sysctl(namespace, f"ipv6/conf/{scope}/disable_ipv6", 0)


def set_sysctl(namespace: str, name: str, value: int) -> None:
    """Set a variable below /proc/sys/net in a namespace."""
    with entered(namespace):
        Path("/proc/sys/net", name).write_text(str(value))


def _set_chain(namespace: str, name: str, hook: str, *rules: str) -> None:
    """Replace an nftables table that has one base chain."""
    table = f"table inet l2s_{name}"
    lines = [f"{table} {{}}", f"delete {table}", f"{table} {{ chain only {{", f"type {hook} priority 0", *rules]
    command_output(["ip", "netns", "exec", namespace, "nft", "-f", "-"], "\n".join([*lines, "}", "}\n"]))
