"""Hooks under systemd: three lines of configuration, a reload, and a change on another host reloads a service."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from .machine import Machine, check_warnings

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
CONFIG = "/etc/l2sync/l2sync.toml"
SITE = r"[Service]\nExecStart=sleep infinity\nExecReload=sh -c 'echo x >>/root/reloads'\n"
STATE = "systemctl show l2sync-hooks --property=ActiveState,Result,StatusText"


@pytest.fixture(autouse=True)
def configuration_is_put_back(pair: tuple[Machine, Machine]) -> Iterator[None]:
    """Other tests use the same hosts."""
    web, _ = pair
    web.do(f"cp {CONFIG} /root/without-hooks")
    yield
    web.do(f"cp /root/without-hooks {CONFIG} && systemctl reload l2sync")


def test_three_lines_reload_a_service_when_a_tree_has_changed(pair: tuple[Machine, Machine]) -> None:
    web, other = pair
    web.until(STATE, "ActiveState=inactive")
    assert "Result=success" in web.do(STATE), "there is nothing to do"
    web.do(f'printf "{SITE}" >/etc/systemd/system/site.service && systemctl start site')
    web.do(f'printf \'[[hook]]\\ntree = "www"\\nrun = ["systemctl", "reload", "site"]\\n\' >>{CONFIG}')
    assert check_warnings(web) == []
    web.do("systemctl reload l2sync")
    web.until("l2sync hooks --list", "www: systemctl reload site  ready")
    other.do("echo new >/srv/www/page && l2sync flush")
    web.until("cat /root/reloads", "x")
    web.do("systemctl restart l2sync")
    web.until("l2sync hooks --list", "ready")
    other.do("echo newer >/srv/www/page && l2sync flush")
    web.until("cat /root/reloads", "x\nx")
    assert web.do("cat /root/reloads") == "x\nx\n"

    web.do(f'sed -i \'s/"reload", "site"/"reload", "sight"/\' {CONFIG} && l2sync reload')
    web.until("l2sync hooks --list", "sight")
    other.do("echo newest >/srv/www/page && l2sync flush")
    web.until("l2sync status", "has failed: it has ended with status")
    web.do(f"sed -i '/^\\[\\[hook/,$d' {CONFIG} && l2sync reload")
    web.until(STATE, "ActiveState=inactive")
    web.poll("l2sync status", lambda done: done.returncode == 0 and "hook" not in done.stdout)
