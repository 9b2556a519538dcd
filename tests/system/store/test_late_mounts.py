"""Files that are bind-mounted in a mount namespace that the agent already knows."""

from __future__ import annotations

import subprocess

import pytest

from l2sync.store.fs import bind_mounts
from l2sync.store.history import mounted_files
from tests.system.store.test_mounted_files import container, notices

pytestmark = pytest.mark.root


def test_a_write_through_a_new_mount_in_an_old_namespace_is_kept(replica, tmp_path, monkeypatch):
    monkeypatch.setattr(bind_mounts, "SETUP_NS", 0)
    monkeypatch.setattr(bind_mounts, "PAUSE_NS_PER_BYTE", 0)
    monkeypatch.setattr(mounted_files, "bind_mounts", bind_mounts.BindMounts())
    a, b = replica("a"), replica("b")
    for path in (a.root / "file", tmp_path / "other", tmp_path / "late"):
        path.write_text("first")
    b.mirror(a)
    with container(tmp_path / "other", tmp_path / "point") as inside:
        assert notices(b) == notices(b) == []
        enter = ["nsenter", "--mount", "--target", inside.parts[2]]
        subprocess.run([*enter, "mount", "--bind", b.root / "file", tmp_path / "late"], check=True)
        (a.root / "file").write_text("second")
        assert not b.mirror(a).failed
        inside.with_name("late").write_text("of the container")
    assert [file.read_text() for file in b.root.glob(".l2sync/aside/*/file")] == ["of the container"]


def test_large_tables_are_not_read_for_each_commit(tmp_path, monkeypatch):
    monkeypatch.setattr(bind_mounts, "FREE_BYTES", 0)
    monkeypatch.setattr(bind_mounts, "PAUSE_NS_PER_BYTE", 10**9)
    (tmp_path / "other").touch()
    with container(tmp_path / "other", tmp_path / "point"):
        (mounts := bind_mounts.BindMounts()).read(set())
        assert mounts.due_processes() and not mounts.due_processes()
