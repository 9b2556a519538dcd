"""Requests, configuration, keys, ignore files and indexes that somebody has tampered with."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest

from l2sync.agent.config.file import TreeSection
from l2sync.agent.node_runtime import open_tree
from l2sync.store import Paused, TreeStore, is_damage
from tests.rig.fuzzing import input_targets
from tests.rig.fuzzing.input_seeds import SEEDS
from tests.rig.fuzzing.input_targets import TARGETS

_ROUNDS = {"control": 200, "config": 300, "key": 500, "ignore": 300, "index": 150}


def mutated(seed: bytes, rng: Random) -> bytes:
    """The same with some bytes changed, taken out, put in or said twice."""
    data = bytearray(seed)
    for _ in range(rng.choice((1, 1, 2, 5))):
        at, way = rng.randrange(len(data) + 1), rng.randrange(4)
        end = at + rng.choice((1, 1, 3, 20))
        if way == 0:
            data[at:end] = rng.randbytes(end - at)
        elif way == 1:
            del data[at:end]
        elif way == 2:
            data[at:at] = rng.randbytes(end - at)
        else:
            data[at:at] = data[at:end]
    return bytes(data)


def harm_of(name: str, data: bytes) -> str:
    """What this input does beyond being taken, or refused with a message; empty: nothing."""
    try:
        TARGETS[name](data)
    except Exception as error:
        return repr(error)
    return ""


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("name", TARGETS)
def test_the_seeds_and_some_mutations_of_them_do_no_harm(name: str) -> None:
    seeds, rng = list(SEEDS[name]()), Random(7)
    inputs = [*seeds, *(mutated(rng.choice(seeds), rng) for _ in range(_ROUNDS[name]))]
    assert [(data, harm) for data in inputs if (harm := harm_of(name, data))] == []


def tree(tmp_path: Path) -> TreeSection:
    (tmp_path / "tree").mkdir(exist_ok=True)
    return TreeSection("t", str(tmp_path / "tree"))


@pytest.mark.parametrize("content", [b"not an index" * 1000, b"SQLite format 3\0" + b"\xff" * 8000])
def test_a_damaged_index_is_kept_beside_a_new_one_and_the_tree_says_so(tmp_path: Path, content: bytes) -> None:
    store, _ = open_tree(tree(tmp_path), tmp_path / "state", "web0")
    store.scan(None)
    store.close()
    place = tmp_path / "state" / "trees" / "t.db"
    place.write_bytes(content)
    store, setup = open_tree(tree(tmp_path), tmp_path / "state", "web0")
    assert place.with_name("t.db.damaged").read_bytes() == content
    assert setup.lost, "what only this node has is asked about, as after any loss of state"
    assert store.health() is None and "damaged" in store.warnings[0]
    store.close()
    again, _ = open_tree(tree(tmp_path), tmp_path / "state", "web0")
    assert again.warnings == ()
    again.close()


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE entry SET packed=x'0102'",
        "UPDATE entry SET packed='text'",
        "UPDATE entry SET packed=7",
        "UPDATE meta SET value='12x' WHERE key='replica'",
        "UPDATE meta SET value=x'ff' WHERE key='counter'",
    ],
)
def test_an_index_whose_rows_make_no_sense_is_damaged(tmp_path: Path, change: str) -> None:
    store, _ = open_tree(tree(tmp_path), tmp_path / "state", "web0")
    input_targets.look(store)
    store.close()
    place = tmp_path / "state" / "trees" / "t.db"
    with closing(sqlite3.connect(place)) as database:
        database.executescript(change)
    store, setup = open_tree(tree(tmp_path), tmp_path / "state", "web0")
    try:
        assert store.health() is None
        input_targets.look(store)
    except Paused as paused:
        assert "index" in paused.reason
    else:
        assert setup.lost and place.with_name("t.db.damaged").exists()
    finally:
        store.close()


def test_the_requests_to_begin_with_are_met(monkeypatch: pytest.MonkeyPatch) -> None:
    codes = []
    decoded = input_targets.decode_reply
    monkeypatch.setattr(input_targets, "decode_reply", lambda line: codes.append(decoded(line).code) or decoded(line))
    input_targets.control(list(SEEDS["control"]())[14])
    assert codes == [""] * 14 + ["bad_request"]


def test_an_index_that_cannot_be_read_now_is_not_put_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store, _ = open_tree(tree(tmp_path), tmp_path / "state", "web0")
    store.close()
    place = tmp_path / "state" / "trees" / "t.db"
    monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, timeout=0))
    other = sqlite3.connect(place, isolation_level=None)
    other.execute("PRAGMA locking_mode=EXCLUSIVE")
    other.execute("BEGIN EXCLUSIVE")
    other.execute("INSERT OR REPLACE INTO meta VALUES('x', 'y')")
    try:
        with pytest.raises(sqlite3.OperationalError) as caught:
            open_tree(tree(tmp_path), tmp_path / "state", "web0")
    finally:
        other.execute("ROLLBACK")
        other.close()
    assert not is_damage(caught.value) and not is_damage(OSError(5, "Input/output error"))
    assert [path.name for path in place.parent.iterdir() if "damaged" in path.name] == []


@pytest.mark.parametrize("damaged", [True, False])
def test_a_lack_of_memory_is_damage_only_where_sqlite_finds_some(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, damaged: bool
) -> None:
    open_tree(tree(tmp_path), tmp_path / "state", "web0")[0].close()
    place = tmp_path / "state" / "trees" / "t.db"
    if damaged:
        content = bytearray(place.read_bytes())
        content[4096:4196] = b"\xff" * 100
        place.write_bytes(content)
    real, failed = TreeStore.open, list[bool]()

    def short_of_memory(*arguments: Any) -> Any:
        if not failed:
            failed.append(True)
            raise MemoryError
        return real(*arguments)

    monkeypatch.setattr(TreeStore, "open", short_of_memory)
    if damaged:
        open_tree(tree(tmp_path), tmp_path / "state", "web0")[0].close()
    else:
        with pytest.raises(MemoryError):
            open_tree(tree(tmp_path), tmp_path / "state", "web0")
    assert place.with_name("t.db.damaged").exists() == damaged
