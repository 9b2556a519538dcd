"""Segments of virtual hosts, each a `Lab` with a router. Wide links with a delay, a rate and loss join all pairs.

Hosts of different segments reach each other by IP alone, as in two racks or two data centres. Frames stay on their
segment.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network
from itertools import combinations
from pathlib import Path
from types import TracebackType
from typing import Self

from .delay_lines import DelayLines
from .lab import Host, Lab, LabError, command_output, entered, ip, quiet_ipv6, remove_namespace

_QUEUE_S = 0.1
"""Seconds that packets wait in a router at most, before it drops more of them."""


@dataclass(slots=True)
class Way:
    """How a wide link treats packets in one direction. ``delay``: seconds one way. ``rate``: Mbit/s; 0 is unlimited."""

    delay: float = 0.02
    rate: float = 50.0
    loss: float = 0.0


class WideLink:
    """The routed link between two segments, which are named by their numbers."""

    def __init__(self, lines: DelayLines, number: int, ends: tuple[int, int], routers: tuple[str, str]) -> None:
        self.ends, self.device = ends, f"wide{number}"
        self._lines, self._number, self._routers = lines, number, routers
        self._ways = [Way(), Way()]
        self._is_cut = False

    def set(self, *, delay: float | None = None, rate: float | None = None, loss: float | None = None) -> None:
        """Change the link in both directions. What is None stays."""
        for segment in self.ends:
            self.set_from(segment, delay=delay, rate=rate, loss=loss)

    def set_from(
        self, segment: int, *, delay: float | None = None, rate: float | None = None, loss: float | None = None
    ) -> None:
        """Change the link for packets that come from one of its segments."""
        end = self.ends.index(segment)
        way = self._ways[end]
        way.delay = way.delay if delay is None else delay
        way.loss = way.loss if loss is None else loss
        if rate is not None:
            way.rate = rate
            self._shape(end)
        self._tell(end)

    def cut(self) -> None:
        """Drop all packets from now on. Nobody is told of it."""
        self._is_cut = True
        self._tell(0)
        self._tell(1)

    def mend(self) -> None:
        """End the cut."""
        self._is_cut = False
        self._tell(0)
        self._tell(1)

    def sent_from(self, segment: int) -> int:
        """The bytes of all IP packets from this segment that the link has taken since it was made."""
        router = self._routers[self.ends.index(segment)]
        (link,) = json.loads(command_output(["ip", "-n", router, "-s", "-j", "link", "show", "dev", self.device]))
        return int(link["stats64"]["tx"]["bytes"])

    def _tell(self, end: int) -> None:
        way = self._ways[end]
        self._lines.set(self._number, end, delay=way.delay, loss=1.0 if self._is_cut else way.loss)

    def _shape(self, end: int) -> None:
        rate = self._ways[end].rate * 1e6
        where = ["tc", "-n", self._routers[end], "qdisc", "replace", "dev", self.device, "root"]
        # The bucket holds the bytes of 2 ms, because the timer's resolution would lower the rate otherwise.
        bucket = max(4000, round(rate / 8 * 0.002))
        limit = max(65_536, round(rate / 8 * _QUEUE_S))
        shape = f"tbf rate {round(rate)}bit burst {bucket} limit {limit}" if rate else "pfifo limit 10000"
        command_output([*where, *shape.split()])


class JoinedLab:
    """Segments with so many hosts each, which are numbered through. Segment 2 has the addresses 10.80.2.1 and so on.

    ``delay``, ``rate`` and ``loss`` are of all wide links, in each direction: see `Way`.
    """

    def __init__(self, hosts: Sequence[int], *, delay: float = 0.02, rate: float = 50.0, loss: float = 0.0) -> None:
        self._hosts, self._way = hosts, Way(delay, rate, loss)
        self._stack = contextlib.ExitStack()
        self.segments: list[Lab] = []
        self.links: list[WideLink] = []
        self._lines: DelayLines | None = None

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            for number, hosts in enumerate(self._hosts):
                network = IPv4Network(f"10.80.{number}.0/24")
                lab = Lab(hosts, addresses=True, network=network, first=len(self.hosts))
                self.segments.append(stack.enter_context(lab))
                stack.callback(remove_namespace, _router(lab))
                self._add_router(lab)
            if len(self.segments) > 1:
                self._join(stack)
            self._stack = stack.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stack.close()

    @property
    def hosts(self) -> list[Host]:
        """All hosts, segment by segment."""
        return [host for lab in self.segments for host in lab.hosts]

    def link(self, one: int, other: int) -> WideLink:
        """The wide link between two segments."""
        return next(link for link in self.links if set(link.ends) == {one, other})

    def keep(self) -> None:
        """Leave all running after the program's end. `lab.sweep(kept=True)` removes it."""
        if self._lines is not None:
            self._lines.keep()
        for lab in self.segments:
            lab.keep()
        self._stack.pop_all()

    def _add_router(self, lab: Lab) -> None:
        router, gateway = _router(lab), lab.network[254]
        ip(None, f"netns add {router}")
        quiet_ipv6(router)
        with entered(router):
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        ip(None, f"link add router netns {lab.bridge} type veth peer name lan netns {router}")
        ip(lab.bridge, "link set router master br0 up")
        ip(router, "link set lo up", "link set lan up", f"addr add {gateway}/24 dev lan")
        for host in lab.hosts:
            ip(host.namespace, f"route add default via {gateway}")

    def _join(self, stack: contextlib.ExitStack) -> None:
        pairs = list(combinations(range(len(self.segments)), 2))
        routers = [_router(lab) for lab in self.segments]
        ends = [((routers[one], f"wide{n}"), (routers[other], f"wide{n}")) for n, (one, other) in enumerate(pairs)]
        try:
            self._lines = DelayLines(ends)
        except OSError as error:
            raise LabError(str(error)) from None
        stack.callback(self._lines.close)
        for number, (one, other) in enumerate(pairs):
            for here, there in ((one, other), (other, one)):
                device = f"wide{number}"
                ip(routers[here], f"link set {device} txqueuelen 10000 up")
                ip(routers[here], f"route add {self.segments[there].network} dev {device}")
            link = WideLink(self._lines, number, (one, other), (routers[one], routers[other]))
            link.set(delay=self._way.delay, rate=self._way.rate, loss=self._way.loss)
            self.links.append(link)


def _router(lab: Lab) -> str:
    """The namespace of a segment's router."""
    return f"{lab.name}-router"
