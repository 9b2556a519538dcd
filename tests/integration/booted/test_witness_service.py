"""A witness as systemd's service, set up as docs/quorum.md says."""

from __future__ import annotations

import re
import shutil

import pytest

from .conftest import Hosts
from .pages import lines

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
STATUS = "systemctl show l2sync-witness --property=ActiveState,StatusText,NRestarts,MainPID"
TOKEN = "etc/l2sync/gate.token"


def test_a_witness_runs_as_the_page_says(hosts: Hosts) -> None:
    witness, web = hosts.add("witness"), hosts.add("web7")
    assert "needs --cluster" in witness.run("l2sync service enable witness").stderr
    said = witness.type(lines("docs/quorum.md", "Two hosts and a witness", "enable witness"))
    witness.until(STATUS, "StatusText=is no member yet: run l2sync quorum add URL on a host of web")
    before = witness.do(STATUS)
    assert witness.do("l2sync service enable witness").startswith("the witness of web listens on 0.0.0.0:10000")
    assert "ActiveState=active" in before and witness.do(STATUS) == before
    # The next steps that it prints make it a member
    web.do("mkdir -p /srv/www && l2sync init --cluster web --tree www=/srv/www")
    shutil.copy(witness.root / TOKEN, web.root / TOKEN)
    for machine, address in ((witness, "192.0.2.9"), (web, "192.0.2.7")):
        network = f"[Match]\nName=host0\n[Network]\nAddress={address}/24\n"
        (machine.root / "etc/systemd/network/10-host0.network").write_text(network)
        machine.do("systemctl restart systemd-networkd")
        machine.until("cat /proc/net/fib_trie", address)
    web.do("echo 192.0.2.9 witness >>/etc/hosts")
    web.type([line.replace(" NODE", "") for line in re.findall(r"^    (l2sync .*)$", said, re.MULTILINE)])
    witness.until(STATUS, "StatusText=votes with web7")
    # Its state is its own, and there after a restart
    assert "stopped l2sync-witness" in witness.do("l2sync service disable witness")
    witness.do("l2sync service enable witness")
    witness.until(STATUS, "StatusText=votes with web7")
    assert "NRestarts=0" in witness.do(STATUS)
    for machine in (witness, web):
        machine.halt()
