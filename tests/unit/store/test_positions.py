"""The positions of an index never outlast the data for which they stand."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from l2sync.modtree import TreePath, VersionVector
from l2sync.store import TreeOptions
from l2sync.store.index.positions import read_positions, write_positions
from tests.rig.replica import Replica

POSITIONS = {2**64 - 1: 2**63 - 1, 7: 1}
ORDER = TreePath(b"order")


def store_positions(replica: Replica) -> None:
    with replica.store.checked_once():
        replica.store.guard.begin_revision(lambda: write_positions(replica.store.index, POSITIONS))


@pytest.fixture
def replica(tmp_path: Path) -> Iterator[Replica]:
    made = Replica(tmp_path, "web1", TreeOptions())
    (made.root / "order").write_text("1")
    made.scan()
    store_positions(made)
    yield made
    made.store.close()


def test_they_outlast_changes_and_restarts_in_their_order(replica: Replica) -> None:
    (replica.root / "order").unlink()
    replica.scan()
    replica.reopen()
    assert list(read_positions(replica.store.index).items()) == list(POSITIONS.items())


@pytest.mark.parametrize("loss", ["version", "aside", "root"])
def test_the_store_drops_them_with_each_loss(replica: Replica, loss: str) -> None:
    if loss == "version":
        replica.store.persist([replace(replica.entries[ORDER], version=VersionVector(), dot=(0, 0))], replica.counter)
    elif loss == "aside":
        replica.store.set_aside({ORDER: replica.store.known().entry_digest(ORDER)})
    else:
        replica.store.accept()
    replica.reopen()
    assert read_positions(replica.store.index) == {}


def test_a_copy_of_the_tree_from_just_before_them_is_recognised(replica: Replica, tmp_path: Path) -> None:
    shutil.copytree(replica.root, tmp_path / "snapshot")
    store_positions(replica)
    shutil.rmtree(replica.root)
    (tmp_path / "snapshot").rename(replica.root)
    replica.reopen()
    assert "older state" in (replica.store.health() or "") and replica.store.held


def test_damaged_ones_are_not_held(replica: Replica) -> None:
    replica.store.index.set_meta("positions", "junk 0000000000000007:1 0000000000000008:-1 :")
    assert read_positions(replica.store.index) == {7: 1}
