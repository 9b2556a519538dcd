"""The agent as systemd's service: interfaces that come late, reloads, crashes, disks that go."""

from __future__ import annotations

import time

import pytest

from .machine import INTERFACE, Machine, check_warnings

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
Pair = tuple[Machine, Machine]
CONFIG = "/etc/l2sync/l2sync.toml"
STATUS = "systemctl show l2sync --property=ActiveState,StatusText,NRestarts,Result,ExecMainStatus"


def in_step(pair: Pair) -> None:
    """What is written on either is on the other after a flush."""
    for host, other in (pair, pair[::-1]):
        host.until("l2sync flush --timeout 20", "2 of 2 hosts have all changes")
        written = host.do("date +%N | tee /srv/www/now && l2sync flush").split()[0]
        assert other.do("cat /srv/www/now").split() == [written]


def test_an_interface_that_is_down_at_the_boot_holds_nobody_up(pair: Pair) -> None:
    _, late = pair
    late.do("systemctl disable systemd-networkd.service systemd-networkd.socket")
    late.halt()
    late.boot()
    late.until(STATUS, "StatusText=waiting for the interface: host0: the interface is down")
    assert "ActiveState=active" in late.do(STATUS)
    asked = late.run("l2sync flush --timeout 0.2")
    assert asked.returncode == 3 and "the interface is down" in asked.stderr
    late.do("systemctl enable --now systemd-networkd")
    in_step(pair)


def test_an_interface_may_be_absent_for_a_while(pair: Pair) -> None:
    late, _ = pair
    late.do(f"ip link set {INTERFACE} down && ip link set {INTERFACE} name lan0 && systemctl restart l2sync")
    late.until(STATUS, "waiting for the interface")
    check = late.run("l2sync check")
    assert check.returncode == 1 and "Ethernet interfaces here: lan0" in check.stderr
    late.do(f"ip link set lan0 name {INTERFACE} && ip link set {INTERFACE} up")
    in_step(pair)


def test_a_reload_fails_where_the_file_is_wrong_and_all_goes_on(pair: Pair) -> None:
    web, _ = pair
    web.do(f"cp {CONFIG} /root/good && echo nonsense = 1 >>{CONFIG}")
    assert web.run("systemctl reload l2sync").returncode == 1
    web.until("journalctl -u l2sync -n 5", "tree[1].nonsense: this key is unknown")
    in_step(pair)
    assert web.run("systemctl restart l2sync").returncode == 1
    assert "ActiveState=failed" in (told := web.do(STATUS)) and "ExecMainStatus=78" in told, "it is not tried again"
    web.do(f"cp /root/good {CONFIG} && systemctl restart l2sync && systemctl reload l2sync")
    in_step(pair)


def test_an_agent_that_was_killed_comes_back(pair: Pair) -> None:
    web, _ = pair
    before = web.do("systemctl show l2sync --property=MainPID")
    web.do("systemctl kill --signal=KILL l2sync && echo meanwhile >/srv/www/killed")
    web.until(STATUS, "NRestarts=1")
    web.until(STATUS, "ActiveState=active")
    assert web.do("systemctl show l2sync --property=MainPID") != before
    in_step(pair)
    assert pair[1].do("cat /srv/www/killed") == "meanwhile\n"


def test_an_orderly_end_is_told_to_the_others_and_to_systemd(pair: Pair) -> None:
    web, other = pair
    web.do("systemctl stop l2sync")
    assert "Result=success" in web.do(STATUS)
    other.until(STATUS, "StatusText=ALONE")
    other.until("journalctl -u l2sync -n 20", "web1 is offline: shutting down")  # it need not be missed first
    web.do("systemctl start l2sync")
    other.until(STATUS, "StatusText=IN SYNC on 2 of 2 hosts")
    in_step(pair)


def test_a_disk_that_is_unmounted_under_a_tree_deletes_nothing(pair: Pair) -> None:
    web, other = pair
    for host in pair:
        host.do("mkdir -p /srv/data /srv/disk")
        host.do(f'printf \'[[tree]]\\nname = "data"\\npath = "/srv/data"\\n\' >>{CONFIG}')
    web.do("mount --bind /srv/disk /srv/data && echo kept >/srv/data/file")
    for host in pair:
        host.do("systemctl reload l2sync")
    in_step(pair)
    assert other.do("cat /srv/data/file") == "kept\n"
    web.do("umount --lazy /srv/data")
    web.until(STATUS, "StatusText=NOT IN SYNC, 2 of 2 hosts online: data is held")
    assert other.do("cat /srv/data/file") == "kept\n"
    web.do("mount --bind /srv/disk /srv/data")
    in_step(pair)
    assert web.do("cat /srv/data/file") == "kept\n"


@pytest.mark.extended
def test_an_agent_that_hangs_is_started_anew(pair: Pair) -> None:
    web, _ = pair
    web.do("mkdir -p /run/systemd/system/l2sync.service.d")
    web.do("printf '[Service]\\nWatchdogSec=12\\n' >/run/systemd/system/l2sync.service.d/soon.conf")
    web.do("systemctl daemon-reload && systemctl restart l2sync")
    overdue = time.monotonic() + 13
    in_step(pair)
    time.sleep(max(0.0, overdue - time.monotonic()))
    assert "NRestarts=0" in web.do(STATUS), "it says in time that it lives"
    web.do("systemctl kill --signal=STOP l2sync")
    web.until(STATUS, "NRestarts=1")
    web.do("rm /run/systemd/system/l2sync.service.d/soon.conf && systemctl daemon-reload && systemctl restart l2sync")
    in_step(pair)


@pytest.mark.extended
def test_a_tree_among_the_systems_files_needs_the_drop_in_that_check_names(pair: Pair) -> None:
    web, other = pair
    for host in pair:
        host.do("mkdir -p /usr/local/share/site")
        host.do(f'printf \'[[tree]]\\nname = "site"\\npath = "/usr/local/share/site"\\n\' >>{CONFIG}')
        told = host.run("l2sync check")
        assert told.returncode == 0 and "cannot write below /usr" in told.stderr and "l2sync harden" in told.stderr
        host.do("l2sync harden && systemctl daemon-reload && systemctl restart l2sync")
        assert check_warnings(host) == []
    web.do("echo page >/usr/local/share/site/index && l2sync flush")
    assert other.do("cat /usr/local/share/site/index") == "page\n"
    in_step(pair)
