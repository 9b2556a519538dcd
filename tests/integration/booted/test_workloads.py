"""Workloads as units of systemd, installed as docs/workloads.md says."""

from __future__ import annotations

import pytest

from .conftest import CHECKOUT, Hosts
from .pages import INSTALL, lines, readme_lines

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
PAGE = "docs/workloads.md"
SHOP = """#!/bin/sh
id -un >user; pwd >place; echo x >>runs; echo "token $L2SYNC_TOKEN"
[ "$(wc -l <runs)" -gt 1 ] || (trap '' TERM; exec sleep 1000) &
exec sleep 1000
"""


def test_a_unit_runs_as_its_own_user_while_the_gate_has_the_lock(hosts: Hosts) -> None:
    web = hosts.add("web5")
    web.do("mkdir /srv/www && chown games /srv/www")
    web.type(readme_lines("l2sync init"))
    web.do("""sed -i 's|^#workloads = .*|workloads = ["systemd"]|' /etc/l2sync/l2sync.toml""")
    web.type([*lines(INSTALL, "The gate"), *lines(PAGE, "Engines", "polkitd")], cwd=CHECKOUT)
    web.do("systemctl start dbus.socket")  # as after a boot
    script = web.root / "usr/local/lib/l2sync/workloads/shop"
    script.parent.mkdir(parents=True)
    script.write_text(SHOP)
    script.chmod(0o755)
    drop_in = web.root / "etc/systemd/system/l2sync-workload@shop.service.d/user.conf"
    drop_in.parent.mkdir()
    drop_in.write_text("[Service]\nDynamicUser=no\nUser=games\n")
    web.do("systemctl daemon-reload && l2sync quorum start")
    assert web.do("l2sync workload add shop --tree www --engine systemd --memory 64M") == "shop runs on web5\n"
    web.until("journalctl -u l2sync-workload@shop", "token ")
    assert web.do("cat /srv/www/user /srv/www/place") == "games\n/srv/www\n"
    assert web.do("systemctl show l2sync-workload@shop --property=MemoryMax") == f"MemoryMax={64 << 20}\n"
    # If its runner is killed, what ignores SIGTERM does not stay either, and it starts again
    web.do("systemctl kill --signal=KILL --kill-who=main l2sync-workload@shop")
    web.until("wc -l </srv/www/runs", "2")
    # It ends with the gate, however that ends, and nobody else can start it
    web.do("systemctl kill --signal=KILL l2sync-gate")
    web.until("systemctl is-active l2sync-workload@shop", "inactive")
    assert web.run("systemctl start l2sync-workload@shop").returncode != 0
    # systemd starts the gate again, and the gate starts the shop when the old lock has ended
    web.until("systemctl show --property=ActiveState l2sync-workload@shop", "=active")
    assert web.do("l2sync workload stop shop") == "shop is stopped\n"
    assert web.run("systemctl is-active l2sync-workload@shop").stdout == "inactive\n"
    # Within the gate's own sandbox, commands get their limits, too
    web.do("""sed -i 's|^workloads = .*|workloads = ["process"]|' /etc/l2sync/l2sync.toml""")
    web.do("systemctl reload l2sync-gate")
    web.do("l2sync workload add small --cpu 1 --memory 100M -- sh -c 'ulimit -d; nproc; id -un; exec sleep 1000'")
    web.until("l2sync workload logs small", "102400\n1\nl2sync-gate\n")
    # Removal also takes the workloads' unit, rule and user
    web.type(lines(INSTALL, "Removal", "groupdel"))
    assert "l2sync" not in web.do("cat /etc/passwd /etc/group && ls /etc/polkit-1/rules.d")
    assert "workload" not in web.do("ls /etc/systemd/system")
    web.halt()
