"""Pairs of concurrent changes on two nodes, and their outcomes: docs/reference/conflict-outcomes.md.

``python -m tests.simulation.conflicts`` prints what the simulated nodes do, as lines for expected.py.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from l2sync.modtree import Kind, TreePath, tree_path
from tests.rig.simulated_disk import Node, SimDisk
from tests.rig.world import SECOND, World

OLD = 1_000_000_000
FILE, LINK, NEW = b"d/f", b"d/l", b"d/n"
Change = Callable[[SimDisk, bytes, int], None]


def _put(path: bytes, node: Callable[[bytes], Node]) -> Change:
    def change(disk: SimDisk, who: bytes, now: int) -> None:
        place = tree_path(path)
        if place in disk.files:
            disk.delete(path)
        disk.files[place] = replace(node(who), mtime_ns=now)

    return change


def _file(who: bytes) -> Node:
    return Node(Kind.FILE, who)


def _link(who: bytes) -> Node:
    return Node(Kind.LINK, mode=0o777, target=who)


def _directory(path: bytes) -> Change:
    make = _put(path, lambda who: Node(Kind.DIR, mode=0o755))

    def change(disk: SimDisk, who: bytes, now: int) -> None:
        make(disk, who, now)
        disk.write(path + b"/" + who, who, now)

    return change


def _attribute(disk: SimDisk, who: bytes, now: int) -> None:
    place = tree_path(FILE)
    disk.files[place] = replace(disk.files[place], xattrs=((b"user.by", who),))


def _mode(disk: SimDisk, who: bytes, now: int) -> None:
    disk.chmod(FILE, 0o600 if who == b"first" else 0o640)


def _rename(path: bytes) -> Change:
    return lambda disk, who, now: void(disk.rename(path, path + b"-" + who))


def _delete(path: bytes) -> Change:
    return lambda disk, who, now: void(disk.delete(path))


def void(result: object) -> None:
    """A change has no result."""


GROUPS: dict[str, dict[str, Change]] = {
    "an existing file `f`": {
        "edit": _put(FILE, _file),
        "delete": _delete(FILE),
        "rename": _rename(FILE),
        "chmod": _mode,
        "xattr": _attribute,
        "to link": _put(FILE, _link),
        "to directory": _directory(FILE),
        "delete directory": _delete(b"d"),
        "rename directory": _rename(b"d"),
    },
    "an existing link `l`": {
        "retarget": _put(LINK, _link),
        "delete": _delete(LINK),
        "rename": _rename(LINK),
        "to file": _put(LINK, _file),
        "delete directory": _delete(b"d"),
    },
    "a new name `n`": {
        "create": _put(NEW, _file),
        "symlink": _put(NEW, _link),
        "mkdir": _directory(NEW),
        "delete directory": _delete(b"d"),
    },
}


@dataclass(frozen=True)
class Cell:
    """Two changes: ``first`` with the earlier time on one node, ``second`` with the later one on another."""

    group: str
    first: str
    second: str


CELLS = [Cell(group, a, b) for group, changes in GROUPS.items() for a in changes for b in changes]


def play(cell: Cell) -> World:
    """Three nodes that hold the same; two make a change each in the same moment; wait until all is quiet."""
    world = World(3)
    disk = world.hosts[0].disk
    disk.write(FILE, b"old", OLD)
    disk.files[tree_path(LINK)] = Node(Kind.LINK, mode=0o777, mtime_ns=OLD, target=b"old")
    world.start()
    assert world.run(30 * SECOND, lambda: world.in_sync() and world.same())
    changes = GROUPS[cell.group]
    for host, name, who, late in ((0, cell.first, b"first", 1), (1, cell.second, b"second", 2)):
        changes[name](world.hosts[host].disk, who, OLD + late * SECOND)
        world.touch(world.hosts[host], TreePath(b""))
    assert world.run(60 * SECOND, lambda: world.in_sync() and world.same()), "no peace"
    world.run(5 * SECOND)
    assert world.same()
    return world


def outcome(world: World) -> str:
    """What all have; a directory is named where nothing is in it."""
    words = []
    for path, node in sorted(world.hosts[2].disk.files.items()):
        name = bytes(path)
        name = name.split(b".conflict-")[0] + b" (copy)" if b".conflict-" in name else name
        if node.kind is Kind.DIR:
            bare = not any(other.startswith(path + b"/") for other in world.hosts[2].disk.files)
            words += [f"{name.decode()}/"] if name and bare else []
            continue
        link = node.kind is Kind.LINK
        word = f"{name.decode()} → {node.target.decode()}" if link else f"{name.decode()}: {node.data.decode()}"
        if not link and node.mode != 0o644:
            word += f" {node.mode:o}"
        words.append(word + "".join(f" by {value.decode()}" for _, value in node.xattrs))
    return "; ".join(words) or "nothing"


if __name__ == "__main__":
    for one in CELLS:
        key = (one.group, one.first, one.second)
        print(f"    {key}: {outcome(play(one))!r},".replace("'", '"'), flush=True)
