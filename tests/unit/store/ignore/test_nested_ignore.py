"""Ignore files below the root hold below their directory, also for what is looked at alone and after a restart."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from l2sync.modtree import TreePath
from l2sync.modtree.patterns import read_patterns
from l2sync.store.commit import expendable
from l2sync.store.ignore import matcher, nested_files
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.staging.swap import Swapper
from tests.rig.replica import Replica

Make = Callable[..., Replica]
IGNORE = "d/.l2syncignore"


@pytest.fixture
def a(replica: Make) -> Replica:
    made = replica("a")
    (made.root / "d/deep").mkdir(parents=True)
    for name in ("x.o", "d/x.o", "d/deep/x.o", "d/x.c"):
        (made.root / name).write_text(name)
    return made


def standing(replica: Replica) -> set[str]:
    """Which files are known to stand, but for the ignore files."""
    found = {path.decode() for path, entry in replica.entries.items() if not entry.deleted and entry.size}
    return {path for path in found if not path.endswith(".l2syncignore")}


def test_it_holds_below_its_directory_only(a: Replica) -> None:
    (a.root / IGNORE).write_text("*.o\n")
    a.scan()
    assert standing(a) == {"x.o", "d/x.c"}
    assert a.store.explain(TreePath(b"d/deep/x.o")).ignored == "*.o in d/.l2syncignore"


def test_the_nearest_file_decides_but_the_configuration_has_the_last_word(replica: Make) -> None:
    b = replica("b", ignore=("never",))
    (b.root / "d").mkdir()
    for name in ("x.o", "d/x.o", "d/never"):
        (b.root / name).write_text(name)
    (b.root / ".l2syncignore").write_text("*.o\n")
    (b.root / IGNORE).write_text("!*.o\n!never\n")
    b.scan()
    assert standing(b) == {"d/x.o"}


def test_one_that_comes_later_deletes_nothing_and_is_heeded_at_once(a: Replica) -> None:
    a.scan()
    (a.root / IGNORE).write_text("*.o\n")
    (a.root / "d/new.o").write_text("new")
    a.scan(IGNORE.encode(), b"d/new.o")
    assert "d/new.o" not in standing(a)
    assert not any(entry.deleted for entry in a.entries.values())
    (a.root / IGNORE).unlink()
    a.scan(IGNORE.encode())
    assert "d/new.o" in standing(a)


def test_many_cost_no_more_each_than_few(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    # Given a file in each of many directories
    many, read, saved = 300, list[bytes](), list[str]()
    for number in range(many):
        (a.root / f"m{number}").mkdir()
        (a.root / f"m{number}/.l2syncignore").write_text(f"*.x{number}\n")
        (a.root / f"m{number}/a.x{number}").write_text("ignored")
        (a.root / f"m{number}/a.x").write_text("kept")

    def counted(text: bytes) -> Any:
        read.append(text)
        return read_patterns(text)

    def set_meta(key: str, value: str, real: Any = a.store.index.set_meta) -> None:
        saved.append(key)
        real(key, value)

    monkeypatch.setattr(matcher, "read_patterns", counted)
    monkeypatch.setattr(nested_files, "read_patterns", counted)
    monkeypatch.setattr(a.store.index, "set_meta", set_meta)
    # When all are looked at
    a.scan()
    # Then each was read a few times, whatever their number, and all were remembered at once
    assert {path for path in standing(a) if path.startswith("m")} == {f"m{number}/a.x" for number in range(many)}
    assert len(read) <= 4 * many and saved.count("ignore_files") == 1


def test_what_is_above_a_path_is_bounded_and_the_file_beyond_is_named(a: Replica) -> None:
    (a.root / IGNORE).write_text("".join(f"{number:060}\n" for number in range(900)) + "*.o\n")
    (a.root / "d/deep/.l2syncignore").write_text("".join(f"{number:060}\n" for number in range(900)) + "!*.o\n")
    a.scan()
    assert "d/deep/x.o" not in standing(a)
    assert any(one.startswith("d/deep/.l2syncignore: it is not used") for one in a.store.warnings)


@pytest.mark.parametrize("touched", ["d", "d/.l2syncignore"])
def test_whatever_tells_of_it_all_below_is_looked_at_anew(a: Replica, touched: str) -> None:
    (a.root / IGNORE).write_text("*.o\n")
    a.scan()
    (a.root / IGNORE).write_text("*.c\n")
    a.scan(touched.encode())
    assert {"d/x.o", "d/deep/x.o"} <= standing(a)


def test_after_a_restart_it_holds_before_its_directory_is_looked_at(a: Replica) -> None:
    (a.root / IGNORE).write_text("*.o\n")
    a.scan()
    a.reopen()
    (a.root / "d/deep/new.o").write_text("new")
    a.scan(b"d/deep/new.o")
    assert "d/deep/new.o" not in standing(a)


@pytest.mark.root
def test_a_users_own_is_not_obeyed_and_named(a: Replica) -> None:
    (a.root / IGNORE).write_text("*.o\n")
    os.chown(a.root / IGNORE, 12345, 12345)
    a.scan()
    assert "d/x.o" in standing(a)
    (warning,) = a.store.warnings
    assert warning.startswith(
        "d/.l2syncignore: it is not used, and it has no patterns in force: it belongs to user 12345"
    )


@pytest.mark.root
def test_what_was_obeyed_stays_in_force_when_a_user_puts_another_directory_there(a: Replica) -> None:
    (a.root / IGNORE).write_text("*.o\n")
    a.scan()
    (a.root / "d").rename(a.root / "aside")
    (a.root / "d").mkdir()
    os.chown(a.root / "d", 12345, 12345)
    (a.root / "d/secret.o").write_text("secret")
    a.scan(b"d", b"aside")
    assert "d/secret.o" not in standing(a)


# --- what may go with its directory -------------------------------------------------------------------


def without_the_directory(replica: Make, *patterns: str) -> tuple[Path, dict[TreePath, str]]:
    """``d`` is deleted on one host; on the other it holds what is ignored there: its root, and what failed."""
    one, other = replica("one"), replica("other", ignore=patterns)
    (one.root / "d").mkdir()
    (one.root / "d/f").write_text("f")
    other.mirror(one)
    before = (other.root / "d").stat()
    (other.root / "d/cache/inner").mkdir(parents=True)
    (other.root / "d/cache/inner/x").write_text("x")
    (other.root / "d/x.o").write_text("x")
    os.symlink("/", other.root / "d/cache/link")
    os.utime(other.root / "d", ns=(before.st_atime_ns, before.st_mtime_ns))  # as if both had heard of that
    (one.root / "d/f").unlink()
    (one.root / "d").rmdir()
    return other.root, other.mirror(one).failed


def test_what_is_expendable_goes_with_its_directory(replica: Make) -> None:
    root, failed = without_the_directory(replica, "# l2sync: expendable", "*.o", "cache/")
    assert not (root / "d").exists() and not failed


@pytest.mark.parametrize(("obeyed", "goes"), [("root", True), ("any", False)])
def test_nothing_is_expendable_on_anybodys_word(replica: Make, obeyed: str, goes: bool) -> None:
    one = replica("one", ignore_file=obeyed)
    (one.root / "d").mkdir()
    for place in (".", "d"):
        (one.root / place / ".l2syncignore").write_text("# l2sync: expendable\n*.o\n")
        one.scan()
        assert one.store.ignore_rules.expendable(TreePath(b"d/x.o"), False) is goes


@pytest.mark.parametrize(
    "patterns", [("*.o", "cache/"), ("# l2sync: expendable", "*.o", "# l2sync: precious", "cache/")]
)
def test_what_is_not_stays_with_all_that_is_beside_it(replica: Make, patterns: tuple[str, ...]) -> None:
    root, failed = without_the_directory(replica, *patterns)
    assert (root / "d/x.o").exists() and (root / "d/cache/inner/x").exists()
    assert failed == {b"d": "the directory contains files that are not synced"}


@pytest.mark.root
def test_what_is_another_owners_is_not_expendable(tmp_path: Path) -> None:
    """Who may write to a directory can call another's directory there what he likes."""
    given = tmp_path / "d"
    (given / "cache").mkdir(parents=True)
    (given / "cache" / "secret").write_text("another's")
    os.chown(given / "cache", 12345, 12345)
    fd = os.open(given, os.O_RDONLY)
    try:
        with pytest.raises(PermissionError, match="another user"):
            expendable.clear(Swapper(None, None), TreePath(b"d"), fd, Expendable(), (b"spare", fd))
    finally:
        os.close(fd)
    assert (given / "cache" / "secret").exists()


class Expendable(IgnoreMatcher):
    """Rules by which everything may go."""

    def __init__(self) -> None:
        """There are no patterns."""

    def expendable(self, path: TreePath, directory: bool) -> bool:
        return True
