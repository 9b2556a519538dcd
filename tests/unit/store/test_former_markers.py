"""A root that was used under another tree name goes back to its own tree, unless foreign entries were put into it."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.rig.replica import Replica

Pair = tuple[Replica, Replica]


def switch(host: Replica, state: Path) -> None:
    """Open the root with another index, as a changed tree name does."""
    host.state = state
    host.reopen()


@pytest.mark.parametrize("typos", [1, 3])
def test_a_corrected_name_gets_its_root_back(pair: Pair, tmp_path: Path, typos: int) -> None:
    a, b = pair
    (a.root / "f").write_text("x")
    b.mirror(a)
    own, replica = b.state, b.store.replica
    for number in range(typos):
        switch(b, tmp_path / f"typo{number}")
        b.scan()
    (b.root / "meanwhile").write_text("y")
    switch(b, own)
    assert b.store.health() is None
    assert not b.store.outdated and not b.store.lost and b.store.replica == replica
    assert {entry.path for entry in b.scan()} - {b""} == {b"meanwhile"}


def test_a_root_that_got_another_trees_files_is_held(pair: Pair, tmp_path: Path) -> None:
    a, b = pair
    (b.root / "own").write_text("x")
    b.scan()
    own = b.state
    switch(b, tmp_path / "other")
    b.scan()
    (a.root / "secret").write_text("of the other tree")
    b.mirror(a)
    switch(b, own)
    assert "marker of another tree" in (b.store.health() or "") and b.store.held


def test_an_index_from_a_backup_is_still_recognised(pair: Pair, tmp_path: Path) -> None:
    _, b = pair
    b.reopen()
    backup = shutil.copytree(b.state, tmp_path / "backup")
    (b.root / "later").write_text("x")
    b.scan()
    switch(b, tmp_path / "typo")
    switch(b, backup)
    assert b.store.outdated
