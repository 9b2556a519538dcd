"""A restriction also keeps out a file's owner, if the closed directory did. Nodes have real stores."""

from __future__ import annotations

import os

import pytest

from tests.rig.world import SECOND

from .opened import SECRET, USER, mode, world, write
from .test_opened_unreadable import broken

__all__ = ["broken", "world"]
pytestmark = [pytest.mark.root, pytest.mark.slow]


def give_away(world, bits):
    key = world.closed[0] / "sub/key"
    os.chown(key, USER, USER)
    key.chmod(bits)
    world.scan(0)
    world.converge()
    return key


def owners(world):
    files = (file for closed in world.closed for file in closed.rglob("key*"))
    return [(file.stat().st_uid, mode(file)) for file in files if file.read_bytes().startswith(SECRET)]


def edit_while_away(world, remove):
    """Node 2 edits the key in the closed directory. Node 0 removes it, and opens the directory."""
    world.away(2)
    with (world.closed[2] / "sub/key").open("ab") as file:
        file.write(b" edited")
    remove(world.closed[0] / "sub/key")
    world.scan(0)
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.converge()
    world.start(world.hosts[2])
    world.converge()


def overwrite(key):
    key.unlink()
    write(key, b"public", 2_000_000_000)


@pytest.mark.parametrize("bits", [0o644, 0o600], ids=oct)
@pytest.mark.parametrize("remove", [os.unlink, overwrite])
def test_a_survivor_goes_to_root(world, bits, remove):
    give_away(world, bits)
    edit_while_away(world, remove)
    assert [mode(closed) for closed in world.closed] == [0o755] * 3
    assert owners(world) == [(0, 0o600)] * 3


def test_chown_gives_it_back(world):
    give_away(world, 0o644)
    edit_while_away(world, os.unlink)
    world.hidden.clear()
    give_away(world, 0o640)
    assert owners(world) == [(USER, 0o640)] * 3


@pytest.mark.parametrize(("uid", "gid", "bits"), [(USER, 0, 0o700), (0, USER, 0o750), (0, 0, 0o770), (0, 0, 0o711)])
def test_an_owner_who_may_have_had_access_keeps_his_file(world, uid, gid, bits):
    world.hidden.clear()
    give_away(world, 0o644)
    os.chown(world.closed[0], uid, gid)
    world.closed[0].chmod(bits)
    world.scan(0)
    world.converge()
    edit_while_away(world, os.unlink)
    assert owners(world) == [(USER, 0o600)] * 3


def test_the_last_version_of_an_unreadable_file_goes_to_root_until_it_is_read(world, broken):
    broken.add(key := give_away(world, 0o600))
    key.write_bytes(b"public")
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.run(10 * SECOND)
    assert owners(world) == [(0, 0o600)] * 2
    broken.clear()
    world.converge()
    assert [(closed / "sub/key").stat().st_uid for closed in world.closed] == [USER] * 3
    assert world.contents() == {b"public", b"page"}


def test_an_unreadable_file_that_is_unchanged_undoes_no_deletion(world, broken):
    broken.add(key := give_away(world, 0o644))
    world.hidden.clear()
    os.utime(key, ns=(key.stat().st_atime_ns, key.stat().st_mtime_ns))
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.run(10 * SECOND)
    assert owners(world)[1:] == [(0, 0o600)] * 2
    (world.closed[1] / "sub/key").unlink()
    world.away(0)
    world.scan(1)
    world.run(2 * SECOND)
    broken.clear()
    world.start(world.hosts[0])
    world.converge()
    assert world.contents() == {b"page"}


@pytest.mark.parametrize("bits", [0o644, 0o600], ids=oct)
def test_an_unreadable_file_that_is_unchanged_gets_its_owner_back(world, broken, bits):
    broken.add(key := give_away(world, bits))
    world.hidden.clear()
    os.utime(key, ns=(key.stat().st_atime_ns, key.stat().st_mtime_ns))
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.run(10 * SECOND)
    broken.clear()
    world.converge()
    assert owners(world) == [(USER, bits)] * 3
