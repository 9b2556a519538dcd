"""What just stands there was not just written: who comes to a tree that others have does not change it."""

from __future__ import annotations

import copy
import os
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from l2sync.frames import Verdict
from l2sync.modtree import ROOT, Kind
from l2sync.node.api import (
    Commit,
    Committed,
    DecideRequest,
    Direction,
    FlushRequest,
    JoinMark,
    Persist,
    RememberJoin,
    SetAside,
)
from l2sync.store import TreeOptions
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

from .linked import LinkedWorld
from .test_one_way_trees import directed
from .test_world import contents, settled


def comes(world: LinkedWorld, tree: dict[str, str]) -> Path:
    """One more host, whose tree was made a moment ago, by somebody who took no care of modes and times."""
    host = world.add()
    disk = world.disks[host.number]
    disk.store.reconfigure(TreeOptions(privileged=True))  # it takes another owner of its root
    disk.root.chmod(0o755)
    for path, text in tree.items():
        (disk.root / path).parent.mkdir(exist_ok=True)
        (disk.root / path).write_text(text)
        (disk.root / path).chmod(0o600)
    world.start(host)
    assert world.run(60 * SECOND, world.at_peace)
    return disk.root


@pytest.mark.system
@pytest.mark.parametrize("tree", [{}, {"d/f": "old", "d/g": "old"}], ids=["an empty directory", "a copy"])
def test_a_newcomer_changes_no_attributes(tmp_path: Path, tree: dict[str, str]) -> None:
    world = LinkedWorld(tmp_path)
    for disk in world.disks:
        os.chown(disk.root, 33, 33)
        disk.root.chmod(0o2770)
    world.touch(world.hosts[0], ROOT)
    assert world.run(60 * SECOND, world.at_peace)
    before = world.disks[0].tree()
    new = comes(world, tree)
    for top in (new, world.disks[0].root):
        assert (top.stat().st_uid, top.stat().st_mode & 0o7777) == (33, 0o2770)
    assert world.disks[0].tree() == before


def test_what_a_newcomer_has_besides_is_kept_beside(tmp_path: Path) -> None:
    world = LinkedWorld(tmp_path)
    new = comes(world, {"d/f": "from an old backup", "d/new": "new"})
    assert (new / "d/f").read_text() == "old" and (world.disks[0].root / "d/new").read_text() == "new"
    assert [path.read_text() for path in world.disks[0].root.glob("d/f.conflict-web3-*")] == ["from an old backup"]


def test_hosts_with_a_series_of_long_names_each_keep_all_of_both() -> None:
    """Given names that differ at the end only, written in one second, with other contents on each host."""
    world = World(2)
    for host in world.hosts:
        for number in range(3):
            host.disk.write(b"n" * 239 + b"%d" % number, b"%d of %d" % (number, host.number), world.now)
    world.start()
    assert world.run(60 * SECOND, lambda: world.in_sync() and world.same())
    assert len(world.hosts[0].disk.tree()) == 6 + (b"" in world.hosts[0].disk.tree())


# --- a host that starts before it hears the cluster -------------------------------------------------

WALL = 1_800_000_000
OLD, NEW = (WALL - 3600) * SECOND, (WALL + 3600) * SECOND
LIVE = {b"index.html": b"live", b"dir/a": b"a", b"dir/sub/b": b"b"}


def add(world: World, files: dict[bytes, bytes], mtime: int, invited: bool = False) -> Host:
    """One more host with these files. Its agent is not started."""
    host = world.add()
    host.wall, host.disk.join = WALL, JoinMark.EXPECTED if invited else None
    for path, data in files.items():
        host.disk.write(path, data, mtime)
    return host


def live_cluster(files: dict[bytes, bytes] = LIVE, rules: Rules | None = None) -> World:
    world = World(0, rules=rules)
    add(world, files, OLD)
    add(world, {}, OLD)
    world.start()
    settled(world)
    return world


def stop(world: World, *hosts: Host) -> None:
    for host in hosts:
        world.kill(host)
    world.run(10 * SECOND)


def start_alone(world: World, *hosts: Host) -> None:
    """Run these agents for 20 s while the cluster's are down."""
    stop(world, *world.running())
    world.start(*hosts)
    world.run(20 * SECOND)


