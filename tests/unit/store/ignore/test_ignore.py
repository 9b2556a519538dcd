"""Ignore rules in force: bad lines, whose file is obeyed, what stays in force, and patterns made to take for ever."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.modtree.patterns import LONGEST_LINE, MOST_LINES, parse, read_patterns
from l2sync.modtree.rule_set import Rules
from tests.rig.replica import Replica

Make = Callable[..., Replica]
IGNORE = ".l2syncignore"
STRANGER = 12345

as_root = pytest.mark.root


def seen(replica: Replica) -> set[bytes]:
    """What a scan of all comes to know, without the root and the ignore file."""
    replica.scan()
    return {bytes(path) for path, entry in replica.entries.items() if path and not entry.deleted} - {IGNORE.encode()}


def put(replica: Replica, text: bytes | str, owner: int = 0, mode: int = 0o644) -> None:
    """Write the tree's ignore file anew, as an editor does: another file takes its place."""
    aside = replica.root / ".l2syncignore.new"
    aside.write_bytes(text if isinstance(text, bytes) else text.encode())
    if owner:
        os.chown(aside, owner, owner)
    aside.chmod(mode)
    aside.rename(replica.root / IGNORE)


def a_secret_and_others(replica: Replica) -> None:
    for name in ("secret", "plain", "x.swp"):
        (replica.root / name).write_text(name)


# --- bad lines --------------------------------------------------------------------------------------


@pytest.mark.parametrize("line", ["!", "\\", "a\\", "[/]", "[a", "[[:nosuch:]]", "/", "//", "x" * (LONGEST_LINE + 1)])
def test_a_bad_line_is_skipped_and_named_and_the_others_count(replica: Make, line: str) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, f"secret\n{line}\n*.swp\n")
    assert seen(a) == {b"plain"}
    a.reopen()
    assert seen(a) == {b"plain"}
    (warning,) = a.store.warnings
    assert warning.startswith(f".l2syncignore, line 2: {line[:80]} is skipped: ")


def test_lines_beyond_the_bound_are_skipped_and_named(replica: Make) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "# a comment\n\n" + "secret\n" * MOST_LINES + "*.swp\n" * 20)
    assert seen(a) == {b"plain", b"x.swp"}
    assert len(a.store.warnings) == 11 and a.store.warnings[-1] == "and 10 more"
    assert a.store.warnings[0].startswith(f".l2syncignore, line {MOST_LINES + 3}: *.swp is skipped: ")


def test_a_name_and_a_pattern_may_have_any_bytes(replica: Make) -> None:
    a = replica("a")
    for name in (b"\xff\xfe", b"a\nb", b"\xc3\xa4", b"\x1b[2J", b"kept"):
        (Path(os.fsdecode(os.path.join(os.fsencode(a.root), name)))).touch()
    put(a, b"\xff?\na?b\n\xc3?\n*[[:cntrl:]]*\n")
    assert seen(a) == {b"kept"}


def test_what_the_configuration_says_is_not_taken_back(replica: Make) -> None:
    a = replica("a", ignore=("secret",))
    a_secret_and_others(a)
    put(a, "!secret\n*.swp\n")
    assert seen(a) == {b"plain"}


# --- whose file is obeyed ---------------------------------------------------------------------------


@as_root
@pytest.mark.parametrize(("owner", "mode"), [(STRANGER, 0o644), (0, 0o664), (0, 0o646)])
def test_a_file_that_others_may_write_to_is_not_obeyed(replica: Make, owner: int, mode: int) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "plain\n", owner, mode)
    assert seen(a) == {b"plain", b"secret", b"x.swp"}
    (warning,) = a.store.warnings
    assert warning.startswith(".l2syncignore: it is not used, and it has no patterns in force: ")


@as_root
def test_what_was_ignored_stays_so_when_the_file_is_somebody_elses(replica: Make) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "secret\n")
    assert seen(a) == {b"plain", b"x.swp"}
    put(a, "plain\n", STRANGER)
    assert seen(a) == {b"plain", b"x.swp"}
    a.reopen()
    assert seen(a) == {b"plain", b"x.swp"}
    assert "stay in force" in a.store.warnings[0]
    put(a, "*.swp\n")
    assert seen(a) >= {b"plain", b"secret"} and a.store.warnings == ()


@pytest.mark.parametrize("way", ["link", "directory", "fifo", "long"])
def test_what_was_ignored_stays_so_when_the_file_cannot_be_read(replica: Make, way: str) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "secret\n")
    assert seen(a) == {b"plain", b"x.swp"}
    (a.root / IGNORE).unlink()
    if way == "link":
        os.symlink("plain", a.root / IGNORE)
    elif way == "directory":
        (a.root / IGNORE).mkdir()
    elif way == "fifo":
        os.mkfifo(a.root / IGNORE)
    else:
        put(a, "#" + "x" * (1 << 20))
    a.reopen()
    assert seen(a) == {b"plain", b"x.swp"}
    assert a.store.warnings[0].startswith(".l2syncignore: it is not used, and its last valid patterns stay in force")


