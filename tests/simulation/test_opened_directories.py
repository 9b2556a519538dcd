"""A directory opens only after the removals and narrowings that its writer had made below it. Real stores."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from l2sync.base.time_units import MS
from l2sync.modtree import ROOT, TreePath
from l2sync.node import api
from l2sync.node.rights.opening_check import OpeningCheck
from tests.rig.world import SECOND

from .opened import FORMER_OWNER, SECRET, USER, WatchedWorld, mode, world, write

__all__ = ["world"]


def _make_anew(closed: Path) -> None:
    shutil.rmtree(closed)
    closed.mkdir(0o700)


def _save(closed: Path) -> None:
    write(closed / "sub/new", b"public")
    (closed / "sub/new").rename(closed / "sub/key")


REMOVALS: dict[str, Callable[[Path], object]] = {
    "delete": lambda closed: (closed / "sub/key").unlink(),
    "move away": lambda closed: (closed / "sub/key").rename(closed.parent / "elsewhere"),
    "overwrite": lambda closed: write(closed / "sub/key", b"public" * 200_000),
    "save": _save,
    "chmod": lambda closed: (closed / "sub/key").chmod(0o600),
    "make anew": _make_anew,
}


def remove_and_open(world: WatchedWorld, how: str) -> None:
    REMOVALS[how](world.closed[0])
    world.scan(0)
    world.closed[0].chmod(0o755)
    world.scan(0)


@pytest.mark.sampled
@pytest.mark.parametrize("how", [*REMOVALS, "close below"])
@pytest.mark.parametrize("via", ["origin", "third node"])
def test_a_node_that_catches_up(world: WatchedWorld, how: str, via: str) -> None:
    world.away(2)
    if how == "close below":
        (world.closed[0] / "sub").chmod(0o700)
        world.closed[0].chmod(0o755)
        world.scan(0)
    else:
        remove_and_open(world, how)
    (world.disks[0].root / "current").symlink_to("closed")  # a pointer, after which deletions come last
    world.scan(0)
    world.converge()
    if via == "third node":
        world.away(0)
    world.start(world.hosts[2])
    world.converge()
    assert mode(world.closed[2]) == 0o755


@pytest.mark.deep
def test_a_small_change_overtakes_the_replacement(world: WatchedWorld) -> None:
    write(world.closed[0] / "sub/key", world.rng.randbytes(2 << 20))
    world.scan(0)
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.converge()
    assert mode(world.closed[2]) == 0o755


def test_the_deletion_waits_for_a_lock(world: WatchedWorld) -> None:
    world.submit(world.hosts[1], api.LockRequest(1, "www", (TreePath(b"closed/sub/key"),)))
    world.run(SECOND)
    remove_and_open(world, "delete")
    world.run(5 * SECOND)
    assert mode(world.closed[2]) == 0o700
    node = world.hosts[2].node
    assert node is not None
    assert "until closed/sub/key" in node.ctx.trees["www"].pending.faults()[TreePath(b"closed")].wait.text
    world.submit(world.hosts[1], api.UnlockRequest(2, 1))
    assert world.run(SECOND, lambda: mode(world.closed[2]) == 0o755)
    world.converge()


def test_a_slow_comparison_is_not_discarded_when_it_ends(world: WatchedWorld, monkeypatch) -> None:
    compare = OpeningCheck.compare

    def slowly(check, piece):
        return world.now - check.began < 31 * SECOND or compare(check, piece)

    monkeypatch.setattr(OpeningCheck, "compare", slowly)
    world.submit(world.hosts[1], api.LockRequest(1, "www", (TreePath(b"closed/sub/key"),)))
    world.run(SECOND)
    remove_and_open(world, "delete")
    world.run(45 * SECOND)
    faults = world.hosts[2].node.ctx.trees["www"].pending.faults()
    assert "until closed/sub/key" in faults[TreePath(b"closed")].wait.text


@pytest.mark.system
def test_the_sender_fails_while_the_directory_waits(world: WatchedWorld) -> None:
    world.submit(world.hosts[1], api.LockRequest(1, "www", (TreePath(b"closed/sub/key"),)))
    world.run(SECOND)
    remove_and_open(world, "delete")
    world.run(3 * SECOND)
    world.away(0)
    world.submit(world.hosts[1], api.UnlockRequest(2, 1))
    world.run(10 * SECOND)
    assert mode(world.closed[2]) == 0o700
    world.kill(world.hosts[2])
    world.start(world.hosts[0], world.hosts[2])
    world.converge()
    assert mode(world.closed[2]) == 0o755


def test_a_file_that_is_open_for_writing_does_not_keep_the_directory_closed(world: WatchedWorld) -> None:
    world.hidden.clear()
    with (world.closed[2] / "sub/key").open("a"):
        remove_and_open(world, "delete")
        assert world.run(5 * SECOND, lambda: mode(world.closed[2]) == 0o755)
        assert mode(world.closed[2] / "sub/key") == 0o644


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(3))
def test_many_entries_on_a_lossy_segment(world: WatchedWorld, seed: int) -> None:
    files = [world.closed[0] / f"sub/{number}" for number in range(150)]
    for file in files:
        write(file, b"page")
    for file in (secrets := Random(seed).sample(files, 3)):
        write(file, SECRET)
    world.scan(0)
    world.converge()
    world.away(2)
    for file in secrets:
        file.unlink()
    world.segment.rules = replace(world.segment.rules, loss=0.1 * seed, jitter=MS)
    remove_and_open(world, "move away")
    world.start(world.hosts[2])
    world.converge()
    assert mode(world.closed[2]) == 0o755


@pytest.mark.deep
def test_two_nodes_delete_the_file_and_the_editor_goes_on(world: WatchedWorld) -> None:
    world.hidden.clear()
    world.away(0, 1)
    (world.closed[2] / "sub/key").unlink()
    world.scan(2)
    write(world.closed[1] / "sub/key", SECRET + b" 2")
    world.start(world.hosts[1])
    world.converge()
    (world.closed[0] / "sub/key").unlink()
    world.closed[0].chmod(0o755)
    world.start(world.hosts[0])
    for number in range(30):
        (world.closed[1] / "sub/key").write_bytes(SECRET + b" %d" % number)
        world.scan(1)
        world.run(100 * MS)
    world.converge()
    assert mode(world.closed[2]) == 0o755 and world.contents() == {b"page", SECRET + b" 29"}


@pytest.mark.system
def test_the_root_is_opened(world: WatchedWorld) -> None:
    world.disks[0].root.chmod(0o700)
    world.scan(0)
    world.converge()
    assert world.run(SECOND, lambda: mode(world.disks[2].root) == 0o700)
    world.closed[0].chmod(0o755)
    world.scan(0)
    world.converge()
    world.away(2)
    (world.closed[0] / "sub/key").unlink()
    world.disks[0].root.chmod(0o755)
    world.scan(0)
    world.start(world.hosts[2])
    world.converge()
    assert mode(world.disks[2].root) == 0o755


@pytest.mark.deep
def test_more_changes_than_get_their_versions_at_once(world: WatchedWorld) -> None:
    files = [world.closed[0] / f"sub/{number}" for number in range(1100)]
    for file in files:
        write(file, SECRET)
    world.observer, watch = lambda host, event: None, world.observer
    world.scan(0)
    assert world.run(60 * SECOND, lambda: (world.closed[2] / "sub/999").exists() and world.in_sync())
    world.observer = watch
    for file in (*files, world.closed[0] / "sub/key"):
        file.chmod(0o600)
    world.closed[0].chmod(0o755)
    world.scan(0)
    assert world.run(60 * SECOND, lambda: mode(world.closed[2]) == 0o755 and world.in_sync())


@pytest.mark.system
@pytest.mark.root
@pytest.mark.parametrize("how", ["delete", "overwrite"])
def test_a_new_owner_gets_nothing_old_and_the_former_nothing_new(world: WatchedWorld, how: str) -> None:
    os.chown(world.closed[0], FORMER_OWNER, 0)
    world.scan(0)
    assert world.run(5 * SECOND, lambda: world.closed[2].stat().st_uid == FORMER_OWNER)
    world.away(2)
    REMOVALS[how](world.closed[0])
    os.chown(world.closed[0], USER, 0)
    write(world.closed[0] / "new", b"public")
    world.hidden[FORMER_OWNER] = b"public"
    world.scan(0)
    world.converge()
    world.start(world.hosts[2])
    world.converge()
    assert world.closed[2].stat().st_uid == USER and mode(world.closed[2] / "new") == 0o644
    assert how == "delete" or mode(world.closed[2] / "sub/key") == 0o644


@pytest.mark.system
@pytest.mark.root
def test_the_former_owner_gets_nothing_new_while_a_file_cannot_go(world: WatchedWorld) -> None:
    os.chown(world.closed[0], FORMER_OWNER, 0)
    world.scan(0)
    assert world.run(5 * SECOND, lambda: world.closed[2].stat().st_uid == FORMER_OWNER)
    world.hidden = {FORMER_OWNER: b"public"}
    with (world.closed[2] / "sub/key").open("a"):
        (world.closed[0] / "sub/key").unlink()
        os.chown(world.closed[0], USER, 0)
        write(world.closed[0] / "new", b"public")
        world.scan(0)
        assert world.run(10 * SECOND, lambda: all((closed / "new").exists() for closed in world.closed))


@pytest.mark.system
@pytest.mark.parametrize("winners", [(0, 0), (0, 1)], ids=["one node wins", "each wins a level"])
def test_two_nodes_let_in_different_users_and_write(world: WatchedWorld, winners: tuple[int, int]) -> None:
    world.hidden.clear()
    world.away(0, 1)
    for number, bits in enumerate((0o750, 0o705)):
        for name in ("key", f"from-{number}"):
            write(world.closed[number] / "sub" / name, b"%s %d" % (name.encode(), number))
        for path, winner in zip((world.closed[number], world.closed[number] / "sub"), winners, strict=True):
            path.chmod(bits)
            os.utime(path, (4_000_000_000 + (winner == number),) * 2)
    world.start(*world.hosts[:2])
    world.converge()
    assert world.contents() == {b"page", b"key 0", b"key 1", b"from-0 0", b"from-1 1"}


@pytest.mark.sampled
@pytest.mark.parametrize("how", REMOVALS)
@pytest.mark.parametrize("edit", ["older", "newer"])
@pytest.mark.parametrize("when", ["away", "at once", "merged first"])
def test_a_concurrent_edit(world: WatchedWorld, how: str, edit: str, when: str) -> None:
    if when != "at once":
        world.away(1)
    write(world.closed[1] / "sub/key", b"edited", 1000 if edit == "older" else 4_000_000_000)
    if when == "merged first":  # the node of the edit hears of the removal from a node that hasn't the opening
        REMOVALS[how](world.closed[0])
        world.scan(0)
        world.converge()
        world.away(0)
        world.start(world.hosts[1])
        world.converge()
        world.closed[0].chmod(0o755)
        world.start(world.hosts[0])
    elif when == "away":
        remove_and_open(world, how)
        world.converge()
        world.start(world.hosts[1])
    else:
        REMOVALS[how](world.closed[0])
        world.closed[0].chmod(0o755)
        world.touch(world.hosts[1], ROOT)
        world.scan(0)
    world.converge()
    (edited,) = (file for file in world.closed[2].glob("sub/key*") if file.read_bytes() == b"edited")
    assert (mode(world.closed[2]), mode(edited)) == (0o755, 0o600 if how == "chmod" else 0o644)
    for number in range(3):
        world.scan(number)
    world.run(SECOND)
    assert world.in_sync() and world.same()


@pytest.mark.sampled
@pytest.mark.parametrize("when", ["away", "at once"])
@pytest.mark.parametrize("restarts", [0, 2])
def test_a_new_file_on_another_node_does_not_undo_a_chmod(world: WatchedWorld, when: str, restarts: int) -> None:
    world.hidden = {USER: b"written behind closed doors"}
    for number, (before, after) in enumerate([(0o700, 0o755), (0o755, 0o700)]):
        assert mode(world.closed[2]) == before
        if when == "away":
            world.away(1)
        world.closed[0].chmod(after)
        if after == 0o700:
            write(world.closed[0] / "new key", world.hidden[USER])
        for _ in range(restarts):  # later versions of the directory keep the lead
            world.scan(0)
            world.kill(world.hosts[0])
            os.utime(world.closed[0])
            world.start(world.hosts[0])
        write(world.closed[1] / f"upload {number}", b"upload")
        os.utime(world.closed[1], (4_000_000_000 + number,) * 2)
        if when == "away":
            world.start(world.hosts[1])
        world.touch(world.hosts[1], ROOT)
        world.scan(0)
        world.converge()
        assert {mode(one) for one in world.closed} == {after} and (world.closed[2] / f"upload {number}").exists()


def test_a_survivor_in_a_directory_that_stays_closed_keeps_its_mode(world: WatchedWorld) -> None:
    world.away(1)
    write(world.closed[1] / "sub/key", SECRET + b" 2")
    (world.closed[0] / "sub/key").unlink()
    world.scan(0)
    world.start(world.hosts[1])
    world.converge()
    assert mode(world.closed[2] / "sub/key") == 0o644


@pytest.mark.system
@pytest.mark.parametrize("direction", ["both", "send"])
def test_a_file_that_is_in_the_directory_is_opened_with_it(world: WatchedWorld, direction: str) -> None:
    world.hidden.clear()
    world.away(0, 1)
    setup = world.disks[0].setup
    world.disks[0].setup = lambda: replace(setup(), direction=direction)
    write(world.closed[1] / "page", b"edited")
    world.closed[0].chmod(0o755)
    world.start(*world.hosts[:2])
    assert world.run(
        30 * SECOND, lambda: {mode(one) for one in world.closed} == {0o755} and b"edited" in world.contents()
    )
    assert mode(world.closed[2] / "page") == mode(world.closed[2] / "sub/key") == 0o644


@pytest.mark.system
def test_a_plain_chmod_overtakes_a_large_transfer(world: WatchedWorld) -> None:
    world.hidden.clear()
    for number in range(100):
        write(world.closed[0] / str(number), b"")
    world.scan(0)
    world.converge()
    write(world.closed[0] / "film", world.rng.randbytes(4 << 20))
    world.scan(0)
    world.closed[0].chmod(0o755)
    world.scan(0)
    assert world.run(100 * MS, lambda: {mode(one) for one in world.closed} == {0o755})
    assert not (world.closed[2] / "film").exists()


@pytest.mark.deep
@pytest.mark.parametrize("writer", [0, 2])
def test_a_busy_file_does_not_keep_the_directory_closed(world: WatchedWorld, writer: int) -> None:
    world.hidden.clear()
    for number in range(400):
        write(world.closed[writer] / "page", b"%d" % number)
        if number == 5:
            world.closed[0].chmod(0o755)
            world.touch(world.hosts[0], ROOT)
        world.scan(writer)
        if {mode(one) for one in world.closed} == {0o755}:
            break
    assert {mode(one) for one in world.closed} == {0o755}
    world.converge()
    assert mode(world.closed[1] / "page") == 0o644


@pytest.mark.system
@pytest.mark.root
def test_a_busy_file_holds_up_no_new_owner(world: WatchedWorld) -> None:
    world.hidden.clear()
    closed = world.closed[0]

    def log_until_others_follow() -> None:
        for _ in range(20):
            with (closed / "page").open("ab") as log:
                log.write(b"line")
            world.scan(0)
            if len({(mode(one), one.stat().st_uid) for one in world.closed}) == 1:
                return
            world.run(100 * MS)
        pytest.fail("the directory stays closed")

    for owner in (FORMER_OWNER, USER):
        os.chown(closed, owner, 0)
        log_until_others_follow()
    assert not any(note.event == "files_restricted" for note in world.hosts[1].notes)
    closed.chmod(0o755)
    log_until_others_follow()
    world.converge()
    assert {mode(one / "page") for one in world.closed} == {0o644}


@pytest.mark.system
@pytest.mark.root
@pytest.mark.parametrize("locked", [b"closed/sub/key", b"closed/page"])
@pytest.mark.parametrize("has_link", [False, True], ids=["no link", "link"])
def test_a_new_owner_never_sees_his_own_file_whose_deletion_is_late(world, locked, has_link):
    closed = world.closed[0]
    os.chown(closed, FORMER_OWNER, 0)
    os.chown(closed / "sub/key", USER, 0)
    world.scan(0)
    world.converge()
    world.submit(world.hosts[2], api.LockRequest(1, "www", (TreePath(locked),)))
    world.run(SECOND)
    (closed / "page").unlink()
    (closed / "sub/key").unlink()
    os.chown(closed, USER, 0)
    write(closed / "new", b"public")
    if has_link:  # the deletions follow it, and it follows the new file
        (closed / "link").symlink_to("new")
    else:
        world.hidden[FORMER_OWNER] = b"public"
    world.scan(0)
    world.run(25 * SECOND)
    world.submit(world.hosts[2], api.UnlockRequest(2, 1))
    world.converge()
    assert not (world.closed[2] / "sub/key").exists()


@pytest.mark.sampled
@pytest.mark.root
@pytest.mark.parametrize("bits", [0o644, 0o600, 0o4755])
def test_a_new_owner_never_sees_the_former_content_of_his_own_file(world, bits):
    closed, key = world.closed[0], world.closed[0] / "sub/key"
    os.chown(closed, FORMER_OWNER, 0)
    os.chown(key, USER, 0)
    key.chmod(bits)
    world.scan(0)
    world.converge()
    world.hidden[FORMER_OWNER] = b"public"
    key.write_bytes(b"public")
    os.chown(closed, USER, 0)
    write(closed / "new", b"public")
    (closed / "link").symlink_to("new")
    world.scan(0)
    world.converge()
    assert {((one / "sub/key").stat().st_uid, mode(one / "sub/key")) for one in world.closed} == {(USER, bits)}


@pytest.mark.sampled
@pytest.mark.root
@pytest.mark.parametrize(
    "pointers", [(), ("link",), ("rename",), ("rename onto",), ("link", "rename", "rename onto")], ids=str
)
@pytest.mark.parametrize("scans", ["one", "each"])
@pytest.mark.parametrize("is_away", [False, True], ids=["online", "away"])
def test_a_chown_with_new_files_renames_and_links(world, pointers, scans, is_away):
    closed = world.closed[0]
    os.chown(closed, FORMER_OWNER, 0)
    world.scan(0)
    world.converge()
    if is_away:
        world.away(2)
    if not pointers:
        world.hidden[FORMER_OWNER] = b"public"
    steps = {
        "delete": (closed / "sub/key").unlink,
        "chown": lambda: os.chown(closed, USER, 0),
        "write": lambda: [write(closed / name, b"public " + name.encode()) for name in ("new", "sub/new", "saved")],
        "link": lambda: (closed / "current").symlink_to("new"),
        "rename": lambda: (closed / "sub").rename(closed / "moved"),
        "rename onto": lambda: (closed / "saved").rename(closed / "page"),
    }
    for name in ("delete", "chown", "write", *pointers):
        steps[name]()
        if scans == "each":
            world.scan(0)
    expected = world.disks[0].tree()
    world.scan(0)
    world.converge(20)
    if is_away:
        world.start(world.hosts[2])
        world.converge(20)
    assert world.disks[2].tree() == expected and {one.stat().st_uid for one in world.closed} == {USER}


@pytest.mark.sampled
@pytest.mark.root
@pytest.mark.parametrize(
    ("first", "second", "outcomes"),
    [
        ((0o750, 0, 0), (0o705, 0, 0), {(0o755, 0, 0)}),
        ((0o700, USER, 0), (0o750, 0, 0), {(0o750, USER, 0)}),
        ((0o700, USER, 0), (0o750, 0, USER), {(0o750, USER, USER)}),
        ((0o700, USER, 0), (0o700, FORMER_OWNER, 0), {(0o700, USER, 0), (0o700, FORMER_OWNER, 0)}),
        ((0o750, 0, USER), (0o750, 0, FORMER_OWNER), {(0o750, 0, USER), (0o750, 0, FORMER_OWNER)}),
    ],
    ids=["two chmods", "chown and chmod", "chown and chgrp", "two chowns", "two chgrps"],
)
@pytest.mark.parametrize("when", ["at once", "partitioned"])
def test_two_hosts_change_the_rights_of_one_directory(world, first, second, outcomes, when):
    world.hidden.clear()
    if when == "partitioned":
        world.segment.partition([world.hosts[0].port])
    for number, (bits, uid, gid) in enumerate((first, second)):
        closed = world.closed[number]
        (closed / ("sub/key", "page")[number]).unlink()
        os.chown(closed, uid, gid)
        closed.chmod(bits)
        write(closed / f"new {number}", b"%d" % number)
        (closed / f"link {number}").symlink_to(f"new {number}")
        world.touch(world.hosts[number], ROOT)
    if when == "partitioned":
        world.run(10 * SECOND)
        world.segment.heal()
    world.converge(30)
    (outcome,) = {(mode(one), one.stat().st_uid, one.stat().st_gid) for one in world.closed}
    assert outcome in outcomes and world.contents() == {b"0", b"1"}
    assert {mode(file) for file in world.closed[2].glob("new *")} == {0o644}
