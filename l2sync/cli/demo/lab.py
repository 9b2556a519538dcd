"""A segment of virtual hosts on this machine: network namespaces that are joined by a bridge.

It needs root, which may be that of a user namespace.

Everything, also the bridge, is in namespaces of its own, named `l2s-PID-N-…`. So the machine's network isn't touched,
labs can run in parallel, and everything goes with the namespaces. A lab is a context manager. It also cleans up after
errors and signals. `sweep` removes what a killed process has left.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from pathlib import Path
from types import FrameType, TracebackType
from typing import Any, Self

INTERFACE = "eth0"
"""The name of the interface in each host."""

NETWORK = IPv4Network("10.77.0.0/16")
_NAMESPACES = Path("/run/netns")
_KEPT = Path("/run/l2sync-labs")
_NAME = re.compile(r"(l2s-(\d+)-\d+)-\w+")
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_CLONE_NEWNET = 0x40000000
_PATIENCE = 5.0
_numbers = itertools.count(1)


class LabError(Exception):
    """The lab can't be built or changed. The text names the command and its error."""


@dataclass(frozen=True, slots=True)
class Traffic:
    """Bytes and frames of one host's port since its creation, as the bridge counts them."""

    sent: int
    received: int
    frames_sent: int
    frames_received: int


@dataclass(slots=True)
class Host:
    """One virtual host: a network namespace with one interface."""

    lab: Lab = field(repr=False)
    number: int
    namespace: str
    address: str | None
    """The IPv4 address, if the lab gives addresses. l2sync itself needs none."""
    interface: str = INTERFACE

    @property
    def port(self) -> str:
        """The name of the bridge's port for this host."""
        return f"p{self.number}"

    def popen(self, command: Sequence[str | os.PathLike[str]], **options: Any) -> subprocess.Popen[Any]:
        """Start a command in the host, in a session of its own. The lab ends it at the latest."""
        options.setdefault("start_new_session", True)
        process = subprocess.Popen(["ip", "netns", "exec", self.namespace, *command], **options)
        self.lab.processes.append(process)
        return process

    def run(self, command: Sequence[str | os.PathLike[str]], **options: Any) -> subprocess.CompletedProcess[Any]:
        """Run a command in the host, and wait for it. Options are as for `subprocess.run`."""
        return subprocess.run(["ip", "netns", "exec", self.namespace, *command], **options)

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Put the calling thread into the host. Sockets that it opens meanwhile stay in the host."""
        with entered(self.namespace):
            yield

    def shaped_bytes(self) -> int:
        """The bytes that the host has sent since the lab has a rate, with the headers of each offloaded segment."""
        shown = command_output(["tc", "-n", self.namespace, "-s", "-j", "qdisc", "show", "dev", self.interface, "root"])
        return int(json.loads(shown)[0]["bytes"])

    def pull_cable(self) -> None:
        """Pull the host's cable. The interface loses its carrier, but stays up."""
        ip(self.lab.bridge, f"link set {self.port} down")

    def plug_cable(self) -> None:
        """Plug the host's cable in again."""
        ip(self.lab.bridge, f"link set {self.port} up")

    def interface_down(self) -> None:
        """Set the interface down, as an administrator would."""
        ip(self.namespace, f"link set {self.interface} down")

    def interface_up(self) -> None:
        """Set the interface up again. It keeps its address."""
        ip(self.namespace, f"link set {self.interface} up")

    def remove_interface(self) -> None:
        """Remove the interface, like a USB adapter that is unplugged."""
        ip(self.namespace, f"link del {self.interface}")

    def restore_interface(self) -> None:
        """Create a new interface with the same name and a new address, on the same port."""
        self.lab.connect(self)