def start_all(world: World) -> None:
    world.start(*(host for host in world.hosts if host.node is None))
    settled(world)


def state(world: World, host: Host) -> str:
    assert host.node is not None
    return host.node.status(world.now).trees[0].state


def copies(host: Host) -> list[bytes]:
    return sorted(data for path, data in contents(host).items() if b".conflict-" in path)


def plain(host: Host) -> dict[bytes, bytes]:
    """The files without conflict copies."""
    files = host.disk.files.items()
    return {path: node.data for path, node in files if node.kind is Kind.FILE and b".conflict-" not in path}


@pytest.mark.system
@pytest.mark.parametrize("restarts", [False, True])
def test_all_that_an_invited_host_has_or_does_before_its_first_merge_counts_as_found(restarts: bool) -> None:
    world = live_cluster()
    before = world.hosts[0].disk.tree()
    new = add(world, {b"index.html": b"default page", b"dir/a": b"a"}, NEW, invited=True)
    start_alone(world, new)
    if restarts:
        stop(world, new)
        start_alone(world, new)
    world.delete(new, b"dir/a")
    world.touch(new, new.disk.write(b"dir/sub/b", b"made meanwhile", NEW), new.disk.write(b"own", b"own", NEW))
    world.touch(new, new.disk.chmod(b"", 0o777), new.disk.chmod(b"dir", 0o777))
    world.run(SECOND)
    start_all(world)
    assert world.hosts[0].disk.tree().items() >= before.items()
    assert copies(new) == [b"default page", b"made meanwhile"] and plain(new) == LIVE | {b"own": b"own"}
    assert new.disk.join is None
    world.write(new, b"index.html", b"written")
    settled(world)
    assert world.hosts[0].disk.index[b"index.html"].author == new.name


def test_a_host_that_has_not_joined_is_not_in_sync_until_a_user_gives_up_the_cluster() -> None:
    world = World(0)
    new = add(world, LIVE, NEW, invited=True)
    start_alone(world, new)
    world.submit(new, FlushRequest(1, None))
    world.submit(new, DecideRequest(2, "www", Verdict.APPROVE, 3600))
    world.run(20 * SECOND)
    assert new.node is not None
    status = new.node.status(world.now)
    assert (status.in_sync, state(world, new), 1 in new.answers) == (False, "joining", False)
    assert "has not joined the cluster yet" in status.reasons[0] and "l2sync approve www" in status.reasons[0]
    world.submit(new, DecideRequest(3, "www", Verdict.APPROVE))
    assert new.answers[3].ok and new.answers[1].ok and state(world, new) == "in sync"
    stop(world, new)
    second = add(world, {b"index.html": b"newer still"}, NEW + SECOND, invited=True)
    start_all(world)
    assert plain(second) == LIVE and copies(second) == [b"newer still"]


def test_two_invited_hosts_that_hear_only_each_other_exchange_nothing() -> None:
    world = live_cluster()
    pair = [add(world, {b"index.html": name, name: b"own"}, NEW, invited=True) for name in (b"one", b"two")]
    before = [host.disk.tree() for host in pair]
    start_alone(world, *pair)
    assert [host.disk.tree() for host in pair] == before and {state(world, host) for host in pair} == {"joining"}
    start_all(world)
    assert plain(pair[0]) == LIVE | {b"one": b"own", b"two": b"own"} and copies(pair[0]) == [b"one", b"two"]


@pytest.mark.system
def test_the_cluster_s_version_wins_even_if_it_was_found_or_is_of_a_lower_kind() -> None:
    world = live_cluster({})
    add(world, LIVE, OLD, invited=True).disk.symlink(b"current", b"dir", OLD)
    start_all(world)
    before = world.hosts[0].disk.tree()
    assert world.hosts[0].disk.index[b"index.html"].found
    new = add(world, {b"index.html": b"default page", b"current": b"a file", b"dir/a/x": b"x"}, NEW, invited=True)
    new.disk.chmod(b"dir", 0o777)
    start_all(world)
    assert world.hosts[0].disk.tree().items() >= before.items()
    assert copies(new) == [b"a file", b"default page"] and sorted(new.disk.aside) == [b"dir/a", b"dir/a/x"]


