"""The agent hands out only content that every user may read."""

from __future__ import annotations

import os
import struct
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.agent.control.public_content import read_public
from l2sync.modtree import TreePath
from l2sync.modtree.acl import ACCESS_ACL
from l2sync.schema.browse import MAX_CONTENT, FileContent
from l2sync.store.root.mounts import View


@pytest.fixture
def root() -> Iterator[Path]:
    """Given a tree with a world-readable file."""
    with tempfile.TemporaryDirectory(dir="/tmp") as place:
        (file := Path(place, "tree/site/file")).parent.mkdir(parents=True)
        file.write_text("text")
        for one in (file, *file.parents[:3]):
            one.chmod(0o755)
        yield file.parents[1]


def read(root: Path, path: bytes = b"site/file") -> FileContent:
    return read_public(root, View(), TreePath(path))


@pytest.mark.parametrize("closed", ["site/file", "site", ".", ".."])
@pytest.mark.parametrize("mode", [0o750, 0o705])
def test_a_mode_at_any_level_withholds_the_content(root: Path, closed: str, mode: int) -> None:
    assert read(root).content == b"text"
    (root / closed).chmod(mode)
    assert (read(root).content, read(root).withheld) == (b"", "private")


@pytest.mark.parametrize("closed", ["site/file", "site"])
def test_an_acl_that_denies_one_user_withholds_it(root: Path, closed: str) -> None:
    entries = ((0x01, 7, 0), (0x02, 0, 1234), (0x04, 5, 0), (0x10, 5, 0), (0x20, 5, 0))
    try:
        os.setxattr(root / closed, ACCESS_ACL, b"\2\0\0\0" + b"".join(struct.pack("<HHI", *one) for one in entries))
    except OSError as error:
        pytest.skip(f"needs ACLs: {error}")
    assert (read(root).content, read(root).withheld) == (b"", "private")


def test_no_link_is_followed_and_no_fifo_opened(root: Path) -> None:
    (root / "link").symlink_to("site/file")
    (root / "through").symlink_to("site")
    os.mkfifo(root / "fifo")
    assert (read(root, b"link").content, read(root, b"link").attributes["target"]) == (b"", "site/file")
    assert read(root, b"through/file") == read(root, b"missing") == FileContent()
    assert read(root, b"fifo").attributes["type"] == "FIFO"


def test_the_size_is_bounded(root: Path) -> None:
    os.truncate(root / "site/file", MAX_CONTENT)
    assert len(read(root).content) == MAX_CONTENT
    os.truncate(root / "site/file", MAX_CONTENT + 1)
    assert (read(root).content, read(root).withheld) == (b"", "large")
