"""Received files get the SELinux label of their place.

The labels are real extended attributes, but the policy is a stand-in: the tests don't need a kernel with SELinux.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.store.fs import selinux
from tests.rig.replica import Replica
from tests.unit.store.commit.test_pointers import scan

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(selinux.policy is not None, reason="the host's policy doesn't know these labels"),
]
CONTENT, WRITABLE, SPECIAL = (b"system_u:object_r:%s_t:s0\0" % one for one in (b"content", b"writable", b"special"))
Pair = tuple[Replica, Replica]


def label(path: Path) -> bytes:
    return os.getxattr(path, "security.selinux", follow_symlinks=False)


@pytest.fixture
def labelled(replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch) -> Pair:
    """B's tree has one label, and its `uploads` another. The policy has one type transition, by name."""
    rules = {(WRITABLE[:-1], b"file", b"special"): SPECIAL[:-1]}
    monkeypatch.setattr(selinux, "policy", lambda *question: rules.get(question))
    a, b = replica("a", privileged=True), replica("b", privileged=True)
    b.scan()
    (a.root / "uploads").mkdir()
    b.mirror(a)
    os.setxattr(b.root, "security.selinux", CONTENT)
    os.setxattr(b.root / "uploads", "security.selinux", WRITABLE)
    assert b.scan() == []
    return a, b


@pytest.mark.parametrize("count", [1, 40], ids=["one by one", "in bulk"])
def test_new_and_edited_files_get_the_label_of_their_directory(labelled: Pair, count: int) -> None:
    a, b = labelled
    (a.root / "uploads/sub").mkdir()
    (a.root / "uploads/link").symlink_to("sub")
    for text in ("new", "edited"):
        for name in ("index", "uploads/special", *(f"uploads/sub/{number}" for number in range(count))):
            (a.root / name).write_text(f"{text} {name}")
        assert not b.mirror(a).failed
        assert label(b.root / "index") == CONTENT and label(b.root / "uploads/special") == SPECIAL
        assert {label(path) for path in (b.root / "uploads").rglob("*") if path.name != "special"} == {WRITABLE}
        assert b.scan() == []


def test_what_is_renamed_gets_the_label_of_its_new_place(labelled: Pair) -> None:
    a, b = labelled
    (a.root / "d").mkdir()
    for name in ("f", "d/g"):
        (a.root / name).write_text(name)
    b.mirror(a)
    for name in ("f", "d"):
        (a.root / name).rename(a.root / "uploads" / name)
    assert not b.receive(a, scan(a, b"uploads/d", b"d")).failed
    assert [label(b.root / "uploads" / name) for name in ("f", "d", "d/g")] == [WRITABLE] * 3


def test_a_kernel_without_selinux_computes_no_label() -> None:
    assert selinux.kernel_policy(CONTENT[:-1], b"file", b"name") is None