def test_an_invited_host_fills_an_empty_cluster_but_leaves_its_root_alone() -> None:
    world = live_cluster({})
    new = add(world, LIVE, NEW, invited=True)
    new.disk.files[ROOT] = replace(new.disk.files[ROOT], mode=0o777, mtime_ns=NEW)
    start_all(world)
    assert plain(world.hosts[0]) == LIVE and new.disk.files[ROOT].mode == 0o755


def test_a_host_that_changes_clusters_brings_neither_its_versions_nor_its_deletions_to_bear() -> None:
    former = World(2, seed=5)
    for path in (b"index.html", b"dir/a", b"own"):
        former.hosts[0].disk.write(path, b"former", NEW)
    former.start()
    settled(former)
    former.delete(former.hosts[0], b"dir/a")
    settled(former)
    world = live_cluster()
    new = add(world, {}, NEW)
    new.disk = former.hosts[1].disk
    new.disk.join = JoinMark.EXPECTED
    start_alone(world, new)
    start_all(world)
    assert plain(new) == LIVE | {b"own": b"former"} and copies(new) == [b"former"]


@pytest.mark.parametrize("evidence", ["it has met other hosts", "its tree has a marker"])
def test_a_host_without_an_invitation_that_starts_alone_goes_by_what_it_knows(evidence: str) -> None:
    world = live_cluster()
    new = add(world, {b"index.html": b"default page"}, NEW)
    if evidence == "it has met other hosts":
        new.registry = dict(world.hosts[0].registry)
    else:
        new.disk.lost = True
    start_alone(world, new)
    start_all(world)
    assert plain(new) == LIVE and copies(new) == [b"default page"]


def test_a_tree_that_two_hosts_add_while_they_are_cut_off_needs_no_third() -> None:
    world = World(0)
    for name, other in ((b"a", "web1"), (b"b", "web0")):
        host = add(world, {name: name}, OLD)
        host.registry = {other: 7}
        start_alone(world, host)
        assert state(world, host) == "joining"
    start_all(world)
    assert plain(world.hosts[0]) == {b"a": b"a", b"b": b"b"}


@pytest.mark.parametrize("direction", ["send", "receive"])
def test_a_one_way_tree_waits_for_the_cluster_too(direction: Direction) -> None:
    world = live_cluster({b"index.html": b"live"})
    new = add(world, {b"own": b"own"} if direction == "send" else {}, NEW, invited=True)
    new.disk.direction = direction
    start_alone(world, new)
    assert state(world, new) == "joining"
    world.start(*world.hosts[:2])
    assert world.run(60 * SECOND, lambda: len(plain(world.hosts[0])) + len(plain(new)) == 2 + (direction == "send"))
    assert new.disk.join is None and state(world, new) != "joining"


def test_a_host_that_has_lost_its_state_can_be_joined() -> None:
    world = World(0)
    add(world, LIVE, OLD).disk.lost = True
    start_alone(world, world.hosts[0])
    new = add(world, LIVE | {b"index.html": b"default page"}, NEW, invited=True)
    start_all(world)
    assert plain(new) == LIVE and copies(new) == [b"default page"]


@pytest.mark.system
@pytest.mark.parametrize("restarts", [False, True])
def test_a_found_file_that_was_in_use_during_the_join_still_defers(restarts: bool) -> None:
    world = live_cluster({})
    add(world, LIVE, OLD, invited=True)  # so the cluster's version is found as well, and older
    start_all(world)
    new = add(world, {b"index.html": b"default page"}, NEW, invited=True)
    new.disk.open_for_writing.add(b"index.html")
    world.start(new)
    assert world.run(30 * SECOND, lambda: new.disk.join is None)
    if restarts:
        stop(world, new)
        world.start(new)
    new.disk.open_for_writing.clear()
    settled(world)
    assert plain(new) == LIVE and copies(new) == [b"default page"] and new.disk.join_record is None


def test_a_path_that_fails_does_not_keep_a_host_from_joining() -> None:
    world = live_cluster()
    new = add(world, {b"index.html": b"default page", b"own": b"own"}, NEW, invited=True)
    new.disk.open_for_writing.add(b"index.html")
    world.start(new)
    world.run(30 * SECOND)
    assert new.disk.join is None and plain(world.hosts[0]) == LIVE | {b"own": b"own"}
    new.disk.open_for_writing.clear()
    settled(world)
    assert plain(new) == LIVE | {b"own": b"own"}


