"""Without CAP_SYS_ADMIN, no file goes without Samba's ACL: its path fails, and the original keeps it."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from l2sync.modtree import Entry, TreePath
from l2sync.store.fs import xattrs
from l2sync.store.fs.copy import Copy
from l2sync.store.fs.descriptor import opened
from tests.rig.capabilities import CAP_SYS_ADMIN, without_capability
from tests.rig.replica import Replica, differences

pytestmark = pytest.mark.root
Pair = tuple[Replica, Replica]
NT_ACL, DENY = b"security.NTACL", b"\4\0deny mallory"


@contextmanager
def unprivileged(*replicas: Replica) -> Iterator[None]:
    """Within the block, these agents run with the capabilities of the unit. Afterwards, with privileged.conf."""
    with without_capability(CAP_SYS_ADMIN):
        for one in replicas:
            one.reopen()
        yield
    for one in replicas:
        one.reopen()


@contextmanager
def as_earlier_release(*replicas: Replica) -> Iterator[None]:
    """As `unprivileged`, for agents that carry the ACL like any other attribute."""
    with unprivileged(*replicas), pytest.MonkeyPatch.context() as patch:
        for one in replicas:
            patch.setattr(one.store.guard.check().home.xattrs, "read_only", frozenset())
        yield
        for one in replicas:
            one.store.index.set_meta("samba_acls", "")


def protect(path: Path, attribute: bytes = NT_ACL) -> None:
    if not path.exists():
        path.write_text(f"content of {path.name}")
    os.setxattr(path, attribute, DENY)


def acls(entries: list[Entry]) -> dict[bytes, bytes]:
    return {entry.path: acl for entry in entries if (acl := dict(entry.xattrs).get(NT_ACL))}


def failures(receiver: Replica, sender: Replica, entries: list[Entry]) -> dict[TreePath, str]:
    failed = receiver.commit(*receiver.stage(sender, entries)).failed
    assert all("privileged.conf" in reason for reason in failed.values()), failed
    return failed


def test_it_is_sent_without_the_capability(pair: Pair) -> None:
    a, b = pair
    protect(a.root / "secret")
    with unprivileged(a):
        made = a.scan()
    assert not b.receive(a, made).failed and os.getxattr(b.root / "secret", NT_ACL) == DENY


@pytest.mark.parametrize("attribute", [NT_ACL, b"security.nfs4acl_ndr", b"security.nfs4acl_xdr"])
def test_its_path_fails_alone_until_the_capability_is_granted(pair: Pair, attribute: bytes) -> None:
    a, b = pair
    (a.root / "closed").mkdir()
    for name in ("secret", "closed", "."):
        protect(a.root / name, attribute)
    (a.root / "plain").write_text("plain")
    made = a.scan()
    with unprivileged(b):
        assert failures(b, a, made).keys() == {b"secret", b"closed", b""}
        assert len(b.missing) == 1, "the refused content is not fetched at each retry"
        assert sorted(os.listdir(b.root)) == [".l2sync", "plain"]
    assert not b.receive(a, made).failed and differences(a, b) == []


@pytest.mark.parametrize("change", ["edit", "edit that drops it", "removal of it"])
def test_a_file_that_has_it_is_not_changed(pair: Pair, change: str) -> None:
    a, b = pair
    names = ("one", "two")
    for name in names:
        protect(a.root / name)
    b.mirror(a)
    for name in names:
        if change != "removal of it":
            (b.root / name).write_text(f"edit of {name}")
        if change != "edit":
            os.removexattr(b.root / name, NT_ACL)
    made = b.scan()
    with unprivileged(a):
        assert failures(a, b, made).keys() == {b"one", b"two"}
        assert a.scan() == []
    assert (a.root / "one").read_text() == "content of one" and os.getxattr(a.root / "one", NT_ACL) == DENY


def test_deletions_and_equal_files_need_no_capability(pair: Pair) -> None:
    a, b = pair
    (a.root / "d").mkdir()
    for name in ("d", "d/gone", "stays"):
        protect(a.root / name)
    b.mirror(a)
    (a.root / "d/gone").unlink()
    (a.root / "d").rmdir()
    made = [*a.scan(), a.entries[TreePath(b"stays")]]
    with unprivileged(b):
        assert not failures(b, a, made) and differences(a, b) == []


def test_no_kept_copy_goes_without_it(tmp_path: Path) -> None:
    protect(tmp_path / "secret")
    with (
        opened(os.open(tmp_path, os.O_RDONLY)) as directory,
        without_capability(CAP_SYS_ADMIN),
        pytest.raises(PermissionError, match=r"privileged\.conf"),
    ):
        Copy(b"copy", directory, lossy=True).make(b"secret", directory)
    assert os.listdir(tmp_path) == ["secret"]


def test_other_attributes_are_still_carried(pair: Pair) -> None:
    a, b = pair
    for attribute in (b"trusted.overlay.opaque", b"security.sehash", b"security.SMACK64EXEC", b"security.other"):
        protect(a.root / os.fsdecode(attribute), attribute)
    made = a.scan()
    with unprivileged(b):
        assert not failures(b, a, made) and len(os.listdir(b.root)) == 5 and b.scan() == []


def test_a_file_system_without_such_attributes_carries_it_through_an_edit(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unsupported(real: Callable[..., object]) -> Callable[..., object]:
        def call(file: int, attribute: bytes, *value: bytes) -> object:
            if attribute.startswith(b"security."):
                raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))
            return real(file, attribute, *value)

        return call

    a, b = pair
    with monkeypatch.context() as patch:
        patch.setattr(xattrs.os, "getxattr", unsupported(os.getxattr))
        patch.setattr(xattrs.os, "setxattr", unsupported(os.setxattr))
        b.reopen()
        b.scan()
    protect(a.root / "secret")
    assert not b.mirror(a).failed
    (b.root / "secret").write_text("edit")
    a.mirror(b)
    assert (a.root / "secret").read_text() == "edit" and os.getxattr(a.root / "secret", NT_ACL) == DENY


def test_an_upgrade_finds_those_that_were_never_read(pair: Pair) -> None:
    a, _ = pair
    (a.root / "d").mkdir()
    (a.root / "plain").write_text("plain")
    for name in (".", "d", "d/secret"):
        protect(a.root / name)
    with as_earlier_release(a):
        assert acls(a.scan()) == {}
    with unprivileged(a):
        assert acls(made := a.scan()) == dict.fromkeys((b"", b"d", b"d/secret"), DENY) and len(made) == 3


def test_one_that_was_carried_outlasts_an_edit_and_is_set_with_the_capability(pair: Pair) -> None:
    a, b = pair
    (a.root / "d").mkdir()
    for name in ("d", "d/edited", "d/untouched", "d/edited while down"):
        protect(a.root / name)
    made = a.scan()
    with as_earlier_release(b):
        assert not b.receive(a, made).failed
    with unprivileged(b):
        (b.root / "d/edited").write_text("edit")
        assert acls(made := b.scan()) == {b"d/edited": DENY}
    (b.root / "d/edited while down").write_text("edit")
    assert acls(later := b.scan()) == {b"d/edited while down": DENY}
    assert not a.receive(b, made + later).failed and differences(a, b) == []
    assert os.getxattr(b.root / "d/untouched", NT_ACL) == DENY
