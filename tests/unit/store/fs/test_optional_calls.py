"""System calls that a build of Python may lack, or a file system may refuse."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from l2sync.store.fs.sparse import copy_all


def refuse(*_: object) -> int:
    raise OSError(errno.EXDEV, "Invalid cross-device link")


@pytest.mark.parametrize("call", [None, refuse, lambda *_: 0], ids=["missing", "refused", "copies nothing"])
def test_a_file_is_copied_without_copy_file_range(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: object
) -> None:
    monkeypatch.delattr(os, "copy_file_range", raising=False)
    if call is not None:
        monkeypatch.setattr(os, "copy_file_range", call, raising=False)
    content = os.urandom(1_500_000)
    (tmp_path / "source").write_bytes(content)
    with open(tmp_path / "source", "rb") as source, open(tmp_path / "target", "wb") as target:
        copy_all(source.fileno(), target.fileno(), len(content))
    assert (tmp_path / "target").read_bytes() == content