# --- a host that was seeded before the cluster deleted files ----------------------------------------


def seeded(world: World, invited: bool = True) -> Host:
    """A host with a copy of the first one's files, as by rsync -a."""
    host = add(world, {}, OLD, invited)
    host.disk.files = copy.deepcopy(world.hosts[0].disk.files)
    return host


@pytest.mark.sampled
@pytest.mark.parametrize("invited", [False, True])
@pytest.mark.parametrize("loss", [0, 0.1])
def test_a_seeded_host_revives_nothing(invited: bool, loss: float) -> None:
    files = LIVE | {b"gone": b"gone", b"old name": b"renamed", b"moved/f": b"f", b"edited": b"old", b"copied": b"c"}
    world = live_cluster(files, Rules(loss=loss))
    first = world.hosts[0]
    world.symlink(first, b"link", b"gone")
    settled(world)
    new = seeded(world, invited)
    new.disk.write(b"copied", b"c", OLD + 60 * SECOND)  # as by cp -r
    new.disk.write(b"edited", b"after the deletion", NEW)
    for path in (b"gone", b"dir", b"link", b"edited", b"copied"):
        world.delete(first, path)
    world.rename(first, b"old name", b"new name")
    world.rename(first, b"moved", b"there")
    settled(world)
    expected = set(first.disk.files) | {b"edited"}
    start_all(world)
    assert set(first.disk.files) == expected and plain(first)[b"edited"] == b"after the deletion"
    aside = {path: node.data for path, node in new.disk.aside.items()}
    assert aside == {path: files[path] for path in files.keys() - expected} | {b"link": b""}


def test_a_peer_that_has_missed_a_deletion_revives_nothing_with_the_seed() -> None:
    world = live_cluster(LIVE | {b"gone": b"gone"})
    first, behind = world.hosts
    new = seeded(world)
    stop(world, behind)
    world.delete(first, b"gone")
    world.run(SECOND)
    start_alone(world, behind, new)
    settled(world)
    start_all(world)
    assert plain(new) == LIVE


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(3))
def test_one_member_that_lacks_a_file_does_not_speak_for_one_that_has_deleted_it(seed: int) -> None:
    world = live_cluster()
    world.rng.seed(100 + seed)
    deleter, behind = world.hosts[:: 1 if seed % 2 else -1]
    stop(world, behind)
    world.write(deleter, b"brief", b"brief")
    world.run(SECOND)
    new = add(world, plain(deleter), 0, invited=True)
    world.delete(deleter, b"brief")
    world.run(SECOND)
    behind.disk.cannot_apply[b"brief"] = "so that it stays behind"
    world.start(behind, new)
    world.run(30 * SECOND)
    assert b"brief" not in deleter.disk.files and b"brief" in new.disk.aside


def seed_and_absent_deleter(known: str, renames: bool = True) -> tuple[World, Host, Host]:
    """A cluster, its stopped host that has deleted ``dir/x`` and renamed ``old``, and a seeded host that has joined.

    ``known``: what the member that is online has at these paths.
    """
    world, files = live_cluster(), {b"dir/x": b"x", b"old/f": b"f"}
    deleter, behind = world.hosts
    for path, data in files.items() if known != "nothing" else ():
        world.touch(deleter, deleter.disk.write(path, data, OLD))
    settled(world)
    for path in (b"dir/x", b"old") if known == "an earlier deletion" else ():
        world.delete(deleter, path)
    settled(world)
    stop(world, behind)
    for path, data in files.items() if known != "the same" else ():
        world.touch(deleter, deleter.disk.write(path, data, WALL * SECOND + world.now))
    world.run(5 * SECOND)
    new = seeded(world)
    world.delete(deleter, b"dir/x")
    if renames:
        world.rename(deleter, b"old", b"new")
    world.run(5 * SECOND)
    start_alone(world, behind, new)
    settled(world)
    assert new.disk.join is None and plain(behind) == LIVE | files
    return world, deleter, new


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("away", ["nobody", "the new host"])
@pytest.mark.parametrize("known", ["the same", "an older version", "an earlier deletion", "nothing"])
def test_a_deletion_that_only_an_absent_host_knows_holds_when_that_returns(known: str, away: str) -> None:
    world, deleter, new = seed_and_absent_deleter(known)
    if away == "the new host":
        stop(world, new)
        world.start(deleter)
        settled(world)
    start_all(world)
    assert plain(new) == LIVE | {b"new/f": b"f"} and b"old" not in new.disk.files
    brought = {b"dir/x", b"old/f"} if known in ("an earlier deletion", "nothing") else set()
    assert [set(host.disk.aside) for host in world.hosts] == [set(), brought, brought]


