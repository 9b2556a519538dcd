"""The gate as systemd's service, installed as docs/install.md says."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from .conftest import CHECKOUT, Hosts
from .intruder import ATTEMPTS
from .machine import Machine
from .pages import INSTALL, lines, readme_lines

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
ASK = "/usr/bin/python3 -c \"import urllib.request as u; print(u.urlopen('http://127.0.0.1:10000/l2sync/v1/status').status)\""


def test_the_gate_reaches_its_agent_as_a_user_without_rights(hosts: Hosts) -> None:
    web = hosts.add("web4")
    web.type(readme_lines("l2sync init"))
    web.do("""sed -i 's|^#token_file = .*|token_file = "/etc/l2sync/gate.token"|' /etc/l2sync/l2sync.toml""")
    install = lines(INSTALL, "The gate")
    token = lines("docs/quorum.md", "Members over HTTP")
    web.type([*install[:-1], *token, install[-1]], cwd=CHECKOUT)  # the token needs the group
    web.until("journalctl -u l2sync-gate", "the gate listens at http://127.0.0.1:10000")
    assert web.do("stat -c %U /proc/$(systemctl show l2sync-gate --property=MainPID --value)") != "root\n"
    # It knows who calls, although the service sees no other process
    assert web.do(ASK) == "200\n"
    assert "401" in web.run(f"setpriv --reuid=games --regid=games --clear-groups {ASK}").stderr
    web.do("usermod --append --groups l2sync games")
    assert web.do(f"setpriv --reuid=games --regid=games --clear-groups {ASK}") == "200\n"
    # A reload reaches it, too
    web.do("""sed -i 's|^#listen = .*10000.*|listen = ["127.0.0.1:10001"]|' /etc/l2sync/l2sync.toml""")
    web.do("systemctl reload l2sync")
    web.until("journalctl -u l2sync-gate", "the gate listens at http://127.0.0.1:10001")
    web.do("l2sync quorum start")
    refused = web.run("l2sync quorum add http://127.0.0.1:9")
    assert "http://127.0.0.1:9: it can't be reached" in refused.stderr, "the agent has learned that from the gate"
    web.do("systemctl stop l2sync-gate")
    assert "Result=success" in web.do("systemctl show l2sync-gate --property=Result")
    # With the socket, the first client starts it
    web.do("install -D -m 644 -t /etc/systemd/system systemd/l2sync-gate.socket", cwd=CHECKOUT)
    web.do("systemctl daemon-reload && systemctl start l2sync-gate.socket")
    assert web.do(ASK) == "200\n"
    assert "ActiveState=active" in web.do("systemctl show l2sync-gate --property=ActiveState")
    _be_a_bridge(web)
    _intrude(web)
    web.halt()


def _be_a_bridge(web: Machine) -> None:
    """Given a segment, then both units allow all that a bridge does."""
    web.do("""sed -i 's/^\\[cluster\\]$/[cluster]\\nsegment = "rack1"/' /etc/l2sync/l2sync.toml""")
    web.do("""sed -i 's|^#overlords = .*|overlords = ["127.0.0.1:5557"]|' /etc/l2sync/l2sync.toml""")
    web.do("systemctl reload l2sync")
    web.until("l2sync segments", "this host is on rack1, and is the bridge")
    web.do("""/usr/bin/python3 -c "import socket; socket.create_connection(('127.0.0.1', 5557))" """)
    assert "NRestarts=0" in web.do("systemctl show l2sync-gate --property=NRestarts")


def _intrude(web: Machine) -> None:
    """Given somebody who has taken over the gate, then he can ask the agent, and nothing else."""
    web.do("systemctl stop l2sync-gate.socket l2sync-gate")
    web.do("echo secret >/srv/www/private && chmod 640 /srv/www/private")
    shutil.copy(Path(__file__).with_name("intruder.py"), web.root / "opt")
    drop_in = web.root / "etc/systemd/system/l2sync-gate.service.d/intruder.conf"
    drop_in.parent.mkdir()
    drop_in.write_text("[Service]\nExecStart=\nExecStart=/usr/bin/python3 /opt/intruder.py\n")
    web.do("systemctl daemon-reload && systemctl start l2sync-gate")
    web.until("journalctl --output=cat -u l2sync-gate", "\ndone\n")
    told = web.do("journalctl --output=cat -u l2sync-gate")
    assert re.findall("^could (.*)$", told, re.MULTILINE) == ["ask the agent"], told
    assert told.count("refused: ") == len(ATTEMPTS) - 1
