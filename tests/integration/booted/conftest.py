"""Machines on which the Debian package is installed, as the manual says."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from .debian import SUITE, fresh_root, set_up_sources
from .machine import Machine, Room
from .pages import ROOT

INSTALL_LINE = "apt install ./l2sync_*.deb"
CHECKOUT = "/root/l2sync"


class Hosts:
    """Makes running machines. Each has the package's file in /root, and no compiler, pip or checkout."""

    def __init__(self, room: Room, package: Path) -> None:
        self._room, self._package = room, package
        # Installed once, in layers: the dependencies take most of the time.
        first = self.add_fresh("dependencies", SUITE)
        first.do('apt-get satisfy --no-install-recommends "$(dpkg-deb --field l2sync_*.deb Depends)"', network=True)
        first.remove()
        self._prepared = [first.own, fresh_root()]
        second = self.add_without_l2sync("installed")
        second.type([INSTALL_LINE])
        second.remove()
        self._installed = [second.own, *self._prepared]

    def add(self, name: str) -> Machine:
        """A host on which l2sync is installed, and nothing more."""
        return self._boot(name, self._installed)

    def add_without_l2sync(self, name: str) -> Machine:
        """A host that has only the package's dependencies."""
        return self._boot(name, self._prepared)

    def add_fresh(self, name: str, suite: str) -> Machine:
        """A minimal Debian, whose apt knows what there is."""
        machine = self._room.add(name, [fresh_root(suite)])
        self.lent = set_up_sources(machine.root)
        shutil.copy(self._package, machine.root / "root")
        machine.boot(*self.lent)
        machine.do("systemctl enable systemd-networkd")  # a host's interface is up; which way is its own affair
        machine.do("apt-get update", network=True)
        return machine

    def _boot(self, name: str, under: list[Path]) -> Machine:
        machine = self._room.add(name, under)
        machine.boot(*self.lent)
        return machine


def scp(line: str, source: Machine, target: Machine) -> None:
    """Do what `scp -p root@HOST:FILE FILE` does. The machines have no ssh."""
    there, here = line.partition(":")[2].split()
    shutil.copy(source.root / there[1:], target.root / here[1:])


@pytest.fixture(scope="package")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Debian package of the working tree."""
    directory = tmp_path_factory.mktemp("dist")
    (directory / "l2sync_0.1.0_amd64.deb").touch()
    done = subprocess.run([ROOT / "tools/package", directory], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-5000:]
    (built,) = directory.iterdir()  # the older one is gone
    return built


@pytest.fixture(scope="package")
def hosts(package: Path) -> Iterator[Hosts]:
    """Debian systems on one segment."""
    with Room() as room:
        yield Hosts(room, package)


@pytest.fixture(scope="package")
def pair(hosts: Hosts) -> tuple[Machine, Machine]:
    """Two hosts that keep /srv/www identical."""
    one, other = hosts.add("web1"), hosts.add("web2")
    for host in (one, other):
        host.do("mkdir -p /srv/www /etc/l2sync")
        if host is other:
            scp("web1:/etc/l2sync/cluster.key /etc/l2sync/cluster.key", one, other)
        host.do("l2sync init --cluster web --tree www=/srv/www && systemctl enable --now l2sync")
    for host in (one, other):
        host.until("l2sync status", "IN SYNC on 2")  # a flush before they have met says that nobody is here
    return one, other
