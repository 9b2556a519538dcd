"""The package on stand-ins for Ubuntu 24.04: its packages' versions, and Python 3.12 on Debian 13."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from l2sync.cli.demo.lab import command_output

from .conftest import SITE_PACKAGES, Hosts
from .machine import Machine
from .pages import INSTALL, lines
from .test_quick_start import FETCH, await_shop, type_lines

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
PYTHON = os.environ.get("L2SYNC_PYTHON312", "")
"""The prefix of a Python 3.12 built from source, as by pyenv. Debian has none, and conda-forge's lacks system calls."""
VERSIONS = {
    "dbus": "1.14.10",
    "libc6": "2.39",
    "libgcc-s1": "14",
    "libisal2": "2.31.0",
    "libssl3": "3.0.13",  # provided by libssl3t64
    "libstdc++6": "14",
    "polkitd": "124",
    "python3": "3.12.3",
    "systemd": "255.4",
}
"""The upstream versions in Ubuntu 24.04."""


def control(name: str) -> str:
    return f"Package: {name}\nVersion: {VERSIONS[name]}\nArchitecture: all\nMaintainer: none\nDescription: stand-in\n"


def install_python(host: Machine) -> None:
    """Make PYTHON the host's package python3."""
    shutil.copytree(PYTHON, host.root / "opt/python", True, shutil.ignore_patterns("test", "site-packages", "*.a"))
    host.type(["apt-get install libffi8 libsqlite3-0"])
    host.do("mkdir -p python/DEBIAN python/usr/bin python/usr/lib")
    (host.root / "root/python/DEBIAN/control").write_text(control("python3"))
    host.do("ln -s /opt/python/bin/python3 python/usr/bin && ln -s /opt/python/lib/*python3.12* python/usr/lib")
    host.do("dpkg-deb --build python && dpkg --install python.deb && apt-mark hold python3")


def test_ubuntus_versions_satisfy_the_dependencies(package: Path, tmp_path: Path) -> None:
    (tmp_path / "status").write_text("".join(f"{control(name)}Status: install ok installed\n\n" for name in VERSIONS))
    only_these = [f"-oDir::State::status={tmp_path}/status", f"-oDir::State::lists={tmp_path}", "-oDir::Cache="]
    assert "Inst l2sync " in command_output(["apt-get", "--simulate", *only_these, "install", str(package)])


@pytest.mark.skipif(not PYTHON, reason="set L2SYNC_PYTHON312 to the prefix of a Python 3.12")
def test_a_host_with_ubuntus_python_runs_all_services(hosts: Hosts) -> None:
    noble, debian = hosts.add_fresh("noble", "trixie"), hosts.add_without_l2sync("beside-noble")
    install_python(noble)
    # Other tests on this segment have a cluster "web".
    setup = [line.replace("--cluster web", "--cluster noble") for line in lines(INSTALL, "The agent")]
    type_lines({"web1": debian, "web2": noble}, setup)
    noble.do(f"test -s {SITE_PACKAGES}/l2sync/__pycache__/__init__.cpython-312.pyc")
    assert "the agent's data path: compiled" in noble.do("l2sync version")

    config = noble.root / "etc/l2sync/l2sync.toml"
    config.write_text(config.read_text() + '[[hook]]\ntree = "www"\nrun = ["cp", "/srv/www/index.html", "/root"]\n')
    noble.do("systemctl reload l2sync")
    noble.until("l2sync hooks --list", "ready")
    debian.do("echo open >/srv/www/index.html")
    noble.until("cat index.html", "open")
    checksum = noble.do("head -c 20M /dev/urandom | tee /srv/www/large | sha256sum")
    debian.until("sha256sum </srv/www/large", checksum)

    noble.type([line for line in lines(INSTALL, "Quorum and workloads") if "quorum add" not in line])
    assert '"www"' in noble.do(FETCH.format("10000/l2sync/v1/status"))
    await_shop([noble], "open")
    journal = noble.do("journalctl -u 'l2sync*'")
    assert "Traceback" not in journal and "DeprecationWarning" not in journal

    noble.type(lines(INSTALL, "Removal", "apt remove"))
    noble.do("test ! -e /usr/lib/l2sync && test -s /srv/www/index.html")
    for host in (noble, debian):
        host.halt()
