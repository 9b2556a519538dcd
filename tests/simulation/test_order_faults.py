"""Order and priority beside withdrawn entries, pauses and the walk for unsent changes."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from l2sync.modtree import tree_path
from l2sync.node.api import Observed, ReadChunks, TreePaused
from l2sync.node.base.context import Context
from l2sync.node.tree import unsent_changes
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

from .test_world import settled, started

pytestmark = pytest.mark.system


def remove_when_read(world: World, prefix: bytes) -> None:
    """Have files with this prefix vanish just before their content is read for sending."""

    def observe(host: Host, what: object) -> None:
        if isinstance(what, ReadChunks):
            for path in [path for path in host.disk.files if path.startswith(prefix)]:
                host.disk.delete(path)

    world.observer = observe


def caught_up_and_slow():
    """Two hosts, of which the first sends 500 kB/s. Before the second has caught up, links would follow all files."""
    world = started(2)
    origin, other = world.hosts
    (peer,), caught_up = other.node.ctx.online(), other.node.ctx.trees["www"].caught_up
    assert world.run(5 * SECOND, lambda: caught_up.with_peer(peer))
    origin.node.outgoing_batches.pacing.limit(500_000)
    origin.node.ctx.settings = replace(origin.node.ctx.settings, push_bytes=10_000)
    return world


def test_a_withdrawn_batch_of_pointers_is_made_anew() -> None:
    world = started(2)
    origin, other = world.hosts
    comparisons = [host.node.ctx.counters["comparisons"] for host in world.hosts]
    remove_when_read(world, b"live/gone")
    origin.disk.write(b"stage/gone", b"vanishes", world.now)
    origin.disk.write(b"stage/stays", b"stays", world.now)
    world.rename(origin, b"stage", b"live")
    queued = origin.node.ctx.trees["www"].unsent.pointers
    assert world.run(SECOND, lambda: bool(queued.withdrawn))
    assert {b"live", b"live/stays"} <= set(queued)
    assert world.run(SECOND, lambda: b"live/stays" in other.disk.files)
    assert [host.node.ctx.counters["comparisons"] for host in world.hosts] == comparisons


def test_newer_files_that_vanish_do_not_hold_up_a_link() -> None:
    world = caught_up_and_slow()
    origin, other = world.hosts
    remove_when_read(world, b"spool")
    for i in range(8):
        world.write(origin, b"film%d" % i, Random(i).randbytes(250_000))
        if not i:
            world.symlink(origin, b"link", b"film0")
        world.run(100 * MS)
        world.write(origin, b"spool%d" % i, b"job %d" % i)
        world.run(100 * MS)
    assert b"link" in other.disk.files
    assert not other.node.ctx.trees["www"].caught_up.misses


def test_a_growing_log_does_not_keep_the_walk_going(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unsent_changes, "MOST_NAMED", 10)
    monkeypatch.setattr(unsent_changes, "SWEPT_AT_ONCE", 4)
    world = started(2, 1, Rules(delay=5 * MS))
    origin, other = world.hosts
    origin.node.ctx.settings = replace(origin.node.ctx.settings, batch_entries=4)
    for i in range(70):
        origin.disk.write(b"import/f%d" % i, Random(i).randbytes(100), world.now)
    world.touch(origin, tree_path(b"import"))
    world.symlink(origin, b"link", b"import")
    for line in range(80):
        world.write(origin, b"access.log", b"%d" % line)
        if world.run(10 * MS, lambda: b"link" in other.disk.files):
            break
    assert b"link" in other.disk.files


def test_a_paused_host_declines_a_patch(monkeypatch: pytest.MonkeyPatch) -> None:
    world = started(3)
    origin, _, paused = world.hosts
    data = Random(1).randbytes(3_000_000)
    monkeypatch.setattr("l2sync.node.tree.delta_bases.LEAST_CHUNKS", 2)
    world.write(origin, b"image", data)
    assert world.run(10 * SECOND, world.same)
    settled(world)
    violations = []
    monkeypatch.setattr(Context, "report_violation", lambda _, session, kind, error: violations.append(error))
    world.report(paused, TreePaused("www", "paused for maintenance", until=0))
    world.write(origin, b"image", data + b"more")
    world.run(SECOND)
    assert not violations


def fail_reads(host, path, monkeypatch, once=False):
    """Let a host's reads of a file fail. Returns a list that collects the failed requests."""
    handle, failures = host.disk.handle, []

    def failing(request):
        event = handle(request)
        reads = request.reads if isinstance(request, ReadChunks) and not (once and failures) else ()
        if failed := {one.index for one in reads if one.path == path}:
            failures.append(request)
            return replace(event, chunks=tuple((at, None if at in failed else data) for at, data in event.chunks))
        return event

    monkeypatch.setattr(host.disk, "handle", failing)
    return failures


@pytest.mark.parametrize("renamed", [False, True], ids=["written", "renamed"])
@pytest.mark.parametrize("beside", [100, 900_000], ids=["a small file", "its batch outlasts the wait"])
def test_a_link_follows_an_unchanged_file_whose_read_has_failed_once(beside, renamed, monkeypatch):
    world = caught_up_and_slow()
    origin, other = world.hosts
    origin.node.outgoing_batches.pacing.limit(100_000)
    failures = fail_reads(origin, b"a", monkeypatch, once=True)
    origin.disk.write(b"b", Random(1).randbytes(beside), world.now)
    origin.disk.write(b"a", Random(2).randbytes(20_000), world.now)
    paths = tree_path(b"a"), tree_path(b"b")
    seen = tuple(one for one in origin.disk.scan(None).observations if one.path in paths)
    world.report(origin, Observed("www", seen, looked=paths, renamed=frozenset(paths if renamed else ())))
    assert world.run(SECOND, lambda: bool(failures))
    world.symlink(origin, b"link", b"a")
    assert world.run(30 * SECOND, lambda: b"link" in other.disk.files)
    assert b"a" in other.disk.files


@pytest.mark.deep
def test_a_link_goes_out_while_overlapping_batches_withdraw_one_path(monkeypatch):
    world = caught_up_and_slow()
    origin, other = world.hosts
    origin.node.outgoing_batches.pacing.limit(100_000)
    fail_reads(origin, b"a", monkeypatch)
    for number in range(5):
        origin.disk.write(name := b"b%d" % number, Random(name).randbytes(700_000), world.now)
        origin.disk.write(b"a", Random(number).randbytes(20_000), world.now)
        world.touch(origin, tree_path(b"a"), tree_path(name))
        world.run(100 * MS)
        if number == 0:
            world.symlink(origin, b"link", name)
        world.run(5500 * MS)  # longer than the wait for a next version, shorter than a batch
    assert b"link" in other.disk.files
