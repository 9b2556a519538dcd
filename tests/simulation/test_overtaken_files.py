"""An opening overtakes a large file, unless it would show a version that the writer has narrowed since."""

from random import Random

import pytest

from tests.rig.world import SECOND

from .opened import SECRET, WatchedWorld, mode, world, write

__all__ = ["world"]
pytestmark = [pytest.mark.system, pytest.mark.slow]


def send_large(world: WatchedWorld, name: str, first_mode: int, last_mode: int) -> None:
    """Write a file, and change its mode and open its directory while it is on its way."""
    closed = world.closed[0]
    (closed / "sub/key").unlink()
    (closed / "page").chmod(0o600)
    world.scan(0)
    world.converge()
    write(closed / name, SECRET + Random(0).randbytes(5_000_000))
    for path, bits in ((closed / name, first_mode), (closed / name, last_mode), (closed, 0o755)):
        path.chmod(bits)
        world.scan(0)


@pytest.mark.parametrize("name", ["new", "page"])
def test_a_narrowed_file_is_not_shown_whatever_stood_at_its_path(world: WatchedWorld, name: str) -> None:
    send_large(world, name, 0o644, 0o600)
    world.converge(10)
    assert [mode(closed / name) for closed in world.closed] == [0o600] * 3


def test_an_opening_does_not_wait_for_a_file_that_was_only_widened(world: WatchedWorld) -> None:
    world.hidden.clear()
    send_large(world, "new", 0o600, 0o644)
    assert world.run(10 * SECOND, lambda: mode(world.closed[1]) == 0o755)
    assert not (world.closed[1] / "new").exists()
    world.converge(10)
