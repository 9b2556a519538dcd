"""Opening below a directory."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY, open_beneath, stat_beneath
from tests.rig.lease_holder import write_lease


def test_a_leased_file_is_refused_at_once_and_opens_after_the_lease(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"content")
    with opened(os.open(tmp_path, DIRECTORY)) as directory:
        with write_lease(tmp_path / "file"):
            with pytest.raises(BlockingIOError):
                open_beneath(directory, b"file", READ)
            assert stat_beneath(directory, b"file").st_size == 7
        with opened(open_beneath(directory, b"file", READ)) as fd:
            assert os.read(fd, 100) == b"content"