@pytest.mark.parametrize("direction", ["both", "receive"])
def test_a_revoked_file_is_kept_although_its_finder_never_returns(direction: Direction) -> None:
    world, deleter, new = seed_and_absent_deleter("nothing", renames=False)
    directed(world, world.hosts[1], direction)
    settled(world)
    stop(world, new)
    world.start(deleter)
    settled(world)
    assert b"dir/x" not in world.hosts[1].disk.files and set(world.hosts[1].disk.aside) == {b"dir/x"}


def test_a_found_file_goes_aside_if_a_batch_of_plain_entries_revokes_it() -> None:
    world, deleter, new = seed_and_absent_deleter("nothing", renames=False)
    stop(world, new)
    world.start(deleter)
    settled(world)
    start_all(world)
    assert b"dir/x" not in new.disk.files and set(new.disk.aside) == {b"dir/x"}


def test_an_absent_host_s_deletion_beats_no_edit_of_a_found_file() -> None:
    world, _, new = seed_and_absent_deleter("nothing")
    world.touch(new, new.disk.write(b"dir/x", b"edited", OLD))
    settled(world)
    start_all(world)
    assert plain(new) == LIVE | {b"new/f": b"f", b"dir/x": b"edited"}


def test_an_ordinary_deletion_of_a_found_file_puts_nothing_aside() -> None:
    world, _, new = seed_and_absent_deleter("nothing")
    world.delete(world.hosts[1], b"dir/x")
    settled(world)
    assert b"dir/x" not in new.disk.files and not new.disk.aside


@pytest.mark.system
@pytest.mark.parametrize("changes_clusters", [False, True])
def test_a_joining_host_s_deletion_beats_no_file_that_an_earlier_one_brought(changes_clusters: bool) -> None:
    world = live_cluster({})
    add(world, LIVE, OLD, invited=True)
    start_all(world)
    new = add(world, LIVE | {b"own": b"own"}, OLD, invited=not changes_clusters)
    start_alone(world, new)
    world.delete(new, b"dir/a")
    world.run(SECOND)
    stop(world, new)
    new.disk.join = JoinMark.EXPECTED
    start_all(world)
    assert plain(new) == LIVE | {b"own": b"own"} and not any(host.disk.aside for host in world.hosts)


def test_a_host_that_clears_its_own_files_later_deletes_none_that_a_join_has_brought() -> None:
    world = live_cluster({})
    add(world, LIVE, OLD, invited=True)
    start_all(world)
    stranger = add(world, {b"index.html": b"default page"}, OLD)
    start_alone(world, stranger)
    world.delete(stranger, b"index.html")
    world.run(SECOND)
    start_all(world)
    assert plain(stranger) == LIVE and not any(host.disk.aside for host in world.hosts)


