"""`l2sync init --start` under systemd: each failure can be repaired, and the same line then works."""

from __future__ import annotations

import pytest

from .conftest import Hosts
from .invitations import on_terminal, provide_ssh, without_terminal
from .machine import INTERFACE, Machine

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
FIRST = "l2sync init --cluster invited --tree www=/srv/www --start"
JOIN = "ssh web1 l2sync invite | l2sync init --invite - --start"
ROOT_ATTRIBUTES = "stat -c '%U:%G %a' /srv/www"


def fails(host: Machine, line: str, code: int, reason: str) -> None:
    done = host.run(line)
    assert done.returncode == code and reason in done.stdout + done.stderr, f"{line}\n{done.stdout}{done.stderr}"


def start_first(host: Machine) -> None:
    host.do("install -d -o www-data -g www-data -m 2750 /srv/www")
    fails(host, f"setpriv --reuid=nobody {FIRST}", 1, "--start needs root")
    unit = host.do("systemctl show --property=FragmentPath --value l2sync").strip()
    host.do(f"mv {unit} /root/unit && systemctl daemon-reload")
    fails(host, FIRST, 1, "run l2sync service install")
    host.do(f"mv /root/unit {unit} && mkdir -p /run/l2sync/control.sock")
    fails(host, FIRST, 1, "is not a socket")
    host.do("rmdir /run/l2sync/control.sock")
    assert "l2sync invite | l2sync init --invite - --start" in host.do(FIRST)
    host.do("systemctl is-enabled l2sync")
    fails(host, FIRST.replace("www", "other"), 1, "l2sync tree add other /srv/other")


def join_without_a_tree(host: Machine, first: Machine) -> None:
    provide_ssh(host, first)
    first.do("systemctl stop l2sync")
    fails(host, f"{JOIN} --timeout 1", 3, "no host of the cluster invited answers")
    first.do("systemctl start l2sync")
    assert "IN SYNC on 2 of 2 hosts" in host.do(f"{JOIN} --timeout 120")
    process = host.do("systemctl show --property=MainPID l2sync")
    assert "IN SYNC on 2 of 2 hosts" in host.do(JOIN)
    assert host.do("systemctl show --property=MainPID l2sync") == process
    assert host.do(ROOT_ATTRIBUTES) == first.do(ROOT_ATTRIBUTES) == "www-data:www-data 2750\n"


def accept_roots_files(host: Machine, first: Machine) -> None:
    first.do("echo first >/srv/www/index.html")
    host.until("l2sync status", "root's files are refused")
    fails(host, JOIN, 1, "repeat this command with --privileged")
    assert "IN SYNC on 2 of 2 hosts" in host.do(f"{JOIN} --privileged --timeout 120")
    assert host.do("cat /srv/www/index.html") == "first\n"


def join_with_files(host: Machine, first: Machine, second: Machine) -> None:
    provide_ssh(host, first)
    host.do("mkdir -p /data && echo own >/data/own && chown www-data /data/own")
    host.do("ip link add second0 type veth peer name second1")
    line = f"{JOIN} --tree www=/data --privileged --timeout 120"
    first.do("systemctl stop l2sync")
    second.do("systemctl stop l2sync")
    fails(host, without_terminal(line), 64, "--interface is missing")
    fails(host, on_terminal(f"{line} --timeout 0", "nosuch0", INTERFACE), 3, f"is {INTERFACE} on its Ethernet")
    first.do("systemctl start l2sync")
    fails(host, on_terminal(line, "n"), 1, "nothing was changed")
    line += f" --interface {INTERFACE}"
    fails(host, without_terminal(f"{line.replace(INTERFACE, 'second0')} --timeout 0"), 3, "can't be compared")
    host.do("test ! -e /etc/l2sync/cluster.key && test ! -e /etc/l2sync/l2sync.toml && test ! -e /data/.l2sync")
    output = host.do(without_terminal(line))
    assert "will be sent to the other hosts\n    own\n" in output
    first.until("cat /srv/www/own", "own\n")
    host.until("stat -c '%U %a' /data", "www-data 2750")


def join_after_starting_alone(host: Machine, first: Machine) -> None:
    """The line for the first host was typed here, too. Files that were written since then count as found."""
    host.do("systemctl stop l2sync && rm -r /etc/l2sync /var/lib/l2sync /srv/www")
    host.do(f"{FIRST} --privileged && echo mistake >/srv/www/index.html")
    host.until("l2sync log", "index.html")
    host.until(f"{FIRST} --privileged", "To join that one instead")
    fails(host, JOIN, 1, "has another key than the invitation")
    host.do("rm /etc/l2sync/cluster.key")
    fails(host, JOIN, 1, "run systemctl stop l2sync")
    host.do("systemctl stop l2sync")
    fails(host, on_terminal(f"{JOIN} --timeout 120", "n"), 1, "theirs wins")
    assert first.do("cat /srv/www/index.html") == "first\n"


def test_hosts_join_a_tree_that_a_user_owns(hosts: Hosts) -> None:
    first, second, third = (hosts.add(f"invite{number}") for number in (1, 2, 3))
    try:
        start_first(first)
        join_without_a_tree(second, first)
        accept_roots_files(second, first)
        join_with_files(third, first, second)
        join_after_starting_alone(second, first)
    finally:
        for host in (first, second, third):
            host.halt()
