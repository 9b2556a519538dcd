"""The gate as systemd's service: `l2sync service enable gate`, `enable workloads`, and `disable`."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from .conftest import Hosts
from .intruder import ATTEMPTS
from .machine import Machine
from .pages import lines

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
ASK = "/usr/bin/python3 -c \"import urllib.request as u; print(u.urlopen('http://127.0.0.1:10000/l2sync/v1/status').status)\""
CONFIG = "/etc/l2sync/l2sync.toml"
ENABLE = "l2sync service enable"
INIT = "mkdir -p /srv/www && l2sync init --cluster web --tree www=/srv/www"
PIDS = "systemctl show l2sync l2sync-gate --property=MainPID"
PROGRAMS = "cat /proc/[0-9]*/comm"
ANSWERS = "the gate answers, and its web UI is at http://127.0.0.1:10000/"


def test_the_gate_reaches_its_agent_as_a_user_without_rights(hosts: Hosts) -> None:
    web = hosts.add("web4")
    web.do(f"{INIT} && sed -i /control_group/d {CONFIG} && chmod 660 {CONFIG} && systemctl enable --now l2sync")
    said = web.type(lines("docs/gate.md", "Set up"))
    assert "restarted l2sync.service to apply control_group" in said and ANSWERS in said
    assert web.do(f"stat -c '%U %G %a' {CONFIG}") == "root l2sync 640\n"
    assert web.do("stat -c %U /proc/$(systemctl show l2sync-gate --property=MainPID --value)") == "l2sync-gate\n"
    # It knows who calls, although the service sees no other process
    assert web.do(ASK) == "200\n"
    assert "401" in web.run(f"setpriv --reuid=games --regid=games --clear-groups {ASK}").stderr
    web.do("usermod --append --groups l2sync games")
    assert web.do(f"setpriv --reuid=games --regid=games --clear-groups {ASK}") == "200\n"
    # A repetition changes nothing, and a new address needs no restart
    before = web.do(PIDS)
    assert web.do(f"{ENABLE} gate").startswith(ANSWERS)
    web.do("umask 077 && echo 6f1d0c9be47a52338d1c70a9e5b4f826 >/etc/l2sync/gate.token")
    assert ":10001/" in web.do(f"{ENABLE} gate --listen 127.0.0.1:10001 --token-file /etc/l2sync/gate.token")
    assert "keeps the old ones" in web.run(f"{ENABLE} gate --listen 192.0.2.1:10001").stderr
    web.do(f"{ENABLE} gate --listen 127.0.0.1:10001")
    assert web.do(PIDS) == before
    web.do("l2sync quorum start")
    refused = web.run("l2sync quorum add http://127.0.0.1:9")
    assert "http://127.0.0.1:9: it can't be reached" in refused.stderr, "the agent has learned that from the gate"
    _be_missed(web)
    # With the socket, the first client starts it
    assert "no longer on this host: the web UI" in web.do("l2sync service disable gate")
    assert "Result=success" in web.do("systemctl show l2sync-gate --property=Result")
    web.do("systemctl enable --now l2sync-gate.socket")
    assert web.do(ASK) == "200\n"
    assert web.do(f"{ENABLE} gate").startswith(ANSWERS), "it stays on demand"
    _be_a_bridge(web)
    _intrude(web)
    web.halt()


@pytest.mark.extended
def test_workloads_are_enabled_and_move_when_they_are_disabled(hosts: Hosts) -> None:
    one, other = hosts.add("web5"), hosts.add("web6")
    for web in (one, other):
        web.do(INIT.replace("web ", "moving "))
    shutil.copy(one.root / "etc/l2sync/cluster.key", other.root / "etc/l2sync/cluster.key")
    one.do(f"sed -i '/control_group/d; s/^.node.$/&\\ncontrol_group = \"adm\"/' {CONFIG}")
    assert "SupplementaryGroups=adm" in one.do(f"{ENABLE} workloads")
    assert 'control_group = "adm"' in one.do(f"cat {CONFIG}")
    other.do(f"{ENABLE} workloads")
    one.until("l2sync status", "IN SYNC on 2")
    one.do("l2sync quorum start && l2sync quorum add web6 && l2sync workload add job --host web5 -- sleep 1000")
    one.until(PROGRAMS, "sleep")
    assert "stopping job" in one.do("l2sync service disable workloads")
    assert "sleep" not in one.run(PROGRAMS).stdout
    other.until(PROGRAMS, "sleep")
    assert one.do("l2sync service disable workloads") == "nothing changed: this host runs no workloads\n"
    assert "apt install libvirt-clients" in one.run(f"{ENABLE} workloads --engine libvirt").stderr
    assert "would be root" in one.run(f"{ENABLE} workloads --engine systemd --allow-user root").stderr
    assert "stopping job" in other.do("l2sync service disable gate")
    assert "workloads = []" in other.do(f"cat {CONFIG}")
    for web in (one, other):
        web.halt()


def _be_missed(web: Machine) -> None:
    """Given a gate that does not run, then the status says so, and its remedy says why, or mends it."""
    web.do("systemctl stop l2sync-gate")
    web.until("l2sync status --check", f"to start it, or see why it fails: {ENABLE} gate")
    assert '"code": "gate"' in web.do("l2sync status --json")
    failed = web.run(f"{ENABLE} gate --listen 192.0.2.1:10000")
    assert failed.returncode == 1 and "journalctl -u l2sync-gate" in failed.stderr and "192.0.2.1" in failed.stderr
    web.do(f"{ENABLE} gate --listen 127.0.0.1:10000")
    web.poll("l2sync status --json", lambda done: done.returncode == 0 and '"code": "gate"' not in done.stdout)
    # Before its agent, it waits
    web.do("systemctl stop l2sync-gate l2sync && systemctl start l2sync-gate")
    web.until("journalctl -u l2sync-gate", "waiting for the agent")
    web.do("systemctl start l2sync")
    web.until(ASK, "200\n")
    assert "NRestarts=0" in web.do("systemctl show l2sync-gate --property=NRestarts")


def _be_a_bridge(web: Machine) -> None:
    """Given a segment, then both units allow all that a bridge does."""
    web.do(f"""sed -i 's/^\\[cluster\\]$/[cluster]\\nsegment = "rack1"/' {CONFIG}""")
    web.do(f"""printf '[overlay]\\noverlords = ["127.0.0.1:5557"]\\n' >>{CONFIG}""")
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
