"""`l2sync tree` and `l2sync config` under systemd: they change the units, and restart the agent only if they must."""

from __future__ import annotations

import shlex

import pytest

from .conftest import Hosts

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
PROCESS = "systemctl show --property=MainPID l2sync"


def test_trees_and_settings_change_on_a_plain_and_a_hardened_host(hosts: Hosts) -> None:
    plain, hardened = hosts.add("trees1"), hosts.add("trees2")
    try:
        plain.do("l2sync init --cluster trees --tree www=/srv/www --start")
        hardened.do(f"printf %s {shlex.quote(plain.do('l2sync invite'))} | l2sync init --invite - --start --harden")
        process = plain.do(PROCESS)
        plain.do("l2sync tree add docs /srv/docs && echo 1 >/srv/docs/file")
        assert plain.do(PROCESS) == process
        assert "restarted" in hardened.do("l2sync tree add docs /home/docs")
        hardened.until("cat /home/docs/file", "1\n")
        assert "PrivateTmp" in plain.run("l2sync tree add temporary /tmp/tree").stderr

        hardened.do("l2sync tree remove docs --yes && test -e /home/docs/file")
        assert "/home/docs" not in hardened.do("systemctl show --property=ReadWritePaths l2sync")
        for host in (plain, hardened):
            host.do("l2sync tree add share /usr/local/share/site")
        hardened.do("echo 2 >/usr/local/share/site/file")
        plain.until("cat /usr/local/share/site/file", "2\n")

        plain.do("l2sync config set cluster.transport ethernet udp && systemctl is-active l2sync.socket")
        hardened.do("l2sync service enable gate")
        assert "reloaded l2sync-gate" in hardened.do("l2sync config set gate.names trees2.example")
        assert "restarted" in plain.do("l2sync config set node.control_socket /run/l2sync/other.sock")
        plain.do("l2sync flush www")
        hardened.do("systemctl is-active l2sync-gate")
    finally:
        plain.remove()
        hardened.remove()
