"""Hosts that only a router joins, under the real units: the set-up, the socket unit, and the resolver."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from tests.rig.routed_lab import RoutedLab

from .conftest import INSTALL_LINE, Hosts
from .invitations import provide_ssh, without_terminal
from .machine import Machine, check_warnings
from .name_server import NAME_SERVER, name_server

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
CONFIG = "/etc/l2sync/l2sync.toml"
FIRST = "l2sync init --cluster web --tree www=/srv/www --udp --start"
JOIN = "ssh web1 l2sync invite | l2sync init --invite - --start"
APPLY = "l2sync service enable agent"
DATAGRAMS = "while :; do echo >/dev/udp/10.90.0.1/5560; sleep 0.01; done"


@contextmanager
def installed(hosts: Hosts, lab: RoutedLab, prefix: str) -> Iterator[list[Machine]]:
    """A machine in each host of the lab, after its first line."""
    with ExitStack() as stack:
        machines = []
        for host in lab.hosts:
            machines.append(machine := hosts.add_routed(f"{prefix}{host.number + 1}", host.namespace, NAME_SERVER))
            stack.callback(machine.halt)
            machine.do(INSTALL_LINE)
        yield machines


def udp_ports(host: Machine) -> list[int]:
    return [int(port) for port in re.findall(r":(\d+) ", host.do("ss -Huln"))]


def check_sync(origin: Machine, *others: Machine) -> None:
    origin.until("l2sync status", f"IN SYNC on {1 + len(others)}")
    checksum = origin.do("head -c 1M /dev/urandom | tee /srv/www/data | sha256sum")
    for host in others:
        host.until("sha256sum </srv/www/data", checksum)


def test_three_routed_hosts_from_nothing_in_six_lines(hosts: Hosts) -> None:
    with RoutedLab(3) as lab, installed(hosts, lab, "routed") as (first, second, third):
        third.do("mkdir /srv/www && echo mine >/srv/www/mine")
        assert "reach UDP port 5560" in first.do(FIRST)
        provide_ssh(second, first)
        assert "IN SYNC on 2" in second.do(JOIN)
        provide_ssh(third, first)
        assert re.search(r"only here +1 ", third.do(without_terminal(JOIN))), "the preview"
        first.until("cat /srv/www/mine", "mine\n")
        check_sync(second, first, third)
        assert udp_ports(first) == [5560] and check_warnings(first) == []

        first.do("systemctl stop l2sync")
        third.do("echo later >/srv/www/mine")
        second.until("cat /srv/www/mine", "later")
        assert udp_ports(first) == [] and first.run("systemctl is-active l2sync").stdout == "inactive\n"


@pytest.mark.extended
def test_the_remedies_of_a_failed_join_work(hosts: Hosts) -> None:
    with RoutedLab(2) as lab, name_server(lab.bridge) as records, installed(hosts, lab, "remedy") as (first, second):
        first.do(FIRST.replace(" --udp", ""))
        assert udp_ports(first) == []
        provide_ssh(second, first)
        failed = second.run(f"{JOIN} --timeout 2")
        assert failed.returncode == 3, failed.stderr
        first.do(failed.stderr.splitlines()[-1])

        # As behind NAT, the invitation's address is of no use
        provide_ssh(second, first)
        lab.renumber(lab.hosts[0], 7)
        failed = second.run(f"{JOIN} --timeout 2")
        assert failed.returncode == 3 and "is UDP port 5560 open" in failed.stderr and "--peer" in failed.stderr
        records["web1.example.org"] = ["10.90.0.7"]
        second.do(f"{JOIN} --peer web1.example.org --peer unknown.example.org --harden")
        check_sync(first, second)
        (warning,) = check_warnings(second)
        assert "unknown.example.org can't be resolved" in warning
        assert "l2sync" not in second.do("systemctl --failed")
        assert "l2sync-resolver@" not in second.do("journalctl"), "lookups leave no lines"


@pytest.mark.extended
def test_edits_of_port_and_transport_over_ipv6(hosts: Hosts) -> None:
    with RoutedLab(2, ipv6=True) as lab, installed(hosts, lab, "edited") as (first, second):
        first.do(f"{FIRST} --port 700")
        provide_ssh(second, first)
        second.do(f"{JOIN.removesuffix(' --start')} && systemctl enable --now l2sync")
        check_sync(first, second)

        second.do(f"sed -i 's/^port = .*/port = 7001/' {CONFIG} && ! systemctl reload l2sync")
        check_sync(second, first)
        assert APPLY in check_warnings(second)[0]
        second.do(APPLY)
        assert udp_ports(second) == [7001] and "started" not in second.do(APPLY)
        second.halt()
        second.boot()
        check_sync(second, first)

        first.do(f"sed -i '/^transport/d' {CONFIG}")
        assert APPLY in check_warnings(first)[0]
        first.do(APPLY)
        assert udp_ports(first) == [] and check_warnings(first) == []
        second.do("apt-get purge l2sync")
        assert udp_ports(second) == [] and second.do("find /etc/systemd -name 'l2sync*'") == ""


@pytest.mark.extended
def test_the_port_is_open_exactly_while_the_agent_runs(hosts: Hosts) -> None:
    with RoutedLab(1) as lab, installed(hosts, lab, "port") as (host,):
        host.do("systemd-run --unit=other --socket-property=ListenDatagram=5560 true")
        assert "UDP port 5560 can't be opened" in host.run(FIRST).stderr
        host.do(f"systemctl stop other.socket && {FIRST}")
        lab.hosts[0].popen(["bash", "-c", DATAGRAMS])
        for line in ("systemctl restart l2sync", "systemctl kill -s KILL l2sync", "dpkg -i l2sync_*.deb"):
            host.do(line)
            host.until("l2sync status", "/srv/www")
            assert udp_ports(host) == [5560]
            host.do("systemctl is-active l2sync-resolver.socket")
        host.run("systemctl stop l2sync; sleep 1")
        assert udp_ports(host) == [] and host.run("systemctl is-active l2sync").stdout == "inactive\n"
        host.run(f"echo wrong >>{CONFIG}; systemctl start l2sync; sleep 1")
        assert udp_ports(host) == [] and host.run("systemctl is-active l2sync").stdout == "failed\n"
