"""The content of a write that was replaced here is not fetched when that write comes back with merged rights."""

import os

import msgspec
import pytest

from l2sync.modtree.rights_version import with_merge_mark


def narrowed(file):
    return msgspec.structs.replace(file, mode=0o600, version=with_merge_mark(file.version, file))


@pytest.mark.parametrize("how", ["write", "delete"])
def test_nothing_is_fetched(pair, how):
    a, _ = pair
    (a.root / "file").write_bytes(os.urandom(100_000))
    a.scan()
    old = a.entries[b"file"]
    (a.root / "file").unlink()
    if how == "write":
        (a.root / "file").write_text("new")
    a.scan()
    a.prepare([narrowed(old)])
    assert not a.missing and not a.unstaged


def test_another_name_of_it_is_still_fetched(pair):
    a, b = pair
    (a.root / "file").write_text("old")
    b.mirror(a)
    (b.root / "file").write_text("the new one")
    b.scan()
    merged = narrowed(a.entries[b"file"])
    b.prepare([msgspec.structs.replace(merged, path=path, link_group=b"group") for path in (b"file", b"link")])
    assert b.missing
