"""The commands of README and docs/install.md, on fresh Debian systems: two hosts, an upgrade, and removal."""

from __future__ import annotations

import pytest

from .conftest import CHECKOUT, Hosts
from .machine import Machine
from .pages import INSTALL, blocks, lines, readme_lines

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
GATE_PID = "systemctl show l2sync-gate --property=MainPID --value"


def test_what_readme_and_init_say_makes_two_hosts_keep_a_tree_identical(pair: tuple[Machine, Machine]) -> None:
    one, other = pair
    one.do("echo hello >/srv/www/file && l2sync flush")
    assert other.do("cat /srv/www/file") == "hello\n"
    for host in pair:
        host.do("test -s /usr/local/share/man/man1/l2sync.1 && test -s /usr/local/share/man/man5/l2sync.toml.5")
        assert host.run("systemctl --failed --plain --no-legend").stdout == ""


def test_optional_steps_upgrade_and_removal(hosts: Hosts) -> None:
    web = hosts.add("web3")
    web.type(readme_lines("l2sync init"))
    web.do("echo mine >/srv/www/file && systemctl enable --now l2sync && l2sync flush")
    for block in [lines(INSTALL, "The gate"), *blocks(INSTALL, "Optional steps")]:
        web.type(block, cwd=CHECKOUT)
    assert "cap_sys_admin" in web.do("systemctl show l2sync --property=CapabilityBoundingSet")
    web.until("journalctl -u l2sync-gate", "the gate listens at http://127.0.0.1:10000")
    old_gate = web.do(GATE_PID)

    web.do("sed -i 's/^__version__ = .*/__version__ = \"0.9.9\"/' l2sync/__init__.py", cwd=CHECKOUT)
    web.type([*lines(INSTALL, "The agent"), *lines(INSTALL, "The gate")], cwd=CHECKOUT)
    assert web.do("l2sync flush").startswith("no other node is online")
    assert web.do("l2sync version").splitlines() == [
        "l2sync 0.9.9",
        "data path: compiled",
        "the agent's data path: compiled",
    ], "the agent is new, too"
    assert web.do(GATE_PID) not in (old_gate, "0\n")
    web.type(lines(INSTALL, "Upgrade"))

    for block in blocks(INSTALL, "Removal"):
        web.type(block)
    assert web.do(f"find / -xdev -name '*l2sync*' -not -path '{CHECKOUT}*' -not -path '/proc/*'") == ""
    assert web.do("ls -A /srv/www") == "file\n"
    assert "l2sync" not in web.do("systemctl list-units --all && cat /etc/passwd /etc/group")
    web.halt()
