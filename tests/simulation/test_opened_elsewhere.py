"""A node that has missed a file's removal doesn't show it in a directory that was opened later. Real stores."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import closing
from dataclasses import replace
from random import Random

import pytest

from l2sync.base.time_units import MS
from l2sync.modtree import TreePath
from l2sync.node import api
from l2sync.node.receive import entry_filter, incoming_batches
from l2sync.store import TreeOptions, TreeStore
from tests.rig.world import SECOND

from . import realdisk
from .opened import FORMER_OWNER, SECRET, USER, WatchedWorld, mode, world, write

__all__ = ["world"]

OPENER, BEHIND, THIRD = range(3)


def spread_a_secret(world, directory):
    """All but the third node get a secret, and the node that is behind goes away. Returns the opener's file."""
    secret = world.closed[OPENER] / "key 2"
    if directory in ("open before", "deleted before"):
        write(secret, b"old")
        secret.parent.chmod(0o755)
        world.hidden.clear()
        world.scan(OPENER)
        world.converge()
        secret.parent.chmod(0o700)
    if directory == "deleted before":
        secret.unlink()
        world.scan(OPENER)
        world.converge()
    world.away(THIRD)
    write(secret, b"2" + SECRET)
    world.hidden = {USER: b"2" + SECRET}
    world.scan(OPENER)
    world.converge()
    world.away(BEHIND)
    return secret


def remove(secret, how):
    if how == "delete":
        secret.unlink()
    elif how == "chmod":
        secret.chmod(0o600)
    else:
        write(secret, b"public")
    secret.parent.chmod(0o755)


@pytest.fixture
def missed(monkeypatch):
    """Names of which no node takes the opener's later versions, as if they were still in its queue."""
    names, news, compare = set(), entry_filter.is_news, entry_filter.compare_with

    def is_missed(entry):
        is_secret = entry.size == len(SECRET) + 1 and entry.mode == 0o644 and not entry.deleted
        return entry.path.rpartition(b"/")[2] in names and not is_secret

    def unpack_missed(tree, entries):  # a packed entry is news without a call
        return compare(tree, entries).unpacking([is_missed(entry) for entry in entries])

    monkeypatch.setattr(entry_filter, "compare_with", unpack_missed)
    monkeypatch.setattr(entry_filter, "is_news", lambda mine, entry: not is_missed(entry) and news(mine, entry))
    return names


@pytest.mark.sampled
@pytest.mark.parametrize("directory", ["known", "deleted before"])
def test_a_host_that_was_behind_relays_an_opening_only_with_the_tombstone(world, missed, directory):
    secret = spread_a_secret(world, directory)
    remove(secret, "delete")
    world.scan(OPENER)
    missed.add(b"key 2")
    world.start(world.hosts[THIRD])
    world.run(10 * SECOND)
    assert mode(world.closed[THIRD]) == 0o700
    missed.clear()
    assert world.run(60 * SECOND, lambda: mode(world.closed[THIRD]) == 0o755)
    world.away(OPENER)
    world.start(world.hosts[BEHIND])
    world.converge()
    assert mode(world.closed[BEHIND]) == 0o755 and not (world.closed[BEHIND] / "key 2").exists()


@pytest.mark.sampled(system=0)
@pytest.mark.parametrize("how", ["delete", "overwrite", "chmod"])
@pytest.mark.parametrize("directory", ["known", "open before"])
def test_a_removal_that_is_late_ends_the_old_version_that_a_host_has_relayed(world, missed, how, directory):
    secret = spread_a_secret(world, directory)
    world.hidden.clear()
    remove(secret, how)
    world.scan(OPENER)
    missed.add(b"key 2")
    world.start(world.hosts[THIRD])
    world.run(10 * SECOND)
    world.away(OPENER)
    missed.clear()
    world.start(world.hosts[BEHIND])
    world.converge()
    world.start(world.hosts[OPENER])
    world.converge()
    expected = {"delete": [], "overwrite": [(b"public", 0o644)], "chmod": [(b"2" + SECRET, 0o600)]}[how]
    assert [(file.read_bytes(), mode(file)) for file in world.closed[THIRD].glob("key 2*")] == expected
    assert {mode(closed) for closed in world.closed} == {0o755}


