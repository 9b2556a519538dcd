"""The soak recognises a file system that has aborted itself."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.rig.file_systems import KINDS, mounted

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tools"))

from soaking.aborts import AbortWatch, Mount, aborted, mounts  # noqa: E402

TABLE = """\
22 1 254:0 / / rw,relatime - ext4 /dev/root rw
61 22 7:3 / /dev/shm/disk0 rw,relatime shared:5 - btrfs /dev/loop3 {btrfs},discard=async,subvol=/
62 22 7:4 / /dev/shm/disk1 rw,relatime - ext4 /dev/loop4 {ext4}
63 22 0:40 / /dev/shm/disk2 {tmpfs} - tmpfs none rw,size=163840k
"""


def table(btrfs: str = "rw", ext4: str = "rw", tmpfs: str = "rw,relatime") -> list[Mount]:
    return mounts(TABLE.format(btrfs=btrfs, ext4=ext4, tmpfs=tmpfs))


def test_the_mount_table_tells_what_is_read_only() -> None:
    assert aborted(table(), []) == []
    assert aborted(table(btrfs="ro"), []) == ["/dev/shm/disk0 has become read-only"]
    assert aborted(table(ext4="rw,emergency_ro"), []) == ["/dev/shm/disk1 has become read-only"]
    assert aborted(table(tmpfs="ro,relatime"), []) == ["/dev/shm/disk2 has become read-only"]


@pytest.mark.parametrize(
    "line",
    [
        "BTRFS error (device loop3 state A): Transaction aborted (error -28)",
        "BTRFS info (device loop3 state EA): forced readonly",
        "BTRFS info (device loop3): forced readonly",
        "EXT4-fs (loop3): Remounting filesystem read-only",
        "XFS (loop3): Filesystem has been shut down due to log error (0x2).",
    ],
)
def test_the_kernel_s_log_tells_of_an_abort_on_a_device(line: str) -> None:
    assert aborted(table(), ["usb 1-1: new device", line]) == [line]
    assert aborted(table(), [line.replace("loop3", "loop33")]) == []


@pytest.mark.parametrize(
    "line",
    [
        "BTRFS info (device loop3): first mount of filesystem 65ae641b-06ce-4824-934c-f85d63e4bbbf",
        "EXT4-fs (loop4): unmounting filesystem c79d655b-6f6c-4808-b43a-ff887af83232.",
        "EXT4-fs (loop4): mounted filesystem c79d655b-6f6c-4808-b43a-ff887af83232 r/w without journal.",
        "XFS (loop4): Unmounting Filesystem 39aba0ac-c5f9-4cdc-af31-47fa888faa5a",
    ],
)
def test_other_lines_tell_of_none(line: str) -> None:
    assert aborted(table(), [line]) == []


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0 or shutil.which("mkfs.ext4") is None, reason="mounting needs root and mkfs.ext4")
def test_a_real_file_system_that_aborts_is_seen(tmp_path: Path) -> None:
    """Who asks for the option `abort` has ext4 do what it does after an error."""
    disks = [tmp_path / "well", tmp_path / "aborting"]
    images = [tmp_path / "image0", tmp_path / "image1"]
    with (
        mounted("ext4", disks[0], images[0], KINDS["ext4"]),
        mounted("ext4", disks[1], images[1], KINDS["ext4"]),
        AbortWatch(disks[:1]) as other,
        AbortWatch(disks) as watch,
    ):
        assert watch.signs() == []
        subprocess.run(["mount", "-o", "remount,abort", disks[1]], check=False, capture_output=True)
        signs = list(watch.signs())
        assert any("Remounting filesystem read-only" in sign for sign in signs), signs
        assert f"{disks[1]} has become read-only" in signs
        assert other.signs() == []
        assert watch.signs() == signs, "each sign is told once"
