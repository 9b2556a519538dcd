"""The users that `service enable workloads --engine systemd` allows."""

from __future__ import annotations

import grp
import os
import pwd
from pathlib import Path

import pytest

from l2sync.agent.config.file import Config, parse_config
from l2sync.agent.config.template import configuration_text
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.service.engine_setup import workload_users


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return parse_config(configuration_text("web", "/etc/l2sync/key", "eth0", None, [("www", str(tmp_path))]), "c.toml")


def test_a_list_that_exists_gets_only_the_named_users(config: Config) -> None:
    assert "nobody" in workload_users(config, [], [])
    assert workload_users(config, ["shop"], []) == ["shop"]
    assert workload_users(config, ["shop"], ["daemon"]) == ["shop", "daemon"]


@pytest.mark.root
def test_an_owner_who_can_become_root_must_be_named(
    config: Config, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    os.chown(tmp_path, pwd.getpwnam("daemon").pw_uid, -1)
    assert "daemon" in workload_users(config, [], [])
    monkeypatch.setattr(os, "getgrouplist", lambda user, group: [group, grp.getgrnam("disk").gr_gid])
    assert "daemon" not in workload_users(config, [], [])
    assert "daemon" in workload_users(config, [], ["daemon"])


def test_a_user_whom_the_launcher_refuses_is_not_added(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "getgrouplist", lambda user, group: [group, 0])
    assert workload_users(config, [], []) == []
    with pytest.raises(Failure, match="root's user or group id"):
        workload_users(config, [], ["daemon"])
