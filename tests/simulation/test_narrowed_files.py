"""A concurrent touch or edit doesn't undo a change of a file's rights (decision 158). Real stores."""

from __future__ import annotations

import os

import pytest

from l2sync.modtree.acl import ACCESS_ACL, GROUP_OBJ, acl_entries
from l2sync.modtree.acl import USER as NAMED_USER
from l2sync.store import TreeOptions
from tests.rig.packed_acl import acl

from .opened import FORMER_OWNER, USER, mode, world, write

__all__ = ["world"]

pytestmark = pytest.mark.slow
LATER = 4_000_000_000


@pytest.mark.parametrize("content", [b"page", b"edited"], ids=["touch", "edit"])
@pytest.mark.parametrize(("bits", "group"), [(0o600, -1), pytest.param(0o640, USER, marks=pytest.mark.root)])
def test_a_later_write_keeps_the_narrower_rights_until_a_user_widens_them(world, content, bits, group):
    pages = [one / "page" for one in world.closed]
    world.away(1)
    os.chown(pages[0], -1, group)
    pages[0].chmod(bits)
    expected = content, LATER, bits, pages[0].stat().st_gid
    world.scan(0)
    world.converge()
    write(pages[1], content, LATER)
    seen = set()
    world.observer = lambda *_: seen.add(mode(pages[0]))
    world.start(world.hosts[1])
    world.converge()
    assert {(one.read_bytes(), one.stat().st_mtime, mode(one), one.stat().st_gid) for one in pages} == {expected}
    assert seen == {bits}
    pages[1].chmod(0o644)
    world.scan(1)
    world.converge()
    assert set(map(mode, pages)) == {0o644}


def test_a_second_edit_that_has_not_seen_the_chmod_is_narrowed_too(world):
    pages = [one / "page" for one in world.closed]
    world.away(0)
    write(pages[1], b"first", LATER)
    world.scan(1)
    world.converge()
    world.away(1)
    pages[0].chmod(0o600)
    world.start(world.hosts[0])
    world.converge()
    write(pages[1], b"second", LATER + 1)
    world.start(world.hosts[1])
    world.converge()
    assert {(one.read_bytes(), mode(one)) for one in pages} == {(b"second", 0o600)}


def set_rights(path, bits, uid, gid, *readers):
    os.chown(path, uid, gid)
    if readers:
        os.setxattr(path, ACCESS_ACL, acl(bits, *((NAMED_USER, 4, one) for one in readers), (GROUP_OBJ, 4, 0)))
    path.chmod(bits)


def rights(path):
    entries = acl_entries(os.getxattr(path, ACCESS_ACL)) if os.listxattr(path) else ()
    readers = (number for tag, bits, number in entries if tag == NAMED_USER and bits)
    return mode(path), path.stat().st_uid, path.stat().st_gid, *readers


@pytest.mark.root
@pytest.mark.parametrize("content", [b"page", b"edited"], ids=["touch", "edit"])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param((0o600, USER, USER), (0o600, 0, 0), id="chown"),
        pytest.param((0o644, 0, 0), (0o640, USER, USER), id="chown of root's file"),
        pytest.param((0o640, 0, FORMER_OWNER), (0o640, 0, USER), id="chgrp"),
        pytest.param((0o640, 0, 0, USER, FORMER_OWNER), (0o640, 0, 0, USER), id="setfacl revokes"),
        pytest.param((0o640, 0, 0), (0o640, 0, 0, USER), id="setfacl grants"),
        pytest.param((0o600, 0, 0), (0o644, 0, 0), id="chmod grants"),
        pytest.param((0o4755, 0, 0), (0o755, 0, 0), id="chmod u-s"),
    ],
)
def test_new_rights_and_a_concurrent_write_both_take_effect(world, content, before, after):
    pages = [one / "page" for one in world.closed]
    for disk in world.disks:
        disk.store.reconfigure(TreeOptions(privileged=True))
    for step in before, after:
        set_rights(pages[0], *step)
        world.scan(0)
        world.converge()
        if step is before:
            world.away(1)
    pages[1].write_bytes(content)
    os.utime(pages[1], (LATER, LATER))
    world.start(world.hosts[1])
    world.converge()
    assert {(one.read_bytes(), one.stat().st_mtime, rights(one)) for one in pages} == {(content, LATER, after)}
    assert not list(world.closed[2].glob("*.conflict-*"))


@pytest.mark.root
def test_a_chown_counts_if_it_is_scanned_with_an_edit(world):
    pages = [one / "page" for one in world.closed]
    os.chown(pages[0], USER, USER)
    world.scan(0)
    world.converge()
    world.away(1)
    os.chown(pages[0], 0, 0)
    pages[0].write_bytes(b"root's")
    world.scan(0)
    write(pages[1], b"later", LATER)
    world.start(world.hosts[1])
    world.converge()
    assert {(one.read_bytes(), one.stat().st_uid) for one in pages} == {(b"later", 0)}
    assert b"root's" in world.contents()


def test_a_conflict_copy_is_no_more_open_than_the_file_has_become(world):
    pages = [one / "page" for one in world.closed]
    world.away(1)
    pages[0].chmod(0o600)
    os.utime(pages[0], (LATER, LATER))
    world.scan(0)
    world.converge()
    pages[1].write_bytes(b"secret")
    world.start(world.hosts[1])
    world.converge()
    copies = [copy for one in world.closed for copy in one.glob("page.conflict-*")]
    assert [(one.read_bytes(), mode(one)) for one in copies] == [(b"secret", 0o600)] * len(pages)


@pytest.mark.root
@pytest.mark.parametrize("replaced_at", [LATER - 1, LATER + 1], ids=["loses", "wins"])
def test_a_user_who_replaces_a_file_gets_no_concurrent_edit(world, replaced_at):
    pages = [one / "page" for one in world.closed]
    pages[0].chmod(0o600)
    world.scan(0)
    world.converge()
    world.away(1)
    write(own := pages[0].with_name("own"), b"replaced", replaced_at)
    os.chown(own, USER, USER)
    own.rename(pages[0])
    world.scan(0)
    pages[1].write_bytes(b"edited")
    os.utime(pages[1], (LATER, LATER))
    world.start(world.hosts[1])
    world.converge()
    found = {file.read_bytes(): rights(file) for file in world.closed[2].glob("page*")}
    assert found[b"edited"] == (0o600, 0, 0) and found[b"replaced"][1:] == (USER, USER)