@pytest.mark.system
def test_the_file_arrives_while_the_opening_waits(world, missed):
    secret = spread_a_secret(world, "known")
    remove(secret, "delete")
    (world.closed[OPENER] / "page").unlink()
    world.scan(OPENER)
    missed.update((b"key 2", b"page"))
    world.start(world.hosts[THIRD])
    world.run(5 * SECOND)
    world.start(world.hosts[BEHIND])
    assert world.run(30 * SECOND, (world.closed[THIRD] / "key 2").exists)
    missed.remove(b"page")
    assert world.run(60 * SECOND, lambda: not (world.closed[THIRD] / "page").exists())
    world.run(5 * SECOND)
    missed.clear()
    world.converge()
    assert mode(world.closed[THIRD]) == 0o755 and world.contents() == {SECRET}


@pytest.mark.deep
def test_an_overtaken_file_keeps_its_mode_and_is_sent_once(world):
    world.hidden.clear()
    world.away(BEHIND)
    write(world.closed[OPENER] / "film", world.rng.randbytes(4 << 20))
    world.scan(OPENER)
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    assert world.run(100 * MS, lambda: mode(world.closed[THIRD]) == 0o755)
    assert world.run(SECOND, (world.closed[THIRD] / "film").exists)
    world.converge()
    assert mode(world.closed[THIRD] / "film") == 0o644
    assert world.hosts[THIRD].node.components.incoming_batches.received["www"] < 5 << 20


@pytest.mark.system
@pytest.mark.parametrize("restart", ["never", "before the opening", "after the opening"])
def test_an_overtaken_chmod_that_another_host_relays_is_not_undone(world, monkeypatch, restart):
    world.hidden.clear()
    write(file := world.closed[OPENER] / "report", b"report")
    file.chmod(0o600)
    world.scan(OPENER)
    world.converge()
    world.away(THIRD)
    file.chmod(0o644)
    world.scan(OPENER)
    world.converge()
    world.away(BEHIND)
    for step in ("before the opening", "opening", "after the opening"):
        if step == restart:
            world.away(OPENER)
            world.start(world.hosts[OPENER])
            write(world.closed[OPENER] / "news", b"")
        elif step == "opening":
            file.parent.chmod(0o755)
        world.scan(OPENER)
        world.run(SECOND)
    relayed, choose = [], incoming_batches.choose_relevant

    def relayed_first(ctx, batch, *more):
        choose(ctx, batch, *more)
        others = batch.relevant.without({b"closed/report"})
        if len(others) < len(batch.relevant) and batch.closed:
            relayed.append(batch)
        else:
            batch.relevant = others

    monkeypatch.setattr(incoming_batches, "choose_relevant", relayed_first)
    world.start(world.hosts[THIRD])
    assert world.run(30 * SECOND, lambda: mode(world.closed[THIRD]) == 0o755)
    assert mode(world.closed[THIRD] / "report") == 0o600
    world.hosts[BEHIND].slow = 3 * SECOND
    world.start(world.hosts[BEHIND])
    assert world.run(60 * SECOND, lambda: bool(relayed))
    world.run(2 * SECOND)
    monkeypatch.undo()
    world.converge()
    assert {mode(closed / "report") for closed in world.closed} == {0o644}


