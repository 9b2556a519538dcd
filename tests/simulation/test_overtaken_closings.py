"""An opening may overtake the closing before it, but shows nothing that was removed between the two."""

from random import Random

import pytest

from l2sync.node.api import Commit, Prepare
from tests.rig.world import MS, Host, World

from .test_busy_trees import LARGE
from .test_world import settled, started


def slow_down(world: World, late: Host, step_ms: int, observe=lambda host, what: None) -> None:
    """Let a host's disk take so long for each step, one after another. ``observe`` sees all effects."""
    free_at = 0

    def observer(host: Host, what: object) -> None:
        nonlocal free_at
        host.slow = 0
        if host is late and isinstance(what, (Prepare, Commit)):
            free_at = max(free_at, world.now) + step_ms * MS
            host.slow = free_at - world.now
        observe(host, what)

    world.observer = observer


@pytest.mark.parametrize("gap_ms", [7, 100])
@pytest.mark.parametrize("modes", [(), (0o700,), (0o700, 0o755, 0o700)], ids=["new", "once", "twice"])
@pytest.mark.parametrize("edit", [False, True], ids=["removed", "replaced"])
def test_a_directory_that_was_closed_for_a_moment_never_shows_what_it_hid(modes, gap_ms, edit) -> None:
    world = started(2)
    origin, late = world.hosts
    world.write(origin, b"d/a" if modes else b"a", b"a")
    settled(world)
    secret = b"S" * LARGE

    def observe(host: Host, what: object) -> None:
        files = late.disk.files
        assert b"d/secret" not in files or files[b"d/secret"].data != secret or files[b"d"].mode == 0o700

    slow_down(world, late, 300, observe)
    for mode in modes:
        world.touch(origin, origin.disk.chmod(b"d", mode))
        world.run((len(modes) > 1) * gap_ms * MS)
    origin.disk.write(b"d/secret", secret, world.now)
    world.touch(origin, origin.disk.chmod(b"d", 0o700))
    world.run(gap_ms * MS)
    world.write(origin, b"d/secret", b"public") if edit else world.delete(origin, b"d/secret")
    world.run(gap_ms * MS)
    world.touch(origin, origin.disk.chmod(b"d", 0o755))
    settled(world)
    assert late.disk.files[b"d"].mode == 0o755


@pytest.mark.parametrize("disk_ms", [30, 300])
@pytest.mark.parametrize("path", [b"d/secret", b"d/new/secret"])
def test_an_opening_releases_nothing_outdated_that_has_waited_for_a_failed_closing(path, disk_ms) -> None:
    world = started(2)
    origin, late = world.hosts
    world.write(origin, b"d/a", b"old")
    settled(world)
    late.disk.cannot_apply[b"d"] = "Input/output error"
    world.touch(origin, origin.disk.chmod(b"d", 0o700))
    world.write(origin, path, b"secret")
    world.write(origin, b"d/a", b"new")
    world.run(1000 * MS)
    public = Random(0).randbytes(3_000_000)

    def observe(host: Host, what: object) -> None:
        files = late.disk.files
        if isinstance(what, Commit) and any(target.entry.mode == 0o755 for target in what.targets):
            late.disk.cannot_apply.clear()
        assert path not in files or files[path].data != b"secret" or files[b"d"].mode == 0o700

    slow_down(world, late, disk_ms, observe)
    world.write(origin, path, public)
    world.run(7 * MS)
    world.touch(origin, origin.disk.chmod(b"d", 0o755))
    settled(world)
    assert (late.disk.files[path].data, late.disk.files[b"d/a"].data) == (public, b"new")


def test_an_opening_releases_nothing_outdated_after_an_overtaken_closing_has_failed() -> None:
    world = started(2)
    origin, late = world.hosts
    world.write(origin, b"d/a", b"old")
    settled(world)
    secret = b"S" * LARGE

    def observe(host: Host, what: object) -> None:
        files = late.disk.files
        if host is late and isinstance(what, Commit):
            closes = any(target.entry.mode == 0o700 for target in what.targets)
            late.disk.cannot_apply = {b"d": "Input/output error"} if closes else {}
        assert b"d/secret" not in files or files[b"d/secret"].data != secret

    slow_down(world, late, 30, observe)
    world.touch(origin, origin.disk.chmod(b"d", 0o700))
    world.run(20 * MS)
    world.write(origin, b"d/secret", secret)
    world.write(origin, b"d/a", b"new")
    world.run(7 * MS)
    world.write(origin, b"x", Random(0).randbytes(LARGE))
    world.write(origin, b"d/secret", b"public")
    world.run(7 * MS)
    world.touch(origin, origin.disk.chmod(b"d", 0o755))
    settled(world)
    assert late.disk.files[b"d/secret"].data == b"public"


def test_new_owners_in_quick_succession_arrive_without_anti_entropy() -> None:
    world = started(2)
    origin, late = world.hosts
    for number in range(4):
        world.write(origin, b"d/f%d" % number, b"old")
    world.touch(origin, origin.disk.chmod(b"d", 0o750), origin.disk.chown(b"d", 1000))
    settled(world)
    slow_down(world, late, 100)

    def give(owner: int, prefix: bytes | None) -> None:
        paths = [path for path in origin.disk.files if path == b"d" or (prefix and path.startswith(prefix))]
        world.touch(origin, *(origin.disk.chown(path, owner) for path in paths))
        world.run(7 * MS)

    world.write(origin, b"d/f0", b"edited")
    world.delete(origin, b"d/f1")
    give(1001, b"d/")
    world.write(origin, b"d/large", Random(0).randbytes(LARGE))
    world.write(origin, b"d/new1", b"first")
    give(1002, None)
    world.write(origin, b"d/new2", b"second")
    world.rename(origin, b"d/f2", b"d/moved")
    give(1003, b"d/")
    assert world.run(4000 * MS, world.same)