def kill_at_step(world: World, host: Host, step: int) -> bool:
    """Start a host, and kill it once its disk has done so many writes. Returns whether it was still joining."""
    writes = list[object]()
    kinds = (Persist, Commit, SetAside, RememberJoin)
    world.observer = lambda who, what: writes.append(what) if who is host and isinstance(what, kinds) else None
    world.start(host)
    assert world.run(60 * SECOND, lambda: len(writes) >= step or host.disk.join is None)
    world.kill(host)
    return host.disk.join is not None


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("other", ["an older edit", "a deletion"])
def test_a_member_s_version_does_not_count_as_found_after_a_kill_at_any_step(other: str) -> None:
    for step in count(1):
        world = live_cluster()
        first, second = world.hosts
        stop(world, second)
        world.touch(first, first.disk.write(b"index.html", b"the winner", OLD + 2 * SECOND))
        world.run(SECOND)
        start_alone(world, second)
        if other == "a deletion":
            world.delete(second, b"index.html")
        else:
            world.touch(second, second.disk.write(b"index.html", b"the loser", OLD + SECOND))
        world.run(SECOND)
        start_alone(world, first)
        new = add(world, {b"dir/sub/b": b"found", b"dir/sub/own": b"own"}, NEW, invited=True)
        joining = kill_at_step(world, new, step)
        expected = b"the winner" if b"index.html" in new.disk.files else plain(second).get(b"index.html")
        start_alone(world, second, new)
        assert plain(second).get(b"index.html") == expected and not new.disk.aside, step
        start_all(world)
        assert plain(new) == LIVE | {b"index.html": b"the winner", b"dir/sub/own": b"own"}, step
        assert copies(new) == [b"found"] + [b"the loser"] * (other != "a deletion"), step
        if not joining:
            break
    assert step > 3


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("changes_clusters", [False, True])
def test_all_that_a_host_had_counts_as_found_after_a_kill_at_any_step(changes_clusters: bool) -> None:
    files = {b"index.html": b"former", b"dir/sub/b": b"former too", b"own": b"own"}
    for step in count(1):
        world = live_cluster()
        new = add(world, files, NEW)
        if changes_clusters:
            former = World(2, seed=5)
            former.hosts[0].disk.files = new.disk.files
            former.start()
            settled(former)
            new.disk = former.hosts[1].disk
        new.disk.join = JoinMark.EXPECTED
        joining = kill_at_step(world, new, step)
        start_all(world)
        assert plain(new) == LIVE | {b"own": b"own"} and copies(new) == [b"former", b"former too"], step
        if not joining:
            break
    assert step > 3


@pytest.mark.deep
@pytest.mark.parametrize("commits", [1, 2])
def test_a_kill_in_the_first_merge_changes_nothing(commits: int) -> None:
    files = {b"d%d/f%d" % (number % 40, number): b"%d" % number for number in range(160)}
    world = live_cluster(files)
    first, new = world.hosts[0], seeded(world)
    new.disk.write(b"own/file", b"own", OLD)
    new.disk.write(b"d39/f39", b"newer", NEW)
    world.rename(first, b"d1", b"renamed")
    for number in range(2, 40, 4):
        world.delete(first, b"d%d" % number)
    settled(world)
    expected, events = plain(first) | {b"own/file": b"own"}, list[object]()
    world.observer = lambda host, what: events.append(what) if host is new and isinstance(what, Committed) else None
    world.start(new)
    assert world.run(60 * SECOND, lambda: len(events) >= commits)
    assert new.disk.join is JoinMark.EXPECTED
    start_alone(world, new)
    assert state(world, new) == "joining"
    start_all(world)
    assert plain(first) == expected and copies(first) == [b"newer"] and len(new.disk.aside) == 44


def test_a_join_ends_after_a_restart_although_the_trees_never_become_equal() -> None:
    world = live_cluster(LIVE | {b"refused": b"x"})
    new = add(world, LIVE, OLD, invited=True)
    new.disk.cannot_apply[b"refused"] = "never"
    world.start(new)
    world.run(20 * SECOND)
    stop(world, new)
    new.disk.join = JoinMark.EXPECTED  # the kill came before the mark was removed
    world.start(new)
    assert world.run(20 * SECOND, lambda: new.disk.join is None)


@pytest.mark.system
def test_the_deletion_guard_holds_nothing_of_a_seed() -> None:
    files = {b"dir/f%d" % number: b"x" for number in range(60)}
    world = live_cluster(files | {b"stays": b"x"})
    first, new = world.hosts[0], seeded(world)
    new.disk.files |= add(World(0), {b"own/f%d" % number: b"x" for number in range(90)}, OLD).disk.files
    world.submit(first, DecideRequest(1, "www", Verdict.APPROVE, 60))
    world.delete(first, b"dir")
    settled(world)
    start_alone(world, new)
    world.delete(new, b"own")
    world.run(120 * SECOND)
    assert state(world, new) == "joining"
    start_all(world)
    assert plain(first) == {b"stays": b"x"} and new.disk.aside.keys() == files.keys()
