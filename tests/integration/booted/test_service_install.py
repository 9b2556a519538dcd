"""A wheel, installed below /root as pipx and uv do it, gives working services by `l2sync service install`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from .conftest import Hosts
from .debian import PYTHON
from .machine import Machine
from .pages import ROOT

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
VENV = "'/root/my 5%h/venv'"
HOOK = '[[hook]]\nname = "version"\ntree = "www"\nrun = ["sh", "-c", "l2sync --version >/run/hooked"]\n'
WORKLOAD = "sh -c 'l2sync --version >/srv/www/out/version; exec sleep 1000'"


def build_wheel(place: Path, directory: Path) -> None:
    """Build the working tree's wheel, without the C module, whose compilation other tests cover."""
    for name in ("l2sync", "systemd", "docs"):
        shutil.copytree(ROOT / name, place / name, ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    for file in (*ROOT.glob("setup.*"), *ROOT.glob("requirements*.lock"), ROOT / "README.md"):
        shutil.copy(file, place)
    code = f"from setuptools import build_meta; build_meta.build_wheel({str(directory)!r})"
    subprocess.run([sys.executable, "-c", code], cwd=place, env=os.environ | {"CC": "false"}, check=True)


def install_wheel(host: Machine, place: Path) -> None:
    build_wheel(place, host.root / "root/dist")
    shutil.copy(ROOT / "requirements.lock", host.root / "root")
    pip = f"{VENV}/bin/pip install --no-compile"
    python = f"$(realpath {PYTHON})"  # venv doesn't follow links to a prefix
    host.type(["apt-get install --no-install-recommends ca-certificates", f"{python} -m venv {VENV}"])
    host.type([f"{pip} --require-hashes -r requirements.lock", f"{pip} --no-deps dist/*.whl"])


def test_install_upgrade_and_remove(hosts: Hosts, tmp_path: Path) -> None:
    host = hosts.add_without_l2sync("wheel")
    install_wheel(host, tmp_path)
    host.do(f"chown nobody {VENV}/pyvenv.cfg")
    refused = host.run(f"{VENV}/bin/l2sync service install")
    assert refused.returncode == 78 and "user nobody can change" in refused.stderr
    host.do(f"chown root {VENV}/pyvenv.cfg && {VENV}/bin/l2sync service install")

    host.do("install -d /srv/www && install -d -o www-data /srv/www/out")
    host.do("l2sync init --cluster wheel --tree www=/srv/www && l2sync harden && systemctl daemon-reload")
    with open(host.root / "etc/l2sync/l2sync.toml", "a") as config:
        config.write(HOOK)
    host.do("systemctl enable --now l2sync && l2sync hooks --once version && grep -q ^l2sync /run/hooked")

    remedy = host.run("l2sync service enable gate").stderr.splitlines()[-1]
    assert "requirements-gate.lock" in remedy
    host.do(remedy, network=True)
    host.do("l2sync service enable workloads --engine systemd && l2sync quorum start")
    host.do(f"l2sync workload add shop --tree www --engine systemd --user www-data -- {WORKLOAD}")
    host.until("cat /srv/www/out/version", "l2sync 0.")

    host.do("rm /srv/www/out/version")
    assert "restarted l2sync-gate.service" in host.do("l2sync service install"), "packages were installed since"
    host.until("cat /srv/www/out/version", "l2sync 0.")
    assert "nothing changed: " in host.do("l2sync service install")

    host.do("l2sync service remove")
    assert "l2sync" not in host.do("systemctl list-units --type=service --state=active,activating,failed")
    left = host.do("find /etc/systemd /etc/sysusers.d /etc/polkit-1 /usr/local -path '*l2sync*' ! -type d")
    assert left.split() == ["/etc/systemd/system/l2sync.service.d/trees.conf"]
    host.do("test -s /etc/l2sync/cluster.key && test -d /var/lib/l2sync/trees && test -s /srv/www/out/version")