@pytest.mark.system
@pytest.mark.root
@pytest.mark.parametrize("edit", [False, True], ids=["alone", "with an edit"])
@pytest.mark.parametrize("change", ["chmod", "chgrp", "chown", "setfacl"])
def test_new_rights_that_a_host_without_the_opening_relays_are_not_undone(world, monkeypatch, change, edit):
    world.hidden.clear()
    for disk in world.disks:
        disk.store.reconfigure(TreeOptions(privileged=True))
    write(file := world.closed[OPENER] / "report", b"report")
    file.chmod(0o640)
    world.scan(OPENER)
    world.converge()
    relayed, choose = [], incoming_batches.choose_relevant

    def out_of_order(ctx, batch, *more):
        choose(ctx, batch, *more)
        if world.hosts[BEHIND].node.components.incoming_batches.ctx is ctx:
            batch.relevant = batch.relevant.without({b"closed"})
        elif batch.closed and b"closed/report" in batch.relevant.paths:
            relayed.append(batch)
        else:
            batch.relevant = batch.relevant.without({b"closed/report"})

    monkeypatch.setattr(incoming_batches, "choose_relevant", out_of_order)
    file.parent.chmod(0o755)
    world.scan(OPENER)
    assert world.run(30 * SECOND, lambda: mode(world.closed[THIRD]) == 0o755)
    if edit:
        file.write_bytes(b"second report")
    argument = {"chmod": ["644"], "chgrp": [str(USER)], "chown": [str(USER)], "setfacl": ["-m", f"u:{USER}:r"]}[change]
    subprocess.run([change, *argument, file], check=True)
    wanted = rights(file)
    world.scan(OPENER)
    assert world.run(10 * SECOND, lambda: rights(world.closed[BEHIND] / "report") == wanted)
    world.away(THIRD)
    world.start(world.hosts[THIRD])
    assert world.run(120 * SECOND, lambda: bool(relayed))
    world.run(2 * SECOND)
    monkeypatch.undo()
    world.converge()
    assert {rights(closed / "report") for closed in world.closed} == {wanted}


def cross_opening_and_rights(world, monkeypatch, old, new, gid):
    """The node that is behind gets only a file's new rights, and the third only the opening before them."""
    world.hidden.clear()
    for disk in world.disks:
        disk.store.reconfigure(TreeOptions(privileged=True))
    write(file := world.closed[OPENER] / "report", b"report")
    file.chmod(old)
    world.scan(OPENER)
    world.converge()
    choose = incoming_batches.choose_relevant

    def crosswise(ctx, batch, *more):
        choose(ctx, batch, *more)
        is_third = world.hosts[THIRD].node.components.incoming_batches.ctx is ctx
        batch.relevant = batch.relevant.without({b"closed/report" if is_third else b"closed"})

    monkeypatch.setattr(incoming_batches, "choose_relevant", crosswise)
    file.parent.chmod(0o755)
    world.scan(OPENER)
    world.run(SECOND)
    os.chown(file, -1, gid)
    file.chmod(new)
    world.scan(OPENER)
    world.run(SECOND)
    assert (mode(world.closed[THIRD]), mode(world.closed[BEHIND] / "report")) == (0o755, new)
    world.away(OPENER)


@pytest.mark.system
@pytest.mark.root
@pytest.mark.parametrize("old", [0o600, 0o640], ids=oct)
def test_a_joining_host_that_relays_new_rights_does_not_wait_for_their_absent_writer(world, monkeypatch, old):
    cross_opening_and_rights(world, monkeypatch, old, 0o644, 0)
    world.away(BEHIND)
    monkeypatch.undo()
    setup = world.disks[BEHIND].setup
    world.disks[BEHIND].setup = lambda: replace(setup(), join=api.JoinMark.EXPECTED)
    world.start(world.hosts[BEHIND])
    assert world.run(30 * SECOND, lambda: mode(world.closed[BEHIND]) == 0o755)
    world.converge()
    assert {mode(closed / "report") for closed in world.closed[BEHIND:]} == {0o644}