@as_root
def test_a_file_that_others_could_have_removed_stays_in_force(replica: Make) -> None:
    a = replica("a")
    a_secret_and_others(a)
    os.chown(a.root, STRANGER, STRANGER)
    put(a, "secret\n")
    assert seen(a) == {b"plain", b"x.swp"}
    (a.root / IGNORE).unlink()
    a.reopen()
    assert seen(a) == {b"plain", b"x.swp"} and "it is gone" in a.store.warnings[0]
    put(a, "")
    assert seen(a) == {b"plain", b"secret", b"x.swp"} and a.store.warnings == ()


def test_a_file_that_root_removes_is_not_in_force_any_more(replica: Make) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "secret\n")
    assert seen(a) == {b"plain", b"x.swp"}
    (a.root / IGNORE).unlink()
    assert seen(a) == {b"plain", b"secret", b"x.swp"}
    a.reopen()
    assert seen(a) == {b"plain", b"secret", b"x.swp"} and a.store.warnings == ()


@as_root
def test_the_configuration_says_whose_file_is_obeyed(replica: Make) -> None:
    a, b = replica("a", ignore_file="any"), replica("b", ignore_file="none")
    for one in (a, b):
        a_secret_and_others(one)
        put(one, "secret\n", STRANGER if one is a else 0)
    assert seen(a) == {b"plain", b"x.swp"} and a.store.warnings == ()
    assert seen(b) == {b"plain", b"secret", b"x.swp"} and b.store.warnings == ()


def test_other_patterns_while_the_agent_was_away_are_noticed(replica: Make) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "secret\n")
    a.scan()
    a.store.close()
    put(a, "*.swp\n")
    a.open()
    a.scan(b"plain")
    assert {bytes(path) for path in a.entries} >= {b"secret"}


# --- patterns made to take for ever -----------------------------------------------------------------

_HOSTILE = """
import sys
from pathlib import Path
from l2sync.store import TreeOptions, TreeStore
store = TreeStore.open("tree", Path(sys.argv[1]), Path(sys.argv[2]), TreeOptions(), "a")
print(len(store.scan(None)))
"""


def test_patterns_that_make_others_go_back_for_ever_do_not(tmp_path: Path) -> None:
    # In a process of its own, with processor time to spare: an engine that backtracks would need ages.
    root = tmp_path / "tree"
    root.mkdir()
    (root / IGNORE).write_text("*a*a*a*a*a*a*a*a*a*a*b\n" + "**/a*/**/a*/**/a*/**/b\n" + "*?*?*?*?*?*?*?*b\n")
    (root / ("a" * 250)).touch()
    deep = root.joinpath(*["a" * 50] * 20)
    deep.mkdir(parents=True)

    def limit() -> None:
        resource.setrlimit(resource.RLIMIT_CPU, (30, 30))

    command = [sys.executable, "-c", _HOSTILE, root, tmp_path / "state"]
    done = subprocess.run(command, capture_output=True, text=True, preexec_fn=limit, check=False)
    assert (done.returncode, done.stdout) == (0, "23\n"), done.stderr


@pytest.mark.parametrize("memory", [1, 1 << 25])
def test_an_engine_without_memory_still_answers_rightly(memory: int, monkeypatch: pytest.MonkeyPatch) -> None:
    # A set of expressions either cannot be made then, or says of everything that nothing matches.
    monkeypatch.setattr("re2.Set.Match", lambda together, text: None)
    rules = Rules([parse(line) for line in (b"*b", b"/d/*c", b"!ab", b"e/")], memory)
    paths = {b"d/xb": True, b"d/xc": True, b"xc": False, b"d/ab": False, b"e": False}
    assert {path: rules.ignores(path, False) for path in paths} == paths
    assert rules.ignores(b"e", True)


def test_all_that_may_be_written_is_held() -> None:
    text = b"\n".join(b"[!a-%c]*?x/**/%d*" % (98 + at % 20, at) for at in range(MOST_LINES))
    patterns, bad = read_patterns(text)
    assert len(patterns) == MOST_LINES and not bad
    rules = Rules(patterns)
    assert rules.ignores(TreePath(b"zzzyx/a/b/999z"), False)
    assert not rules.ignores(TreePath(b"azzyx/a/b/999z"), False)


@pytest.mark.parametrize("scanned", [(), (b"",), (b"build",)], ids=["the tree", "its directory", "the path"])
def test_the_deletion_of_a_file_named_like_an_ignored_directory_is_reported(replica, scanned) -> None:
    host = replica("a", ignore=("build/",))
    (host.root / "build").write_text("a file")
    assert b"build" in [entry.path for entry in host.scan()]
    (host.root / "build").unlink()
    assert [entry.path for entry in host.scan(*scanned) if entry.deleted] == [b"build"]
