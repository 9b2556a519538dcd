"""From nothing to a workload that fails over, by the lines of README and docs/install.md, on Debian 12 and 13."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from .conftest import LATER, Hosts, offer
from .debian import SUITE, SUITES
from .machine import Machine
from .pages import INSTALL, UPGRADE, lines

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
MAX_LINES = 20
WHERE = {"on each host": slice(None), "on the first": slice(1), "on each other one": slice(1, None), "": slice(1)}
"""The hosts that a line's comment names."""
FETCH = """python3 -c "import urllib.request as u; print(u.urlopen('http://127.0.0.1:{}').read().decode())" """


def type_lines(machines: dict[str, Machine], block: list[str]) -> list[str]:
    """Run each line on the hosts that its comment names. Returns all that was typed."""
    typed = []
    for line in block:
        command, _, comment = (part.strip() for part in line.partition(" # "))
        for host in list(machines.values())[WHERE[comment]]:
            typed.append(command)
            if remote := re.fullmatch(r"ssh (\w+) (.*) \| (.*)", command):  # the machines have no ssh
                host.do(f"printf %s {shlex.quote(machines[remote[1]].do(remote[2]))} | {remote[3]}")
            else:
                host.type([command])
    return typed


def await_shop(candidates: list[Machine], page: str) -> Machine:
    """Wait until one of the hosts serves this page as www-data, and return it."""
    serving = list[Machine]()

    def is_served(_: object) -> bool:
        listening = [host for host in candidates if " uid:33 " in host.do("ss -ltne 'sport = :8000'")]
        serving.extend(host for host in listening if page in host.run(FETCH.format("8000/")).stdout)
        return bool(serving)

    candidates[0].poll("journalctl -n 20 -u l2sync-gate", is_served)
    return serving[0]


def test_three_hosts_from_installation_to_removal(hosts: Hosts, later_package: Path) -> None:
    (other_suite,) = set(SUITES) - {SUITE}
    machines = {name: hosts.add_without_l2sync(f"quick-{name}") for name in ("web1", "web2")}
    machines["web3"] = hosts.add_fresh("quick-web3", other_suite)
    for name, host in machines.items():
        host.do(f"hostname {name}")
    first, *others = everyone = list(machines.values())

    sync, workload = lines("README.md", "Install, and sync two hosts"), lines(INSTALL, "Quorum and workloads")
    assert sync == lines(INSTALL, "The agent")
    typed = type_lines(machines, [*sync, *lines(INSTALL, "The gate"), *workload])
    assert len(typed) + 1 + len(machines) <= MAX_LINES, "with tools/package, and a copy to each host"
    assert all(re.fullmatch(r"(apt install|l2sync|ssh \w+ l2sync) [^<>;&]*", line) for line in typed), "no edit"
    for host in everyone:
        assert "the agent's data path: compiled" in host.do("l2sync version")
        host.do(FETCH.format("10000/l2sync/v1/status"))
    assert {host.do("cut -d. -f1 /etc/debian_version") for host in everyone} == {"12\n", "13\n"}

    hook = others[-1].root / "etc/l2sync/l2sync.toml"
    hook.write_text(hook.read_text() + '[[hook]]\ntree = "www"\nrun = ["cp", "/srv/www/index.html", "/root/seen"]\n')
    others[-1].do("systemctl reload l2sync")
    others[-1].until("l2sync hooks --list", "ready")
    first.do("echo open >/srv/www/index.html && l2sync flush --all")
    others[-1].until("cat /root/seen", "open")

    # The host of the workload loses its power
    lost = await_shop(everyone, "open")
    lost.poll("l2sync workload list --json", lambda done: len(json.loads(done.stdout)[0]["lag_s"]) == 2)
    lost.kill()
    survivors = [host for host in everyone if host is not lost]
    successor = await_shop(survivors, "open")

    offer(later_package, successor)
    successor.type(lines(UPGRADE, "Upgrade", "apt install")[:1])
    assert successor.do("l2sync version").splitlines()[0] == f"l2sync {LATER}"
    successor.do("echo again >/srv/www/index.html")
    last = await_shop(survivors, "again")

    for host in sorted(survivors, key=lambda host: host is not last):
        host.type(lines(INSTALL, "Removal", "apt remove"))
        assert "l2sync" not in host.do("systemctl list-units --all --type=service,socket")
        assert host.run(FETCH.format("8000/")).returncode != 0
        host.do("test ! -e /etc/l2sync && test ! -e /var/lib/l2sync && test -s /srv/www/index.html")
        host.halt()