@pytest.mark.system
@pytest.mark.root
def test_a_narrowing_that_a_rolled_back_host_relays_does_not_wait_for_its_absent_writer(world, monkeypatch, tmp_path):
    cross_opening_and_rights(world, monkeypatch, 0o644, 0o640, USER)
    host, disk, closed = world.hosts[BEHIND], world.disks[BEHIND], world.closed[BEHIND]
    state, before = tmp_path / f"{host.name}-state", closed.stat()
    live, snapshot = (state, disk.root / ".l2sync"), (tmp_path / "saved state", tmp_path / "saved private area")

    def copy_and_start(sources, targets):
        disk.store.close()
        for source, target in zip(sources, targets, strict=True):
            subprocess.run(
                ["rsync", "-aX", "--delete", "--inplace", "--ignore-times", f"{source}/", target], check=True
            )
        disk.store = TreeStore.open("www", disk.root, state, TreeOptions(privileged=True), host.name)
        world.start(host)

    world.away(BEHIND)
    copy_and_start(live, snapshot)
    world.run(10 * SECOND)
    write(closed / "news", b"")
    world.scan(BEHIND)
    world.run(5 * SECOND)
    assert (world.closed[THIRD] / "news").exists() and mode(world.closed[THIRD] / "report") == 0o644
    world.away(BEHIND)
    (closed / "news").unlink()
    os.utime(closed, ns=(before.st_atime_ns, before.st_mtime_ns))
    monkeypatch.undo()
    copy_and_start(snapshot, live)
    assert world.run(10 * SECOND, lambda: mode(world.closed[THIRD] / "report") == 0o640)


def rights(file):
    status = file.stat()
    return status.st_mode, status.st_uid, status.st_gid, tuple(os.listxattr(file))


@pytest.mark.system
@pytest.mark.parametrize("when", ["away", "at once"])
def test_a_file_that_the_opener_never_had_is_opened_with_the_directory(world, when):
    world.hidden.clear()
    if when == "away":
        world.away(BEHIND)
    for number in range(100):
        write(world.closed[BEHIND] / f"upload {number}", b"upload")
    world.closed[OPENER].chmod(0o755)
    world.touch(world.hosts[BEHIND], TreePath(b""))
    world.scan(OPENER)
    if when == "away":
        write(world.closed[THIRD] / "third", b"")
        world.scan(THIRD)
        world.converge()
        world.start(world.hosts[BEHIND])
    world.converge()
    assert {mode(one) for closed in world.closed for one in closed.glob("upload*")} == {0o644}
    assert {mode(one) for one in world.closed} == {0o755}


def confinements(world):
    return [note.fields for host in world.hosts for note in host.notes if note.event == "files_restricted"]


def seed_a_host(world):
    """One more host, invited, with a copy of the tree. Its agent is not started."""
    host = world.add()
    disk, setup = host.disk, host.disk.setup
    disk.setup = lambda: replace(setup(), join=api.JoinMark.EXPECTED)
    disk.root.chmod(0o755)
    shutil.copytree(world.closed[OPENER], disk.root / "closed")
    world.closed.append(disk.root / "closed")
    return host


@pytest.mark.parametrize("how", ["delete", "overwrite", "chmod"])
@pytest.mark.parametrize("owner", ["same", pytest.param("other", marks=pytest.mark.root)])
@pytest.mark.parametrize("disk_s", [0, 2])
@pytest.mark.sampled
def test_a_stale_seed(world, how, owner, disk_s):
    key = world.closed[OPENER] / "sub/key"
    os.utime(key, (1000, 1000))
    world.scan(OPENER)
    world.converge()
    host = seed_a_host(world)
    host.slow = disk_s * SECOND
    remove(key, how)
    write(world.closed[OPENER] / "new", b"public")
    if owner == "other":
        os.chown(world.closed[-1], FORMER_OWNER, 0)
        world.hidden[FORMER_OWNER] = b"public"
        os.chown(world.closed[OPENER], USER, 0)
    else:
        world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    world.submit(world.hosts[BEHIND], api.LockRequest(1, "www", (TreePath(b"closed/sub/key"),)))
    world.start(host)
    world.run(8 * SECOND)
    world.submit(world.hosts[BEHIND], api.UnlockRequest(2, 1))
    world.converge()
    for closed in world.closed:
        assert mode(closed / "page") == mode(closed / "new") == 0o644
        assert (closed / "sub/key").exists() == (how != "delete")
        assert how != "overwrite" or ((closed / "sub/key").read_bytes(), mode(closed / "sub/key")) == (b"public", 0o644)


