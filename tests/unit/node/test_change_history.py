"""What is said of changes: as their user would say it."""

from __future__ import annotations

from l2sync.modtree import Entry, TreePath
from l2sync.node.tree.change_history import Change, Pairs, changes
from tests.rig.world import SECOND, Host, World


def listened(world: World) -> dict[str, list[tuple[Change, bool]]]:
    """What each node hears of its tree from now on."""
    heard: dict[str, list[tuple[Change, bool]]] = {}

    def listen(host: Host) -> None:
        assert host.node is not None
        told = heard[host.name] = []

        def note(pairs: Pairs, here: bool) -> None:
            told.extend((change, here) for change in changes(pairs))

        host.node.trees["www"].on_change = note

    for host in world.hosts:
        listen(host)
    return heard


def test_both_nodes_tell_the_same_of_the_same_changes() -> None:
    world = World(2)
    world.hosts[0].disk.write(b"before", b"x", 0)
    world.start()
    heard = listened(world)
    world.run(5 * SECOND)
    assert heard["web0"] == [], "what a first look finds was done by nobody"
    assert [(one.path, one.what) for one, _ in heard["web1"]] == [(b"before", "added")]
    heard["web1"].clear()
    steps = [
        (lambda: world.write(world.hosts[0], b"d/f", b"one"), [Change(TreePath(b"d/f"), "added", "web0")]),
        (lambda: world.write(world.hosts[0], b"d/f", b"two!"), [Change(TreePath(b"d/f"), "changed", "web0")]),
        (
            lambda: world.rename(world.hosts[0], b"d/f", b"d/g"),
            [Change(TreePath(b"d/g"), "moved", "web0", TreePath(b"d/f"))],
        ),
        (lambda: world.delete(world.hosts[0], b"d/g"), [Change(TreePath(b"d/g"), "deleted", "web0")]),
    ]
    for act, expected in steps:
        act()
        world.run(3 * SECOND)
        for name, here in (("web0", True), ("web1", False)):
            told = [(change, own) for change, own in heard[name] if change.path != b"d"]
            assert told == [(change, here) for change in expected], name
            heard[name].clear()


def test_nothing_is_said_where_only_a_version_differs() -> None:
    world = World(1)
    world.hosts[0].disk.write(b"f", b"x", 0)
    world.start()
    world.run(SECOND)
    assert world.hosts[0].node is not None
    entry = world.hosts[0].node.trees["www"].tree.get(TreePath(b"f"))
    assert isinstance(entry, Entry) and changes([(entry, entry)]) == []
