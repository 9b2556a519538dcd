"""A witness as systemd's service, set up as docs/quorum.md says."""

from __future__ import annotations

import re

import pytest

from .conftest import CHECKOUT, Hosts
from .pages import ROOT

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
STATUS = "systemctl show l2sync-witness --property=ActiveState,StatusText,NRestarts"


def test_a_witness_runs_as_the_page_says(hosts: Hosts) -> None:
    page = (ROOT / "docs" / "quorum.md").read_text()
    install = (ROOT / "docs" / "install.md").read_text()
    (packages,) = re.findall(r"^\S+ install .* -r requirements-gate\.lock", install, re.MULTILINE)
    (block,) = re.findall(r"^   ```sh\n(   cat >/etc/l2sync/witness.*?)^   ```$", page, re.MULTILINE | re.DOTALL)
    witness = hosts.add("witness")
    witness.do(packages, network=True, cwd=CHECKOUT)
    witness.do("mkdir -p /etc/l2sync && (umask 077 && echo 0123456789abcdef0123456789abcdef >/etc/l2sync/gate.token)")
    witness.do(re.sub("(?m)^   ", "", block), cwd=CHECKOUT)
    witness.until(STATUS, "StatusText=is no member yet: run l2sync quorum add URL on a host of web")
    assert "ActiveState=active" in witness.do(STATUS)
    # Its state is its own, and there after a restart
    before = witness.do("ls -ln /var/lib/l2sync-witness/")
    witness.do("systemctl restart l2sync-witness")
    assert witness.do("ls -ln /var/lib/l2sync-witness/").count("\n") == before.count("\n")
    assert "NRestarts=0" in witness.do(STATUS)
