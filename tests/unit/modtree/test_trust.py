"""What a tree that is not privileged refuses."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.modtree import Entry, Kind, Observation, borrowed_group, refusal, tree_path

from .make import entries, file, folder, nothing, written

USER = 1000


def mine(mode: int = 0o755, uid: int = USER, data: bytes = b"x", **more: object) -> Entry:
    return written(msgspec.structs.replace(file(b"f", data, mode=mode), uid=uid, gid=uid, **more))


def special(kind: Kind) -> Entry:
    return written(Observation(path=tree_path(b"f"), kind=kind, uid=USER, rdev=0x103))


REFUSED = {
    "set-user-id": mine(0o4755),
    "set-group-id": mine(0o2755),
    "root's files": mine(0o644, 0),
    "file capabilities": mine(xattrs=((b"security.capability", b"\1"),)),
    "attribute trusted.overlay": mine(xattrs=((b"trusted.overlay", b"y"),)),
    "device node": special(Kind.BLOCK),
}
HARMLESS = [
    mine(),
    mine(0o1777),
    mine(xattrs=((b"user.x", b"y"), (b"system.posix_acl_access", b"..."))),
    special(Kind.FIFO),
    written(msgspec.structs.replace(folder(b"d"), mode=0o2775, uid=USER)),
    written(msgspec.structs.replace(file(b"f"), uid=USER, gid=0)),
    written(nothing(b"f")),
]


@pytest.mark.parametrize("what", REFUSED)
def test_what_could_give_roots_power_is_refused_and_named(what: str) -> None:
    for before in (None, mine(0o644)):
        reason = refusal(REFUSED[what], before)
        assert reason is not None and what in reason and "privileged = true" in reason


@pytest.mark.parametrize("entry", HARMLESS)
def test_what_could_not_is_taken(entry: Entry) -> None:
    assert refusal(entry, None) is None and refusal(entry, mine(0o600)) is None


def test_what_takes_rights_away_is_taken() -> None:
    rooted = mine(0o6755, 0)
    for mode in (0o4755, 0o755, 0o700, 0):
        assert refusal(mine(mode, 0), rooted) is None
    armed = mine(xattrs=((b"security.capability", b"\1"),))
    assert refusal(mine(), armed) is None and refusal(armed, armed) is None


def test_what_gives_more_to_something_that_has_some_power_already_is_refused() -> None:
    secret = mine(0o4700, 0)
    assert refusal(mine(0o4755, 0), secret)
    assert refusal(mine(0o4700, 0, b"other"), secret)
    assert refusal(mine(0o4700, USER), secret)
    assert refusal(mine(0o4700, 0, xattrs=((b"system.posix_acl_access", b"u:1000:rwx"),)), secret)
    assert refusal(mine(xattrs=((b"security.capability", b"\2"),)), mine(xattrs=((b"security.capability", b"\1"),)))


def test_an_attribute_that_the_file_system_does_not_keep_is_no_reason() -> None:
    assert refusal(REFUSED["file capabilities"], None, lambda _: False) is None


@pytest.mark.system
@given(entries(b"f"), st.none() | entries(b"f"))
def test_whatever_is_taken_adds_no_set_id_bit_and_no_root(entry: Entry, before: Entry | None) -> None:
    if refusal(entry, before) is None and entry.kind is Kind.FILE:
        had = before if before is not None and before.kind is Kind.FILE else mine(0)
        assert not entry.mode & 0o6000 & ~had.mode
        assert entry.uid or had.uid == 0


def test_a_users_set_group_id_program_takes_no_group_to_another_host() -> None:
    assert borrowed_group(mine(0o2755), None) and borrowed_group(mine(0o2755), mine(0o755))
    assert borrowed_group(mine(0o2755, data=b"other"), mine(0o2755)), "with it, other words would run as that group"
    assert borrowed_group(mine(0o2750), mine(0o2755)) is None, "less than what stands"
    assert borrowed_group(mine(0o2755, 0), None) is None, "only root can have made that"
    assert borrowed_group(mine(0o4755), None) is None, "it gives others the user's own rights, on any host"
    assert borrowed_group(written(msgspec.structs.replace(folder(b"d"), mode=0o2775, uid=USER)), None) is None