class Lab:
    """Virtual hosts on one bridge.

    ``rate``: the rate of each port in each direction (Mbit/s); 0 is unlimited. ``mtu``: the MTU of all interfaces.
    ``addresses``: whether hosts get IPv4 addresses with a broadcast address, for tools that need them. They are of the
    ``network``. ``first``: the number of the first host.
    """

    def __init__(
        self,
        hosts: int = 0,
        *,
        rate: float = 0,
        mtu: int = 1500,
        addresses: bool = False,
        network: IPv4Network = NETWORK,
        first: int = 0,
    ) -> None:
        self.rate, self.mtu, self.addresses, self.network = rate, mtu, addresses, network
        self.name = f"l2s-{os.getpid()}-{next(_numbers)}"
        self.bridge = f"{self.name}-bridge"
        self.first = first
        self.hosts: list[Host] = []
        self.processes: list[subprocess.Popen[Any]] = []
        self._wanted = hosts
        self._former: dict[signal.Signals, Any] = {}
        self._built = False

    def __enter__(self) -> Self:
        check_prerequisites()
        sweep()
        self._take_signals()
        try:
            self._build()
        except BaseException:
            self.remove()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.remove()

    def add_host(self) -> Host:
        """Add a host, and connect it to the bridge."""
        place = len(self.hosts)
        number = self.first + place
        address = str(self.network[place + 1]) if self.addresses else None
        host = Host(self, number, f"{self.name}-h{number}", address)
        ip(None, f"netns add {host.namespace}")
        self.hosts.append(host)
        quiet_ipv6(host.namespace)
        ip(host.namespace, "link set lo up")
        self.connect(host)
        return host

    def connect(self, host: Host) -> None:
        """Connect a host without a cable to the bridge."""
        self._add_cable(host)
        ip(self.bridge, f"link set {host.port} master br0 up")
        commands = [f"link set {host.interface} up"]
        if host.address is not None:
            commands.append(f"addr add {host.address}/{self.network.prefixlen} brd + dev {host.interface}")
        ip(host.namespace, *commands)
        if self.rate:
            self._shape(host)

    def shape(self, rate: float) -> None:
        """Limit each port to `rate` Mbit/s in each direction. 0 removes the limit."""
        self.rate = rate
        for host in self.hosts:
            self._shape(host)

    def set_mtu(self, mtu: int) -> None:
        """Change the MTU of all interfaces and of the bridge."""
        self.mtu = mtu
        for host in self.hosts:
            ip(self.bridge, f"link set {host.port} mtu {mtu}")
            ip(host.namespace, f"link set {host.interface} mtu {mtu}")

    def narrow(self, host: Host, mtu: int) -> None:
        """Let the bridge drop longer frames to one host. The host's interface keeps its MTU."""
        ip(self.bridge, f"link set {host.port} mtu {mtu}")

    def isolate(self, *hosts: Host) -> None:
        """Isolate these hosts from each other, as in a private VLAN. They still reach all other hosts."""
        for host in hosts:
            command_output(["bridge", "-n", self.bridge, "link", "set", "dev", host.port, "isolated", "on"])

    def lose(self, probability: float, *, to: Iterable[Host] | None = None, ethertype: int | None = None) -> None:
        """Drop each frame with this probability, for each receiver independently. 0 ends all loss.

        `to`: the receivers, by default all. `ethertype`: drop only frames of this protocol.
        """
        rules = ["table bridge l2s {}", "delete table bridge l2s"]  # so that deleting it cannot fail
        if probability:
            ports = ", ".join(f'"{host.port}"' for host in (self.hosts if to is None else to))
            kind = "" if ethertype is None else f"ether type {ethertype:#06x} "
            parts = round(probability * 100_000)
            chance = f"numgen random mod 100000 < {parts}" if parts < 100_000 else ""
            rules += ["table bridge l2s { chain loss {", "type filter hook forward priority 0"]
            rules += [f"oifname {{ {ports} }} {kind}{chance} drop", "}", "}"]
        command_output(["ip", "netns", "exec", self.bridge, "nft", "-f", "-"], "\n".join(rules) + "\n")

    def split(self, *hosts: Host, one_way: bool = False) -> None:
        """Drop all frames between these hosts and all others. Without hosts: end the split.

        ``one_way``: the others still hear these hosts.
        """
        rules = ["table bridge l2s_split {}", "delete table bridge l2s_split"]
        inside = ", ".join(f'"{host.port}"' for host in hosts)
        outside = ", ".join(f'"{host.port}"' for host in self.hosts if host not in hosts)
        if inside and outside:
            rules += ["table bridge l2s_split { chain split {", "type filter hook forward priority 0"]
            rules += [f"iifname {{ {outside} }} oifname {{ {inside} }} drop"]
            rules += [] if one_way else [f"iifname {{ {inside} }} oifname {{ {outside} }} drop"]
            rules += ["}", "}"]
        command_output(["ip", "netns", "exec", self.bridge, "nft", "-f", "-"], "\n".join(rules) + "\n")

    def throttle(self, broadcast: int | None = None, multicast: int | None = None) -> None:
        """Limit the broadcast and multicast frames of all hosts together (kbit/s), like a switch's storm control.

        0: none pass. None: all pass.
        """
        rules = ["table bridge l2s_storm {}", "delete table bridge l2s_storm"]
        limits = ((broadcast, "broadcast"), (multicast, "multicast"))
        over = "limit rate over {} bytes/second burst 4 kbytes drop"
        drops = [
            f"meta pkttype {kind} " + (over.format(limit * 125) if limit else "drop")
            for limit, kind in limits
            if limit is not None
        ]
        if drops:
            hook = "type filter hook prerouting priority 0"
            rules += ["table bridge l2s_storm { chain storm {", hook, *drops, "}", "}"]
        command_output(["ip", "netns", "exec", self.bridge, "nft", "-f", "-"], "\n".join(rules) + "\n")

    def traffic(self) -> list[Traffic]:
        """The traffic of each host, in the hosts' order. Headers that offloading saves are not counted."""
        answer = command_output(["ip", "-n", self.bridge, "-s", "-j", "link", "show", "type", "veth"])
        ports = {link["ifname"]: link["stats64"] for link in json.loads(answer)}
        return [
            Traffic(
                sent=ports[host.port]["rx"]["bytes"],
                received=ports[host.port]["tx"]["bytes"],
                frames_sent=ports[host.port]["rx"]["packets"],
                frames_received=ports[host.port]["tx"]["packets"],
            )
            for host in self.hosts
        ]

    def remove(self) -> None:
        """End all processes in the hosts, and remove everything. Signals are blocked meanwhile. It may be repeated."""
        before = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        try:
            _end(self.processes)
            names = [self.bridge, *(host.namespace for host in self.hosts)] if self._built else []
            for name in names:
                remove_namespace(name)
            self.processes.clear()
            self.hosts.clear()
            self._built = False
        finally:
            self._give_signals_back()
            signal.pthread_sigmask(signal.SIG_SETMASK, before)

    def keep(self) -> None:
        """Leave the lab running after the program's end, so that it can be examined. `sweep(kept=True)` removes it."""
        self._give_signals_back()
        _KEPT.mkdir(exist_ok=True)
        (_KEPT / self.name).touch()
        self.processes.clear()
        self.hosts = []
        self._built = False

    def _build(self) -> None:
        self._built = True
        ip(None, f"netns add {self.bridge}")
        quiet_ipv6(self.bridge)
        self._build_switch()
        for _ in range(self._wanted):
            self.add_host()

    def _build_switch(self) -> None:
        ip(self.bridge, "link add br0 type bridge stp_state 0 forward_delay 0 mcast_snooping 0", "link set br0 up")

    def _add_cable(self, host: Host) -> None:
        ip(
            None,
            f"link add {host.port} netns {self.bridge} mtu {self.mtu} type veth "
            f"peer name {host.interface} netns {host.namespace} mtu {self.mtu}",
        )

    def _shape(self, host: Host) -> None:
        for namespace, interface in ((host.namespace, host.interface), (self.bridge, host.port)):
            if not self.rate:
                subprocess.run(
                    ["tc", "-n", namespace, "qdisc", "del", "dev", interface, "root"], capture_output=True, check=False
                )
                continue
            # The bucket holds the bytes of 2 ms, because the timer's resolution would lower the rate otherwise. The
            # queue is as long as that of a network card or a switch.
            bucket = max(16_384, 2 * self.mtu, round(self.rate * 1e6 / 8 * 0.002))
            limit = max(1 << 20, 4 * bucket)
            shape = f"tbf rate {round(self.rate * 1e6)}bit burst {bucket} limit {limit}"
            command_output(["tc", "-n", namespace, "qdisc", "replace", "dev", interface, "root", *shape.split()])

    def _take_signals(self) -> None:
        # A signal raises SystemExit instead of ending the process at once, so that the lab is removed.
        def unwind(number: int, frame: FrameType | None) -> None:
            raise SystemExit(128 + number)

        for number in (signal.SIGTERM, signal.SIGHUP):
            with contextlib.suppress(ValueError):  # handlers can only be set in the main thread
                if signal.getsignal(number) is signal.SIG_DFL:
                    self._former[number] = signal.signal(number, unwind)

    def _give_signals_back(self) -> None:
        for number, former in self._former.items():
            with contextlib.suppress(ValueError):
                signal.signal(number, former)
        self._former.clear()


