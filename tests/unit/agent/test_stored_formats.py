"""An older format is migrated, a later one is refused and left untouched, and damage is never silent."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import TreeSection
from l2sync.agent.control.change_log import ChangeLog
from l2sync.agent.control.event_journal import EventJournal
from l2sync.agent.host.attendance import Attendance
from l2sync.agent.host.machine_identity import claim_state
from l2sync.agent.host.node_ids import BANS, load_registry
from l2sync.agent.node_runtime import open_tree
from l2sync.base.formats import JsonFormat, LaterFormat
from l2sync.gate.http.tokens import read_tokens
from l2sync.hooks.states import HookStates
from l2sync.quorum.log_store import LogStore
from l2sync.schema.events import Event
from l2sync.store import DatabaseFormat, Paused, TreeOptions, is_damage
from tests.rig.replica import Replica

LATER = b'{"l2sync/format": 2, "data": {}}\n'
FIRST = DatabaseFormat("the list", ("CREATE TABLE IF NOT EXISTS item(name TEXT);",), ("item",))
SECOND = DatabaseFormat("the list", (*FIRST.migrations, "ALTER TABLE item ADD size DEFAULT 7;"), ("item",))
Reader = Callable[[Path], object]


def sql(path: Path, script: str) -> None:
    with closing(sqlite3.connect(path)) as db:
        db.executescript(script)


def contents(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_json_is_migrated_from_each_older_version() -> None:
    first = JsonFormat("the list", list[str])
    second = JsonFormat("the list", dict[str, int], [lambda names: dict.fromkeys(names, 1)])
    third = JsonFormat("the list", int, [lambda names: dict.fromkeys(names, 1), lambda sizes: sum(sizes.values())])
    assert first.encode(["a"]).split() == [b"[", b'"a"', b"]"], "releases without versions read it"
    assert second.decode(first.encode(["a"])) == {"a": 1}
    assert third.decode(first.encode(["a", "b"])) == 2
    assert third.decode(second.encode({"a": 5})) == third.decode(third.encode(5)) == 5
    with pytest.raises(LaterFormat, match=r"the list has format 3, .* up to 2"):
        second.decode(third.encode(5))


@pytest.mark.parametrize("text", [b"", b"\xff", b'"\xff"', b"[" * 100_000, b"{}", b'{"l2sync/format": 0, "data": []}'])
def test_damaged_json_raises_one_kind_of_error(text: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        JsonFormat("the list", list[str]).decode(text)


def test_a_database_without_a_version_is_migrated_once(tmp_path: Path) -> None:
    sql(tmp_path / "db", "CREATE TABLE item(name TEXT); INSERT INTO item VALUES('a');")
    for _ in range(2):
        with closing(SECOND.connect(tmp_path / "db")) as db:
            assert db.execute("SELECT * FROM item").fetchall() == [("a", 7)]


def test_a_migration_that_fails_changes_nothing(tmp_path: Path) -> None:
    FIRST.connect(tmp_path / "db").close()
    with pytest.raises(sqlite3.Error):
        DatabaseFormat("the list", (*SECOND.migrations, "DROP TABLE none;"), ("item",)).connect(tmp_path / "db")
    with closing(FIRST.connect(tmp_path / "db")) as db:
        assert len(db.execute("PRAGMA table_info(item)").fetchall()) == 1


def test_a_later_version_is_seen_in_the_write_ahead_log_too(tmp_path: Path) -> None:
    path = tmp_path / "a ?#%41.db"
    FIRST.check_version(path)
    assert not contents(tmp_path)
    with closing(SECOND.connect(path)), pytest.raises(LaterFormat):
        FIRST.check_version(path)
    before = contents(tmp_path)
    with pytest.raises(LaterFormat):
        FIRST.check_version(path)
    assert contents(tmp_path) == before


@pytest.mark.parametrize("damage", ["DROP TABLE item", "PRAGMA user_version=-5", "PRAGMA user_version=70000"])
def test_a_lost_table_or_an_absurd_version_is_damage(tmp_path: Path, damage: str) -> None:
    FIRST.connect(tmp_path / "db").close()
    sql(tmp_path / "db", damage)
    with pytest.raises(sqlite3.Error) as raised:
        FIRST.connect(tmp_path / "db")
    assert is_damage(raised.value)


@pytest.mark.parametrize(
    ("name", "read"),
    [
        ("nodes.json", load_registry),
        ("bans.json", BANS.load),
        ("heard.json", Attendance),
        ("tokens", lambda state: read_tokens(state / "tokens")),
        ("states.json", lambda state: HookStates(state / "states.json")),
        ("quorum.db", lambda state: LogStore(state).load()),
        ("events.db", lambda state: EventJournal(state).known()),
        ("trees/t.db", lambda state: open_tree(TreeSection("t", str(state / "none")), state, "web0")),
    ],
)
def test_a_later_format_is_refused_and_left_untouched(tmp_path: Path, name: str, read: Reader) -> None:
    (tmp_path / "trees").mkdir()
    if name.endswith(".db"):
        sql(tmp_path / name, "CREATE TABLE new(a); PRAGMA user_version=9;")
    else:
        (tmp_path / name).write_bytes(LATER)
    before = contents(tmp_path)
    with pytest.raises((LaterFormat, ConfigError), match="from a later release"):
        read(tmp_path)
    assert contents(tmp_path) == before


def test_entries_of_a_later_format_are_no_damage(tmp_path: Path) -> None:
    replica = Replica(tmp_path, "a", TreeOptions())
    (replica.root / "file").write_text("text")
    replica.scan()
    replica.store.close()
    sql(replica.state / "trees/tree.db", "UPDATE entry SET packed=CAST(x'02' || substr(packed, 2) AS BLOB)")
    before = contents(replica.state)
    with pytest.raises(LaterFormat, match="an entry of the index has format 2"):
        open_tree(TreeSection("tree", str(replica.root)), replica.state, "a")
    assert contents(replica.state) == before


def test_a_later_private_directory_pauses_its_tree(tmp_path: Path) -> None:
    replica = Replica(tmp_path, "a", TreeOptions())
    marker = replica.root / ".l2sync/id"
    marker.write_bytes(later := marker.read_bytes().strip() + b" 2\n")
    with closing(replica.store):
        assert "the directory .l2sync has format 2" in (replica.store.health() or "")
        with pytest.raises(Paused):
            replica.store.accept()
    assert marker.read_bytes() == later


@pytest.mark.parametrize(
    ("name", "read"),
    [
        ("nodes.json", load_registry),
        ("heard.json", Attendance),
        ("states.json", lambda state: HookStates(state / "states.json")),
        ("changes.jsonl", lambda state: ChangeLog(state).read(None, 0, None)),
    ],
)
def test_damage_that_can_be_lived_with_is_logged(tmp_path: Path, name: str, read: Reader) -> None:
    with capture_logs() as logs:
        read(tmp_path)
        assert not logs
        (tmp_path / name).write_text("{")
        read(tmp_path)
    assert [(one["event"], one["file"]) for one in logs] == [("state_unreadable", str(tmp_path / name))]


def test_a_damaged_event_hides_no_other(tmp_path: Path) -> None:
    journal = EventJournal(tmp_path)
    journal.note([Event(0, 1, "in_sync", text) for text in ("first", "second")], b"")
    journal.end()
    sql(tmp_path / "events.db", "UPDATE event SET packed=x'c1' WHERE number=(SELECT max(number) FROM event)")
    with capture_logs() as logs:
        journal.known()
    assert [event.text for event in journal.latest] == ["first"] and logs[0]["event"] == "state_unreadable"
    journal.end()


def test_a_damaged_machine_record_does_not_let_a_copy_in(tmp_path: Path) -> None:
    (tmp_path / "machine-id").write_text("aaaa\n")
    (tmp_path / "machine.json").write_text("{")
    with pytest.raises(ConfigError, match=r"may be a copy.*if not, delete .*machine\.json"):
        claim_state(tmp_path, "web1", "c.toml", tmp_path / "machine-id")
    (tmp_path / "machine.json").unlink()
    claim_state(tmp_path, "web1", "c.toml", tmp_path / "machine-id")
