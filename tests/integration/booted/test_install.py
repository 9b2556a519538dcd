"""The Debian package: its contents, and what installation, upgrade, removal and purge do to a host."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

import l2sync

from .conftest import INSTALL_LINE, LATER, SITE_PACKAGES, Hosts, offer
from .debian import PYTHON
from .machine import Machine
from .pages import INSTALL, ROOT, UPGRADE, blocks, lines

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
CONFIG = "/etc/l2sync/l2sync.toml"
HOOK = rf"""printf '[[hook]]\ntree = "www"\nrun = ["true"]\n' >>{CONFIG}"""
LEFT = "find / -xdev -name '*l2sync*' -not -path '/root/*' -not -path '/proc/*' -prune | sort"
FOREIGN_TREES = {
    "/var/lib/l2sync/more/marked": "mkdir {0}/.l2sync",
    "/var/lib/l2sync/mounted": "mount --bind /srv/disk {0}",
    "/etc/l2sync/not started": rf"""printf '[[tree]]\nname = "new"\npath = "%s/"\n' {{0}} >>{CONFIG}""",
}
"""Directories below those that a purge removes, and what makes each a tree or a mount."""


def active_units(host: Machine) -> set[str]:
    listed = host.do("systemctl list-units --plain --no-legend --state=active,activating --type=service,socket")
    return set(re.findall(r"^l2sync\S*", listed, re.MULTILINE))


def main_pid(host: Machine, unit: str) -> int:
    return int(host.do(f"systemctl show {unit} --property=MainPID --value"))


@pytest.mark.extended
def test_lintian_finds_no_error(package: Path) -> None:
    done = subprocess.run(["lintian", "--fail-on", "error", package], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_an_installation_is_complete_and_starts_nothing(hosts: Hosts, package: Path) -> None:
    web = hosts.add("installed-only")
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT), "rev-parse", "HEAD"]
    commit = subprocess.run(git, capture_output=True, text=True, check=True).stdout[:8]
    assert re.match(rf"l2sync_{re.escape(l2sync.__version__)}\+git\d{{14}}\.{commit}", package.name)
    version, data_path, *_ = web.do("l2sync version").splitlines()
    assert version.removesuffix(".changed") == f"l2sync {l2sync.__version__}+g{commit}"
    assert data_path == "data path: compiled"
    assert web.run("command -v gcc || command -v pip").stdout == ""

    assert active_units(web) == set()
    units = web.do("systemctl list-unit-files --no-legend 'l2sync*'").splitlines()
    shipped = {file.name for file in (ROOT / "systemd").iterdir() if file.suffix in (".service", ".socket")}
    assert {line.split()[0] for line in units} == shipped
    assert {line.split()[1] for line in units} == {"disabled", "static"}
    assert web.run("grep -r /usr/local/bin/l2sync /lib/systemd/system").stdout == ""
    web.do("getent passwd l2sync-gate && getent group l2sync")

    for file in ("man/man1/l2sync.1.gz", "man/man5/l2sync.toml.5.gz", "polkit-1/rules.d/l2sync-workloads.rules"):
        web.do(f"test -s /usr/share/{file}")
    web.do("cd /usr/share && test -s doc/l2sync/docs/install.md")
    web.do("cd /usr/share && grep _L2SYNC_COMPLETE zsh/vendor-completions/_l2sync")
    web.do("cd /usr/share && grep _L2SYNC_COMPLETE fish/vendor_completions.d/l2sync.fish")
    complete = "COMP_WORDS=(l2sync stat) COMP_CWORD=1; _l2sync_completion l2sync; echo $COMPREPLY"
    assert web.do(f"bash -c '. /usr/share/bash-completion/completions/l2sync; {complete}'") == "status\n"
    licences = web.do("cat /usr/share/doc/l2sync/copyright")
    locks = "".join((ROOT / f"requirements-{name}.lock").read_text() for name in ("gate", "sasl"))
    bundled = re.findall(r"^(?!setuptools)([\w-]+)==(\S+)", locks, re.MULTILINE)
    assert bundled and all(f"\n{name} {at}\n\n--- " in licences.lower().replace("_", "-") for name, at in bundled)

    # After a change of Python, the bytecode is compiled again
    bytecode = f"ls {SITE_PACKAGES}/l2sync/gate/__pycache__/wiring.*.pyc"
    web.do(f"rm $({bytecode}) /usr/lib/l2sync/bin/python")
    web.do("dpkg-trigger --by-package=l2sync --no-await /usr/bin/python3.14 && dpkg --triggers-only --pending")
    web.do(f"{bytecode} && l2sync version")

    # Without a Python, an upgrade ends before it changes anything
    web.do(f"mv {PYTHON} /root/python")
    refused = web.run("dpkg --install l2sync_*.deb")
    assert refused.returncode and "needs python3.14 or python3.15" in refused.stderr
    web.do(f"mv /root/python {PYTHON} && l2sync version")
    web.halt()


@pytest.mark.extended
def test_upgrade_removal_reinstallation_and_purge(hosts: Hosts, later_package: Path) -> None:
    web = hosts.add("life")
    web.do("mkdir /srv/www && echo mine >/srv/www/file && l2sync init --cluster life --tree www=/srv/www")
    web.do(f"{HOOK} && systemctl enable --now l2sync")
    for block in [lines(INSTALL, "The gate"), *blocks(INSTALL, "Optional steps")]:
        web.type(block)
    assert "cap_sys_admin" in web.do("systemctl show l2sync --property=CapabilityBoundingSet")
    web.do("printf '[Service]\\nNice=1\\n' >/etc/systemd/system/l2sync.service.d/override.conf")
    _upgrade(web, later_package)
    _remove_and_reinstall(web)
    _purge(web)
    web.halt()


def _upgrade(web: Machine, later_package: Path) -> None:
    """What runs is restarted, whether it is enabled or not; what does not run stays so."""
    web.do("l2sync service enable witness --cluster other --listen 127.0.0.1:10001 && systemctl disable l2sync-witness")
    web.do("systemctl stop l2sync-gate")
    before = {unit: main_pid(web, unit) for unit in active_units(web)}
    assert before.keys() == {"l2sync.service", "l2sync-hooks.service", "l2sync-witness.service"}
    offer(later_package, web)
    web.type(lines(UPGRADE, "Upgrade", "apt install"))
    assert active_units(web) == before.keys()
    assert all(main_pid(web, unit) not in (pid, 0) for unit, pid in before.items())
    both = [f"l2sync {LATER}", "data path: compiled", "the agent's data path: compiled"]
    assert web.do("l2sync version").splitlines() == both, "the agent is new, too"
    web.do(f"test ! -e {SITE_PACKAGES}/l2sync/cli/demo")  # no bytecode has kept it


def _remove_and_reinstall(web: Machine) -> None:
    web.do("systemctl start l2sync-gate.socket")
    data = "cat /etc/l2sync/cluster.key /srv/www/file && ls /var/lib/l2sync/trees/www.db"
    kept = web.do(data)
    web.do(lines(INSTALL, "Removal", "apt remove")[0])
    assert active_units(web) == set()
    web.do("test ! -e /usr/lib/l2sync")
    # A purge would now leave the data to another installation, as after a downgrade
    web.do("printf '[Service]\\nExecStart=/opt/l2sync/bin/l2sync run\\n' >/etc/systemd/system/l2sync.service")
    web.do("/var/lib/dpkg/info/l2sync.postrm purge && rm /etc/systemd/system/l2sync.service")
    assert web.do(data) == kept
    web.type([INSTALL_LINE])
    assert active_units(web) == {"l2sync.service", "l2sync-hooks.service", "l2sync-gate.service"}
    web.until("l2sync status", "www")
    assert web.do(data) == kept


def _purge(web: Machine) -> None:
    web.do("mkdir /srv/disk && ln -s /srv/www /var/lib/l2sync/link")
    for path, line in FOREIGN_TREES.items():
        web.do(f"mkdir -p '{path}' && {line.format(repr(path))} && echo mine >'{path}/file'")
    web.do(lines(INSTALL, "Removal", "apt remove")[1])
    assert active_units(web) == set()
    files = web.do("find /etc/l2sync /var/lib/l2sync /etc/systemd/system/l2sync* -not -type d").splitlines()
    mine = {f"{path}/file" for path in FOREIGN_TREES} | {"/etc/systemd/system/l2sync.service.d/override.conf"}
    assert set(files) == mine
    left = ["/etc/l2sync", "/etc/systemd/system/l2sync.service.d", "/srv/www/.l2sync", "/var/lib/l2sync"]
    assert web.do(LEFT).splitlines() == left
    assert web.do("cat /srv/www/file") == "mine\n"
