"""A plan restores kept versions wherever a commit can. Else they are copied, and come back all the same."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import asdict

import pytest

from l2sync.base.time_units import DAY
from l2sync.modtree import TreePath
from l2sync.store.options import AgentTreeOptions
from tests.rig.path_restore import restore_path
from tests.rig.replica import Replica

COPY = "d/f.conflict-web2-20260101-000000-0123abcd"


def keeper(replica: Callable[..., Replica], path: str, content: bytes = b"first", **options: object) -> Replica:
    """A host that keeps the first version of a file, and has the second."""
    a, b = replica("a"), replica("b", keep_versions_ns=DAY, keep_versions_bytes=1 << 24, **options)
    b.scan()
    (a.root / "d").mkdir()
    for version in (content, b"second"):
        (a.root / path).write_bytes(version)
        b.mirror(a)
    return b


@pytest.mark.parametrize(("path", "size"), [("d/f", 0), ("d/f", 5), ("d/f", 3_000_000), (COPY, 5)])
def test_a_synced_file_is_committed_as_a_scan_would_find_it(replica, path, size):
    b = keeper(replica, path, content := os.urandom(size))
    assert restore_path(b, path.encode()).changed == [path.encode()]
    assert (b.root / path).read_bytes() == content
    (committed,) = b.unsent
    assert b.scan() == [committed]


@pytest.mark.parametrize("why", ["not scanned", "no versions are kept", "ignored", "excluded"])
def test_what_a_commit_would_lose_or_send_is_copied(replica, why):
    b = keeper(replica, "d/f")
    changes = {
        "no versions are kept": {"keep_versions_ns": 0},
        "ignored": {"ignore": ("f",)},
        "excluded": {"exclude": ("f",)},
    }
    b.options = AgentTreeOptions(**asdict(b.options) | changes.get(why, {}))
    b.reopen()
    b.scan()
    if why == "not scanned":
        (b.root / "d/f").write_text("the user's")
    replaced = (b.root / "d/f").read_text()
    assert restore_path(b, b"d/f").changed == [b"d/f"] and not b.unsent
    assert (b.root / "d/f").read_text() == "first"
    newest = b.store.history.versions(TreePath(b"d/f"))[-1]
    assert (b.root / os.fsdecode(newest.place)).read_text() == replaced


def test_a_conflict_copy_that_lies_aside_is_copied_there(replica):
    b = keeper(replica, COPY, copies_aside=True)
    assert restore_path(b, COPY.encode()).changed == [COPY.encode()] and not b.unsent
    assert [entry.size for entry in b.scan() if entry.path == COPY.encode()] == [5]
    assert not (b.root / COPY).exists()