def check_prerequisites() -> None:
    """Check that this user can build a lab on this machine. Raises LabError with the remedy."""
    if os.geteuid() != 0:
        raise LabError("network namespaces need root: run this with sudo")
    check_programs()


def check_programs() -> None:
    """Check that the programs for a lab are in PATH. Raises LabError with the remedy."""
    if missing := [program for program in ("ip", "tc") if shutil.which(program) is None]:
        raise LabError(f"not installed: {' and '.join(missing)}; on Debian and Ubuntu, run: sudo apt install iproute2")


def sweep(kept: bool = False) -> list[str]:
    """Remove the namespaces of labs whose process has ended, with all processes in them; returns their names.

    ``kept``: remove also the labs that `Lab.keep` has left.
    """
    removed = []
    for path in sorted(_NAMESPACES.glob("l2s-*")):
        match = _NAME.fullmatch(path.name)
        if match is None or Path(f"/proc/{match[2]}").exists():
            continue
        if (_KEPT / match[1]).exists() and not kept:
            continue
        remove_namespace(path.name)
        removed.append(path.name)
    if kept and _KEPT.exists():
        for marker in _KEPT.iterdir():
            if not any(_NAMESPACES.glob(f"{marker.name}-*")):
                marker.unlink()
    return removed


def remove_labs(pid: int) -> None:
    """Remove the namespaces of one process's labs, with all processes in them."""
    for path in _NAMESPACES.glob(f"l2s-{pid}-*"):
        remove_namespace(path.name)


