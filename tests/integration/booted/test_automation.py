"""Under systemd, set-up commands can be repeated and corrected, and so can the Ansible role."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from .conftest import Hosts
from .invitations import on_terminal, provide_ssh
from .machine import INTERFACE, Machine
from .pages import ROOT

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
PATH = "/usr/sbin:/usr/bin"
STATE = (
    "find /etc/l2sync /etc/systemd/system ! -type d -printf '%p %i %C@\\n' | sort; "
    "systemctl show --property=MainPID l2sync l2sync-gate l2sync-witness"
)
OTHER_INTERFACES = "ip link add a0 type veth peer name a1 && ip link set a0 up && ip link set a1 up"
LINES = """
init --cluster repaet --tree www=/srv/wrong --start --harden
init --cluster repeat --tree www=/srv/www --start
service enable gate
service enable workloads
service disable workloads
service disable gate
service enable witness --cluster other
service disable witness
"""


def changes_once(host: Machine, line: str) -> str:
    """Run a line twice, and return its first output."""
    output = host.do(line)
    assert "nothing changed" not in output, line
    before = host.do(STATE)
    assert host.do(line).splitlines()[-1].startswith("nothing changed: ") and host.do(STATE) == before, line
    return output


def test_each_line_changes_something_once(hosts: Hosts) -> None:
    first, second = hosts.add("repeat1"), hosts.add("repeat2")
    try:
        for line in LINES.strip().splitlines():
            changes_once(first, f"l2sync {line}")
        first.do("systemctl disable --now l2sync && echo live >/srv/www/index.html")
        changes_once(first, "l2sync service enable agent")

        provide_ssh(second, first)
        second.do(OTHER_INTERFACES)
        join = "ssh web1 l2sync invite | l2sync init --invite - --start"
        assert second.run(f"{join} --interface a0 --timeout 1").returncode == 3
        second.do("mkdir /data && echo default >/data/index.html")
        join += " --tree www=/data --timeout 2m"
        before = second.do(files := "cat /etc/l2sync/l2sync.toml; ls -i /var/lib/l2sync/trees/www.db")
        assert "theirs wins" in second.run(on_terminal(join, "n")).stdout
        assert second.do(f"{files}; systemctl --quiet is-active l2sync") == before
        assert f"found repeat1 on {INTERFACE}" in changes_once(second, f"{join} --yes")
        second.until("cat /data/index.html", "live")
    finally:
        first.halt()
        second.halt()


class Controller:
    """Runs the playbook with the example's inventory. Its `ssh` enters the machines, which have no server."""

    def __init__(self, machines: dict[str, Machine], package: Path, place: Path) -> None:
        self.machines, self._place, self.log = machines, place, ""
        self.variables: dict[str, object] = {
            "ansible_ssh_executable": str(place / "ssh"),
            "ansible_ssh_transfer_method": "piped",
            "ansible_user": "root",
            "ansible_python_interpreter": "/usr/bin/python3",
            "l2sync_package": str(package),
            "l2sync_cluster": place.name[-20:],
        }

    def play(self, *options: str, fails: bool = False) -> dict[str, int]:
        """Run it; returns the number of changed tasks by host."""
        cases = "".join(
            f'{name}) exec env -i HOME=/root LANG=C.UTF-8 PATH={PATH} {shlex.join(host.shell())} "$2" ;;\n'
            for name, host in self.machines.items()
        )
        (ssh := self._place / "ssh").write_text(f"#!/bin/sh\nshift $(($# - 2))\ncase $1 in\n{cases}esac\nexit 255\n")
        ssh.chmod(0o755)
        done = subprocess.run(
            [
                "ansible-playbook",
                "-vvv",
                "-i",
                "inventory.example.yml",
                "-e",
                json.dumps(self.variables),
                *options,
                "site.yml",
            ],
            cwd=ROOT / "ansible",
            env={"PATH": PATH, "LANG": "C.UTF-8", "HOME": str(self._place)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=1800,
        )
        self.log += done.stdout + done.stderr
        (self._place / "log").write_text(self.log)
        assert bool(done.returncode) == fails, done.stdout[-5000:] + done.stderr
        return {name: int(count) for name, count in re.findall(r"(?m)^(\w+) +: ok=\d+ +changed=(\d+)", done.stdout)}


@pytest.fixture
def controller(hosts: Hosts, package: Path, tmp_path: Path) -> Iterator[Controller]:
    machines = {f"web{number}": hosts.add_without_l2sync(f"role{number}") for number in (1, 2, 3)}
    yield Controller(dict(machines), package, tmp_path)
    for host in machines.values():
        host.halt()


@pytest.mark.extended
def test_the_role_sets_up_a_cluster_and_then_changes_nothing(controller: Controller) -> None:
    first, second, third = machines = list(controller.machines.values())
    for host in (first, second):
        host.do("mkdir /srv/www && hostname >/srv/www/index.html")
    second.do(OTHER_INTERFACES)

    assert all(controller.play().values())
    third.until("cat /data/www/index.html", first.name)
    assert "3 of 3 members" in second.do("l2sync quorum status")
    assert '["/cache/"]' in third.do("systemctl is-active l2sync-gate && cat /etc/l2sync/l2sync.toml")
    assert controller.play("--check") == {"web1": 0, "web2": 0, "web3": 0}
    before = [host.do(STATE) for host in machines]
    assert controller.play() == {"web1": 0, "web2": 0, "web3": 0}
    assert [host.do(STATE) for host in machines] == before

    # The first host is reinstalled. It starts no second cluster, also while the others can't be asked
    controller.variables |= {"l2sync_gate": False, "l2sync_package": ""}
    first.do("systemctl disable --now l2sync l2sync-gate && rm -r /etc/l2sync /var/lib/l2sync /srv/www")
    everyone, controller.machines = controller.machines, {"web1": first}
    controller.play("--limit=web1", fails=True)
    assert "No reachable host is set up" in controller.log
    controller.machines = everyone
    controller.play("--limit=web1", "-e", "l2sync_cluster=other", fails=True)
    assert "the invitation is for the cluster" in controller.log

    # It joins again, and all get a further tree
    settings = {"tree.conf.keep_versions_days": 3, "tree.conf.ignore": ["a b"], "cluster.max_rate": "1Gbit"}
    controller.variables |= {"l2sync_trees": {"conf": "/srv/it's conf"}, "l2sync_settings": settings}
    controller.play("--limit=web1", fails=True)
    assert "l2sync_trees of web1 lacks: www." in controller.log
    first.do("test ! -e /etc/l2sync/cluster.key")
    www = "{{ '/data/www' if inventory_hostname == 'web3' else '/srv/www' }}"
    controller.variables |= {"l2sync_trees": {"www": www, "conf": "/srv/it's conf"}, "l2sync_engines": ["process"]}
    controller.play()
    first.until("cat /srv/www/index.html", first.name)
    first.do("cd /srv/it*conf && echo new >file")
    third.until("cat /srv/it*conf/file", "new")
    assert all("keep_versions_days = 3" in host.do("cat /etc/l2sync/l2sync.toml") for host in machines)

    logs = controller.log + "".join(host.do("journalctl --output=export | tr -cd '[:print:]'") for host in machines)
    key, invitation = first.do("cat /etc/l2sync/cluster.key").split()[-1], first.do("l2sync invite").splitlines()
    assert not any(secret in logs for secret in (key, *invitation[:3]))
