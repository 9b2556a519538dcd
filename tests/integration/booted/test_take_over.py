"""The Debian package on a host that has l2sync already, from a checkout or from pip."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tarfile
from importlib.metadata import version
from pathlib import Path

import pytest

from .conftest import INSTALL_LINE, Hosts
from .debian import PYTHON
from .machine import Machine
from .pages import ROOT

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
HOST_FILES = Path(__file__).with_name("e8db0998-host-files.tar.xz")
"""Made by: git archive e8db0998 systemd docs/l2sync.1 docs/l2sync.toml.5 | xz -9e"""
BY_HAND = """\
ln -sf /opt/l2sync/bin/l2sync /usr/local/bin/
install -D -m 644 -t /etc/systemd/system systemd/*.service systemd/*.socket
install -D -m 644 -t /usr/local/share/man/man1 docs/l2sync.1
install -D -m 644 -t /usr/local/share/man/man5 docs/l2sync.toml.5
install -D -m 644 -t /etc/polkit-1/rules.d systemd/l2sync-workloads.rules
mkdir -p /etc/bash_completion.d && _L2SYNC_COMPLETE=bash_source l2sync >/etc/bash_completion.d/l2sync
groupadd --system --force l2sync
""".splitlines()
"""What the manual of e8db0998 had users type in a checkout."""
UNITS = ("l2sync", "l2sync-gate")
DROP_IN = "/etc/systemd/system/l2sync.service.d/override.conf"


def make_environment(web: Machine) -> None:
    """A virtual environment at /opt/l2sync. It is the package's, because pip would take half a minute for the same."""
    web.do("dpkg-deb --extract l2sync_*.deb files && mv files/usr/lib/l2sync /opt/ && rm -r files")
    web.do(f"cd /opt/l2sync/bin && ln -sf {PYTHON} python && sed -i '1c#!/opt/l2sync/bin/python' l2sync")


def install_e8db0998(web: Machine) -> None:
    packages = web.root / "opt/l2sync/site-packages"
    shutil.rmtree(packages / "l2sync")
    for archive, target in (
        (ROOT / "tests/integration/released/e8db0998.tar.xz", packages),
        (HOST_FILES, web.root / "root"),
    ):
        with tarfile.open(archive) as opened:
            opened.extractall(target)
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile"]
    dropped = [f"{name}=={version(name)}" for name in ("zfec", "pathspec")]
    subprocess.run([*pip, "--target", packages, *dropped], check=True)
    web.do("sed -i 's/import start$/import main as start/; s/cli.__main__/cli.main/' /opt/l2sync/bin/l2sync")
    web.type(BY_HAND)
    # With it, the running gate's dynamic user has a name, which the fixed user needs.
    web.type(["apt install libnss-systemd"])


def install_by_command(web: Machine) -> None:
    web.do("/opt/l2sync/bin/l2sync service install")


@pytest.mark.parametrize("install", [install_e8db0998, install_by_command])
def test_the_package_takes_over(hosts: Hosts, install) -> None:
    web = hosts.add_without_l2sync(install.__name__.replace("_", "-"))
    make_environment(web)
    install(web)
    web.do("mkdir /srv/www && echo mine >/srv/www/file && l2sync init --cluster old --tree www=/srv/www")
    web.do("""sed -i 's/^#control_group = .*/control_group = "l2sync"/' /etc/l2sync/l2sync.toml""")
    web.do(f"mkdir -p $(dirname {DROP_IN}) && printf '[Service]\\nNice=1\\n' >{DROP_IN}")
    web.do("echo Nice=2 >>/etc/systemd/system/l2sync-hooks.service")
    web.do("ln -sf /dev/null /etc/systemd/system/l2sync-witness.service")
    web.do("systemctl daemon-reload && systemctl enable --now l2sync && systemctl start l2sync-gate")
    web.until("journalctl -u l2sync-gate", "the gate listens")

    said = web.do(f"{INSTALL_LINE} 2>&1", network=True)
    assert "rm -r /opt/l2sync" in said
    (backup,) = web.do("ls /var/backups/l2sync/*").split()
    assert backup in said and web.do(f"cat {backup}").endswith("Nice=2\n")
    left = web.do("find /etc /usr/local -path '*l2sync*' -not -type d -not -path '/etc/l2sync/*' | sort").split()
    assert left == [
        "/etc/systemd/system/l2sync-witness.service",  # masked
        DROP_IN,
        "/etc/systemd/system/multi-user.target.wants/l2sync.service",
        "/usr/local/bin/l2sync",
    ]
    web.do("rm -r /opt/l2sync && grep -q ^l2sync-gate: /etc/passwd")
    assert web.run(f"systemctl is-enabled {' '.join(UNITS)}").stdout.split() == ["enabled", "disabled"]
    web.do("test -f /etc/systemd/system/multi-user.target.wants/l2sync.service")
    for unit in UNITS:
        web.until(f"cat /proc/$(systemctl show {unit} --property=MainPID --value)/cmdline", "/usr/lib/l2sync/")
    web.poll("journalctl -u l2sync-gate", lambda done: done.stdout.count("the gate listens") == 2)
    assert "the agent's data path: compiled" in web.do("/usr/local/bin/l2sync version")
    web.do("l2sync flush")
    assert web.do("cat /srv/www/file") == "mine\n"
    web.halt()
