"""Machines with l2sync installed as the manual says."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from .debian import fresh_root, set_up_sources
from .machine import Machine, Room
from .pages import INSTALL, ROOT, lines, readme_lines

CHECKOUT = "/root/l2sync"


class Hosts:
    """Makes machines on which l2sync is installed, and nothing more."""

    def __init__(self, room: Room) -> None:
        self._room = room
        base = fresh_root()
        first = room.add("fresh", [base])
        self.lent = set_up_sources(first.root)
        self._copy_checkout(first)
        first.boot(*self.lent)
        first.do("systemctl enable systemd-networkd")  # a host's interface is up; which way is its own affair
        assert readme_lines("pip install") == lines(INSTALL, "The agent"), "one run must cover both pages"
        first.type(lines(INSTALL, "The agent"), cwd=CHECKOUT)
        first.remove()
        self._under = [first.own, base]

    def _copy_checkout(self, machine: Machine) -> None:
        named = subprocess.run(
            ["git", "-C", ROOT, "ls-files", "-co", "--exclude-standard"], capture_output=True, check=True
        )
        for name in named.stdout.decode().splitlines():
            if not name.startswith("tests/") and (ROOT / name).is_file():
                target = machine.root / CHECKOUT.lstrip("/") / name
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(ROOT / name, target)

    def add(self, name: str) -> Machine:
        """One more host, running."""
        machine = self._room.add(name, self._under)
        machine.boot(*self.lent)
        return machine


def scp(line: str, source: Machine, target: Machine) -> None:
    """Do what `scp -p root@HOST:FILE FILE` does. The machines have no ssh."""
    there, here = line.partition(":")[2].split()
    shutil.copy(source.root / there[1:], target.root / here[1:])


@pytest.fixture(scope="package")
def hosts() -> Iterator[Hosts]:
    """Fresh Debian systems with l2sync on them."""
    with Room() as room:
        yield Hosts(room)


@pytest.fixture(scope="package")
def pair(hosts: Hosts) -> tuple[Machine, Machine]:
    """Two hosts that keep /srv/www identical, set up by README and by what `init` says comes next."""
    one, other = hosts.add("web1"), hosts.add("web2")
    here, there = re.findall(r":\n((?:    .*\n)+)", one.type(readme_lines("l2sync init")))
    for line in here.splitlines():
        one.do(line)
    for line in there.splitlines():
        if "scp -p root@web1:" in line:
            scp(line, one, other)
        else:
            other.do(line)
    for host in (one, other):
        host.until("l2sync status", "IN SYNC on 2")  # a flush before they have met says that nobody is here
    return one, other
