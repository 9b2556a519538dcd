"""Machines on which the Debian package is installed, as the manual says."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from .debian import SUITE, fresh_root, set_up_sources
from .machine import Machine, Room
from .pages import ROOT

INSTALL_LINE = "apt install ./l2sync_*.deb"
SITE_PACKAGES = "/usr/lib/l2sync/site-packages"
LATER = "99.0.0"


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

    def add_routed(self, name: str, namespace: str, name_server: str) -> Machine:
        """A host that has only the package's dependencies, in a network namespace instead of on the segment."""
        machine = self._room.add(name, self._prepared)
        machine.network = f"--network-namespace-path=/run/netns/{namespace}"
        (machine.root / "etc/resolv.conf").write_text(f"nameserver {name_server}\n")
        machine.boot(*self.lent, "--system-call-filter=bpf")  # as on a real host, so that IPAddressDeny= has effect
        return machine

    def add_fresh(self, name: str, suite: str) -> Machine:
        """A minimal Debian, whose apt knows what there is."""
        machine = self._room.add(name, [fresh_root(suite)])
        self.lent = set_up_sources(machine.root)
        shutil.copy(self._package, machine.root / "root")
        machine.boot(*self.lent)
        machine.do("systemctl enable --now systemd-networkd")  # a host's interface is up, in whichever way
        machine.do("apt-get update", network=True)
        return machine

    def _boot(self, name: str, under: list[Path]) -> Machine:
        machine = self._room.add(name, under)
        machine.boot(*self.lent)
        return machine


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
def later_package(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The same package as the release LATER, without the directory of `l2sync demo`."""
    directory = tmp_path_factory.mktemp("later")
    files, later = directory / "files", directory / f"l2sync_{LATER}.deb"
    subprocess.run(["dpkg-deb", "--raw-extract", package, files], check=True)
    code = files / SITE_PACKAGES[1:] / "l2sync"
    for file, key, value in (
        (files / "DEBIAN/control", "Version:", LATER),
        (code / "__init__.py", "__version__ =", f'"{LATER}"'),
    ):
        file.write_text(re.sub(rf"(?m)^{key} .*", f"{key} {value}", file.read_text()))
    shutil.rmtree(code / "cli/demo")
    subprocess.run(["dpkg-deb", "-Znone", "--build", files, later], check=True, capture_output=True)
    shutil.rmtree(files)
    return later


def offer(package: Path, host: Machine) -> None:
    """Make it the only package in the host's /root."""
    host.do("rm l2sync_*.deb")
    shutil.copy(package, host.root / "root")


@pytest.fixture(scope="package")
def hosts(package: Path) -> Iterator[Hosts]:
    """Debian systems on one segment."""
    with Room() as room:
        yield Hosts(room, package)


@pytest.fixture(scope="package")
def pair(hosts: Hosts) -> tuple[Machine, Machine]:
    """Two hosts that keep /srv/www identical. They run until the end, so no other cluster has their cluster's name."""
    one, other = hosts.add("web1"), hosts.add("web2")
    one.do("l2sync init --cluster pair --tree www=/srv/www --start")
    other.do(f"printf %s {shlex.quote(one.do('l2sync invite'))} | l2sync init --invite - --start")
    for host in (one, other):
        host.until("l2sync status", "IN SYNC on 2")  # a flush before they have met says that nobody is here
    return one, other