@contextlib.contextmanager
def entered(namespace: str) -> Iterator[None]:
    """Put the calling thread into a named network namespace, and back at the end."""
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        _set_namespace(_NAMESPACES / namespace)
        try:
            yield
        finally:
            _set_namespace(home)
    finally:
        os.close(home)


def _set_namespace(where: Path | int) -> None:
    descriptor = where if isinstance(where, int) else os.open(where, os.O_RDONLY | os.O_CLOEXEC)
    try:
        # os.setns came with Python 3.12 only.
        if ctypes.CDLL(None, use_errno=True).setns(descriptor, _CLONE_NEWNET) != 0:
            raise LabError(f"setns {where}: {os.strerror(ctypes.get_errno())}")
    finally:
        if not isinstance(where, int):
            os.close(descriptor)


def _end(processes: Sequence[subprocess.Popen[Any]]) -> None:
    running = [process for process in processes if process.poll() is None]
    for process in running:
        process.terminate()
    deadline = time.monotonic() + _PATIENCE
    for process in running:
        try:
            process.wait(max(0.01, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def remove_namespace(name: str) -> None:
    """End all processes in a namespace, then remove it. With a process in it, it would live on without a name."""
    if not (_NAMESPACES / name).exists():
        return
    listed = subprocess.run(["ip", "netns", "pids", name], capture_output=True, text=True, check=False).stdout
    for pid in map(int, listed.split()):
        if pid != os.getpid():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)


def quiet_ipv6(namespace: str) -> None:
    """Disable IPv6, because the frames of its neighbour discovery would be counted."""
    with entered(namespace):
        for scope in ("all", "default"):
            with contextlib.suppress(FileNotFoundError):
                Path(f"/proc/sys/net/ipv6/conf/{scope}/disable_ipv6").write_text("1")


def ip(namespace: str | None, *commands: str) -> None:
    """Run commands of `ip`, in a namespace or (None) outside. Raises LabError."""
    where = [] if namespace is None else ["-n", namespace]
    for command in commands:
        command_output(["ip", *where, *command.split()])


def command_output(command: list[str], text: str | None = None) -> str:
    """Run a command with this input; returns its output. Raises LabError."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LabError(f"{' '.join(command)}: {(done.stderr or done.stdout).strip()}")
    return done.stdout