@pytest.mark.sampled
@pytest.mark.parametrize("when", ["at once", "partitioned", "send-only"])
def test_of_two_directories_that_nodes_create_the_closed_one_stands(world, when):
    world.hidden = {USER: b"2" + SECRET}
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    if when != "at once":
        world.away(OPENER)
    if when == "send-only":
        setup = world.disks[OPENER].setup
        world.disks[OPENER].setup = lambda: replace(setup(), direction="send")
    for number, bits, name, data in ((BEHIND, 0o700, "key", b"2" + SECRET), (OPENER, 0o755, "page", b"page")):
        directory = world.closed[number] / "both"
        directory.mkdir()
        directory.chmod(bits)
        write(directory / name, data)
        os.utime(directory, (4_000_000_000 + bits,) * 2)
        world.touch(world.hosts[number], TreePath(b""))
    if when != "at once":
        world.converge()
        world.start(world.hosts[OPENER])
    both = [closed / "both" for closed in world.closed[BEHIND:]]
    assert world.run(60 * SECOND, lambda: all((one / "page").exists() for one in both))
    world.run(5 * SECOND)
    assert {(mode(one), mode(one / "key"), mode(one / "page")) for one in both} == {(0o700, 0o644, 0o644)}
    assert not confinements(world)


def test_a_closing_beats_concurrent_grants(world):
    world.hidden = {USER: b"2" + SECRET}
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    world.away(BEHIND)
    world.closed[BEHIND].chmod(0o700)
    write(world.closed[BEHIND] / "own", b"2" + SECRET)
    for bits in (0o775, 0o2775):
        world.closed[OPENER].chmod(bits)
        world.scan(OPENER)
    world.start(world.hosts[BEHIND])
    world.converge()
    assert {(mode(one), mode(one / "own"), mode(one / "page")) for one in world.closed} == {(0o700, 0o644, 0o644)}


