"""The test for open files on real file systems, in the store and in `l2sync check`."""

from __future__ import annotations

import errno
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from l2sync.agent.config.file import load_config
from l2sync.agent.host import lease_support
from l2sync.cli.setup.lease_checks import tree_lease_faults
from l2sync.store import TreeOptions, TreeStore
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.lease_probe import Probe
from l2sync.store.fs.writers import is_open_for_writing
from tests.rig.agents import wait
from tests.rig.file_systems import KINDS, mounted
from tests.rig.leases import mapping, refuse_leases, writing

pytestmark = pytest.mark.root

UNIT = (Path(__file__).parents[3] / "systemd/l2sync.service").read_text()


@contextmanager
def file_system(kind: str, where: Path, place: Path) -> Iterator[Path]:
    if kind != "overlay":
        with mounted(kind, where, place / "image", KINDS.get(kind, 0)):
            yield where
        return
    with mounted("tmpfs", place / "layers", place / "image", 16) as layers:
        for directory in (layers / "lower", layers / "upper", layers / "work", where):
            directory.mkdir(parents=True)
        options = f"lowerdir={layers}/lower,upperdir={layers}/upper,workdir={layers}/work"
        subprocess.run(["mount", "-t", "overlay", "-o", options, "none", where], check=True)
        try:
            yield where
        finally:
            subprocess.run(["umount", "-l", where], check=True)


def check(root: Path, place: Path) -> list[str]:
    """The warnings of `l2sync check`, with the units in ``place``."""
    file = place / "l2sync.toml"
    tree = f'[[tree]]\nname = "t"\npath = "{root}"\ncross_mounts = true\n'
    file.write_text(f'[cluster]\nname = "c"\nkey_file = "/k"\ninterface = "eth0"\n{tree}')
    config = load_config(file)
    return [str(fault) for fault in tree_lease_faults(config, "tree", config.trees[0], [place])]


@pytest.mark.parametrize("leases", [True, False], ids=["leases", "no leases"])
@pytest.mark.parametrize("kind", [*KINDS, "bindfs", "overlay"])
def test_writers_are_found_on_a_file_system_that_is_mounted_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, leases: bool
) -> None:
    root = tmp_path / "tree"
    root.mkdir()
    store = TreeStore.open("t", root, tmp_path / "state", TreeOptions(cross_mounts=True), "web0")
    if not leases:
        refuse_leases(monkeypatch, errno.EINVAL)
    with file_system(kind, root / "below", tmp_path) as top:
        (top / "file").write_text("content")
        directory = os.open(top, os.O_RDONLY)
        try:
            for hold in (writing, mapping):
                with hold(top / "file"), store.checked_once():
                    assert has_writer(b"file", directory)

            def is_free():
                with store.checked_once():
                    return not has_writer(b"file", directory)

            assert wait(is_free)  # in /proc, another file of this inode number counts if it is closed meanwhile
            warning = store.open_files.writers.warning
            assert (warning is None) == (leases and kind != "overlay")
            assert warning is None or warning.reason.startswith("at the mount below, its file system")
            assert "not recognized" not in str(warning)
        finally:
            os.close(directory)
            store.close()


def test_a_file_with_the_same_inode_number_elsewhere_is_no_writer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse_leases(monkeypatch, errno.EINVAL)
    with file_system("tmpfs", tmp_path / "a", tmp_path) as a, file_system("tmpfs", tmp_path / "b", tmp_path) as b:
        for top in (a, b):
            (top / "file").write_text("content")
        assert (a / "file").stat().st_ino == (b / "file").stat().st_ino
        with writing(a / "file"), mapping(a / "file"), (b / "file").open("rb") as reader:
            assert not is_open_for_writing(reader.fileno())


@pytest.mark.parametrize("kind", ["ext4", "bindfs", "overlay"])
def test_check_tries_each_mount_and_leaves_nothing(tmp_path: Path, kind: str) -> None:
    root = tmp_path / "tree"
    with file_system(kind, root / "below", tmp_path) as top:
        os.utime(top, (1000, 1000))
        before = sorted(root.rglob("*"))
        warnings = check(root, tmp_path)
        assert [f"{top}: its file system can't detect memory-mapped files" in one for one in warnings] == [True] * (
            kind == "overlay"
        )
        assert wait(lambda: sorted(root.rglob("*")) == before)
        assert top.stat().st_mtime == 1000


@pytest.mark.parametrize(
    ("drop_in", "warns"),
    [
        ("", True),
        ("CapabilityBoundingSet=CAP_SETUID", True),
        ("CapabilityBoundingSet=CAP_SETUID\nSystemCallFilter=setfsuid", False),
    ],
)
def test_check_knows_that_the_service_has_fewer_rights(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, drop_in: str, warns: bool
) -> None:
    (tmp_path / "l2sync.service").write_text(f"{UNIT}\n[Service]\n{drop_in}\n")
    (tmp_path / "tree").mkdir()
    with monkeypatch.context() as patch:
        patch.setattr(lease_support, "probe_leases", lambda _: Probe(True, as_owner=True))
        assert ["CAP_SETUID" in one for one in check(tmp_path / "tree", tmp_path)] == [True] * warns
    refuse_leases(monkeypatch, errno.EINVAL)
    (warning,) = check(tmp_path / "tree", tmp_path)
    assert "the service may not inspect other processes" in warning
