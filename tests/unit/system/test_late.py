"""What may still come after a boot, and what is a wrong setting."""

from __future__ import annotations

import errno
import shutil
import subprocess
from pathlib import Path

import pytest
import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import parse_config
from l2sync.system import own_address
from l2sync.system.late import NotYet, may_pass, require_file, require_mount
from l2sync.system.mounts import mount_unit, pending_mount

CONFIG = '[cluster]\nname = "c"\nkey_file = "~no-such-user/k"\ninterface = "e"\n[[tree]]\nname = "t"\npath = "/t"\n'


@pytest.mark.parametrize(
    ("fstab", "unit", "pending"),
    [
        ("", "", False),
        ("LABEL=a {p}/a\\040b ext4 nofail 0 2", "", True),
        ("\t/src\t{p}/a\\040b/  none  ro,bind", "", True),
        ("#LABEL=a {p}/a\\040b ext4 nofail 0 2", "", False),
        ("LABEL=a {p}/a ext4 defaults\nLABEL=r / ext4 defaults\nLABEL=s none swap sw\nnonsense\nx /\0 y", "", False),
        ("", "[Mount]\nWhat=/dev/sdb\nWhere = {p}/a b\n", True),
        ("", "[Mount]\n#Where={p}/a b\n", False),
    ],
)
def test_a_mount_is_pending_if_a_table_names_it(tmp_path: Path, fstab: str, unit: str, pending: bool) -> None:
    (tmp_path / "fstab").write_text(fstab.format(p=tmp_path))
    (tmp_path / "a.mount").write_text(unit.format(p=tmp_path))
    (tmp_path / "link").symlink_to("a b")
    for path in (tmp_path / "a b", tmp_path / "link/state/lock"):
        assert pending_mount(path, tmp_path / "fstab", [tmp_path]) == (tmp_path / "a b" if pending else None)


@pytest.mark.parametrize("options", ["defaults", "bind"])
def test_what_is_mounted_is_not_pending(tmp_path: Path, options: str) -> None:
    (tmp_path / "fstab").write_text(f"proc /proc proc {options}\n")
    assert pending_mount("/proc/none", tmp_path / "fstab", []) is None


@pytest.mark.system
@pytest.mark.skipif(shutil.which("systemd-escape") is None, reason="systemd is not installed")
@pytest.mark.parametrize("point", ["/srv/www", "/.a/.b-c", "/a b%c/ü\\x:_"])
def test_a_mount_unit_has_the_name_that_systemd_gives_it(point: str) -> None:
    expected = subprocess.check_output(["systemd-escape", "--path", "--suffix=mount", point], text=True)
    assert mount_unit(Path(point)) == expected.strip()


def test_a_file_is_late_only_if_nothing_is_beside_it(tmp_path: Path) -> None:
    for late in ("key", "secrets/key"):
        with pytest.raises(NotYet, match="missing or empty"):
            require_file(tmp_path / late)
    (tmp_path / "other").touch()
    for wrong in (tmp_path / "key", tmp_path / "other/key", "/a\0/b", "/run/credentials/none.service/token"):
        require_file(wrong)


def test_a_directory_that_a_service_makes_is_late_only_behind_a_dangling_link(tmp_path: Path) -> None:
    require_mount(tmp_path / "state/lock")
    (tmp_path / "state").symlink_to("disk/state")
    with pytest.raises(NotYet, match="disk/state, which does not exist"):
        require_mount(tmp_path / "state/lock")


def test_an_unknown_user_is_waited_for_unless_there_are_other_faults() -> None:
    for text, passes in ((CONFIG, True), (CONFIG + "nonsense = 1\n", False)):
        with pytest.raises(ConfigError, match="there is no user no-such-user") as caught:
            parse_config(text, "f")
        assert may_pass(caught.value) is passes


@pytest.mark.parametrize(("code", "passes"), [(errno.ENOSPC, True), (errno.ENODEV, True), (errno.EACCES, False)])
def test_the_cause_of_an_error_decides(code: int, passes: bool) -> None:
    error = ConfigError([])
    error.__cause__ = OSError(code, "")
    assert may_pass(error) is passes


async def test_a_wildcard_waits_for_the_hosts_first_address(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: object
) -> None:
    monkeypatch.setattr(own_address, "own_address", lambda _: "192.0.2.7" if trio.current_time() >= 60 else None)
    await own_address.wait_for_own_address(["127.0.0.1", "0.0.0.0"])
    assert 60 <= trio.current_time() < 70