@pytest.mark.system
@pytest.mark.parametrize("directory", ["new", "known"])
def test_an_opening_does_not_cover_a_closing_that_it_has_not_seen(world, directory):
    world.hidden = {USER: b"2" + SECRET}
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    world.away(BEHIND)
    both = [closed / ("both" if directory == "new" else "sub") for closed in world.closed]
    for number in (BEHIND, OPENER):
        both[number].mkdir(exist_ok=True)
        both[number].chmod(0o700)
    write(both[BEHIND] / "own", b"2" + SECRET)
    world.scan(OPENER)
    both[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.start(world.hosts[BEHIND])
    world.converge()
    assert {(mode(one), mode(one / "own")) for one in both} == {(0o700, 0o644)}


@pytest.mark.system
def test_a_joining_host_keeps_its_own_files_private(world):
    world.hidden = {USER: b"2" + SECRET}
    host = seed_a_host(world)
    write(world.closed[-1] / "own", b"2" + SECRET)
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    world.start(host)
    world.converge()
    assert {(mode(one), mode(one / "own"), mode(one / "page")) for one in world.closed} == {(0o755, 0o600, 0o644)}


def keep_secrets(world, rng):
    """The opener's user closes the directory, writes secrets, removes them and opens it, again and again."""
    closed = world.closed[OPENER]
    while True:
        closed.chmod(0o700)
        yield
        secrets = {closed / rng.choice(["key", "sub/key", f"key {rng.randrange(99)}"]) for _ in range(3)}
        for secret in sorted(secrets):
            write(secret, SECRET + rng.randbytes(rng.choice([8, 8, 8, 1_200_000])))
            yield
        for secret in sorted(secrets | {closed / "sub/key"}):
            how = rng.choice(["delete", "overwrite", "chmod"])
            if how == "overwrite":
                write(secret, rng.randbytes(rng.choice([8, 1_200_000])))
            elif how == "delete":
                secret.unlink(missing_ok=True)
            elif secret.exists():
                secret.chmod(0o600)
            yield
        closed.chmod(0o755)
        yield


def disturb(world, rng):
    number = rng.randrange(3)
    host, what = world.hosts[number], rng.choice(["restart", "partition", "heal", "upload", "disk"])
    if what == "restart":
        (world.start if host.node is None else world.kill)(host)
    elif what == "partition":
        world.segment.heal()
        world.segment.partition([host.port], [one.port for one in world.hosts if one is not host])
    elif what == "heal":
        world.segment.heal()
    elif what == "disk":
        host.slow = rng.choice([0, 50 * MS, SECOND])
    else:
        write(world.closed[number] / f"upload {number} {rng.randrange(99)}", b"upload")
        world.scan(number)


@pytest.mark.seeds(deep=40)
def test_no_secret_is_shown_whoever_meets_whom(tmp_path, seed):
    rng = Random(seed)
    with closing(WatchedWorld(tmp_path, seed)) as world:
        for _ in zip(range(30), keep_secrets(world, rng), strict=False):
            if rng.random() < 0.7:
                world.scan(OPENER)
            for _ in range(rng.choice([0, 0, 1, 2])):
                disturb(world, rng)
                world.run(rng.choice([0, 20 * MS, 300 * MS, 2 * SECOND, 8 * SECOND]))
        world.scan(OPENER)
        world.segment.heal()
        for host in world.hosts:
            host.slow = 0
            if host.node is None:
                world.start(host)
        world.converge()


@pytest.mark.system
def test_an_opening_overtakes_no_outdated_file_that_is_on_its_way(tmp_path):
    """With this seed, a new secret is still being staged when its narrowing and the opening have arrived."""
    test_no_secret_is_shown_whoever_meets_whom(tmp_path, 956485309)


@pytest.mark.system
def test_a_joining_host_s_file_is_not_opened_by_a_member_whose_closing_has_lost(tmp_path):
    with closing(WatchedWorld(tmp_path, 34)) as world:
        world.hidden = {USER: b"2" + SECRET}
        host = seed_a_host(world)
        write(world.closed[host.number] / "own", b"2" + SECRET)
        world.away(THIRD)
        world.closed[0].chmod(0o755)
        world.scan(0)
        world.converge()
        world.segment.partition([world.hosts[0].port])
        world.closed[0].chmod(0o700)
        world.scan(0)
        for bits in (0o775, 0o2775):
            world.closed[1].chmod(bits)
            world.scan(1)
        world.run(10 * SECOND)
        world.hosts[0].slow = 300 * MS
        world.start(host)
        world.run(500 * MS)
        world.segment.heal()
        world.run(25 * SECOND)
        world.converge()
        assert mode(world.closed[1] / "own") == 0o600


@pytest.mark.system
@pytest.mark.parametrize("opener", [1, 2])
def test_an_opening_that_waits_for_another_host_s_opening_below_it(world, opener):
    """Host 1 takes no content until host 0 has opened `sub`, which waits until host 1 has taken the edit in it."""
    world.hidden.clear()
    world.closed[0].chmod(0o750)
    (world.closed[0] / "sub").chmod(0o737)
    world.scan(0)
    world.converge()
    world.away(1, 2)
    world.closed[0].chmod(0o721)
    write(world.closed[0] / "sub/key", b"edited")
    (world.closed[0] / "sub/directory").mkdir()
    write(world.closed[0] / "sub/directory/new", b"new")
    world.scan(0)
    world.away(0)
    (world.closed[opener] / "sub/key").unlink()
    (world.closed[opener] / "sub").chmod(0o755)
    world.start(world.hosts[1], world.hosts[2])
    world.converge()
    world.away(2)
    world.start(world.hosts[0])
    world.converge(90)
    assert [mode(world.closed[1] / path) for path in (".", "sub", "sub/key")] == [0o721, 0o755, 0o644]


def closed_with_a_link(world):
    """The opener's directory, which all hosts show to its group only, and a link in it."""
    world.hidden.clear()
    closed, link = world.closed[OPENER], world.closed[OPENER] / "current"
    closed.chmod(0o750)
    link.symlink_to("sub")
    world.scan(OPENER)
    world.converge()
    return closed, link


@pytest.mark.system
def test_an_opening_gets_its_link_although_the_target_has_an_orphan(world):
    """The orphan waits for its directory, that for the opening, and the opening for the link, which a lock delays."""
    closed, link = closed_with_a_link(world)
    world.submit(world.hosts[THIRD], api.LockRequest(1, "www", (TreePath(b"closed/current"),)))
    world.run(SECOND)
    closed.chmod(0o705)  # keeps the group out, so new content is withheld
    (closed / "new").mkdir()
    (closed / "new").chmod(0o777)  # a batch would carry any other directory along with its file
    write(closed / "new/page", b"first")
    link.unlink()
    link.symlink_to("new")
    world.scan(OPENER)
    world.run(1500 * MS)  # between two requests for what is withheld, whose replies have the directory
    write(closed / "new/page", b"second")
    world.scan(OPENER)
    world.run(SECOND)
    (page,) = world.hosts[BEHIND].node.ctx.trees["www"].pending.at(b"closed/new/page")
    assert page.wait.is_brief and mode(world.closed[BEHIND]) == 0o750

    def check_links(*_):
        assert all((one / "current").exists() for one in world.closed if (one / "current").is_symlink())

    world.observer = check_links
    world.submit(world.hosts[THIRD], api.UnlockRequest(2, 1))
    world.converge(8)
    assert {(mode(one), (one / "current/page").read_bytes()) for one in world.closed} == {(0o705, b"second")}


@pytest.mark.system
def test_an_opening_gets_its_link_although_the_target_has_failed_before(world, monkeypatch):
    """The target is withheld for the opening, so its failure can't end. The opening waits for the link."""
    closed, link = closed_with_a_link(world)
    world.away(THIRD)
    handle = world.disks[BEHIND].handle

    def fail_new(request):
        if not isinstance(request, api.Commit):
            return handle(request)
        others = tuple(one for one in request.targets if one.entry.path != b"closed/new")
        return replace(handle(replace(request, targets=others)), failed={b"closed/new": "No space left on device"})

    with monkeypatch.context() as patch:
        patch.setattr(world.disks[BEHIND], "handle", fail_new)
        write(closed / "new", b"text")
        world.scan(OPENER)
        assert world.run(SECOND, lambda: world.hosts[BEHIND].node.ctx.trees["www"].pending.faults())
    closed.chmod(0o705)
    link.unlink()
    link.symlink_to("new")
    world.scan(OPENER)
    world.converge(20)
    assert (mode(world.closed[BEHIND]), (world.closed[BEHIND] / "current").read_bytes()) == (0o705, b"text")


def test_a_fifo_that_no_other_host_takes_holds_up_no_opening(tmp_path, monkeypatch):
    options = iter(TreeOptions(devices=number == BEHIND) for number in range(3))
    monkeypatch.setattr(realdisk, "TreeOptions", options.__next__)
    with closing(WatchedWorld(tmp_path)) as world:
        world.hidden.clear()
        world.away(OPENER, THIRD)
        os.mkfifo(world.closed[BEHIND] / "fifo")
        (world.closed[BEHIND] / "fifo").chmod(0o644)
        world.scan(BEHIND)
        world.away(BEHIND)
        world.start(world.hosts[OPENER], world.hosts[THIRD])
        world.closed[OPENER].chmod(0o755)
        world.scan(OPENER)
        assert world.run(10 * SECOND, lambda: mode(world.closed[THIRD]) == 0o755)
        world.away(OPENER)
        world.start(world.hosts[BEHIND])
        assert world.run(30 * SECOND, lambda: mode(world.closed[BEHIND]) == 0o755)
        assert mode(world.closed[BEHIND] / "fifo") == 0o644
