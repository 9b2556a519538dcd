"""What the Debian package does to the files of an earlier installation, in a temporary root."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from l2sync.cli.service.environment import Environment
from l2sync.cli.service.marked_files import MarkedFiles
from l2sync.cli.service.take_over import take_over

ROOT = Path(__file__).parents[3]
UNITS = "etc/systemd/system"
LAUNCHER = "usr/local/bin/l2sync"
ENABLED = f"{UNITS}/multi-user.target.wants/l2sync.service"


def run(root: Path, *, reinstall: bool = False) -> str:
    return "\n".join(take_over(root, ROOT, reinstall=reinstall))


def files(root: Path) -> set[str]:
    return {str(path.relative_to(root)) for path in root.rglob("*") if path.is_symlink() or path.is_file()}


def link(path: Path, target: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(target)


def install_by_hand(root: Path) -> None:
    link(root / LAUNCHER, "/opt/l2sync/bin/l2sync")
    for pattern, directory in (
        ("systemd/*.service", UNITS),
        ("systemd/*.rules", "etc/polkit-1/rules.d"),
        ("docs/l2sync.1", "usr/local/share/man/man1"),
    ):
        (root / directory).mkdir(parents=True)
        for file in ROOT.glob(pattern):
            shutil.copy(file, root / directory)


def install_by_command(root: Path) -> None:
    prefix = Path("/opt/my venv")
    list(MarkedFiles(root).install(Environment(prefix / "bin/l2sync", prefix / "bin/python", (prefix,)), ROOT))


def test_a_fresh_host_is_left_as_it_is(tmp_path: Path) -> None:
    assert run(tmp_path) == "" and list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("reinstall", [False, True])
@pytest.mark.parametrize("install", [install_by_hand, install_by_command])
def test_only_the_links_remain_and_lead_to_the_package(tmp_path: Path, install, reinstall: bool) -> None:
    install(tmp_path)
    link(tmp_path / ENABLED, f"/{UNITS}/l2sync.service")
    assert "has taken over" in run(tmp_path, reinstall=reinstall)
    assert {name: str((tmp_path / name).readlink()) for name in files(tmp_path)} == {
        LAUNCHER: "/usr/bin/l2sync",
        ENABLED: "/lib/systemd/system/l2sync.service",
    }


@pytest.mark.parametrize("install", [install_by_hand, install_by_command])
def test_an_edited_unit_is_saved_and_a_masked_one_stays(tmp_path: Path, install) -> None:
    install(tmp_path)
    edited, masked = tmp_path / UNITS / "l2sync.service", tmp_path / UNITS / "l2sync-gate.service"
    edited.write_text(text := edited.read_text() + "Nice=5\n")
    masked.unlink()
    masked.symlink_to("/dev/null")
    assert "saved as /var/backups/l2sync/l2sync.service.1" in run(tmp_path)
    assert (tmp_path / "var/backups/l2sync/l2sync.service.1").read_text() == text
    assert masked.is_symlink() and not edited.exists()


def test_a_reinstallation_keeps_an_override_of_the_packages_unit(tmp_path: Path) -> None:
    (tmp_path / UNITS).mkdir(parents=True)
    (tmp_path / UNITS / "l2sync.service").write_text("[Service]\nExecStart=/usr/bin/l2sync run\n")
    assert run(tmp_path, reinstall=True) == "" and files(tmp_path) == {f"{UNITS}/l2sync.service"}
