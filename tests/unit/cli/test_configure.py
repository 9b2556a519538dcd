"""`l2sync config` and `l2sync tree` on a host whose agent is stopped: what they write, and what they refuse."""

from __future__ import annotations

import fcntl
import json
import os
import shlex
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from l2sync.agent.config.file import load_config
from l2sync.agent.config.host_identity import options_on_host
from l2sync.agent.config.work_files import WORK_FILES
from l2sync.agent.host.attendance import HEARD
from l2sync.agent.host.join_marks import is_joining
from l2sync.agent.host.key_file import write_key
from l2sync.cli.main import run
from l2sync.store import Paused, TreeOptions, TreeStore
from l2sync.store.ignore.matcher import IgnoreMatcher

TEXT = """\
# our cluster
[cluster]
name = "web"
key_file = "{place}/key"
interface = []
segment = "rack"
min_nodes = 1  # at least

[node]
state_dir = "{place}/state"
control_socket = "/nonexistent/l2sync.sock"

[[tree]]
name = "www"
path = "{place}/www"

[[hook]]
tree = "a.b"
run = [
    "true",
]

[[tree]]
name = "a.b"
path = "{place}/ab"

[[queue.feed]]
queue = "events"
tree = "a.b"
"""


class Host:
    """A configuration as Windows saves it, and commands on it."""

    def __init__(self, place: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.place, self.file, self._capsys = place, place / "l2sync.toml", capsys
        self.file.write_text(TEXT.format(place=place), "utf-8-sig", newline="\r\n")
        self.file.chmod(0o640)
        self.original = self.file.read_bytes()
        write_key(place / "key")
        for name in ("www", "ab", "state/trees"):
            (place / name).mkdir(parents=True)
        (place / "state/trees/www.db").touch()
        (place / "link").symlink_to("www")

    def __call__(self, *words: str, code: int = 0) -> str:
        found = run([*(word.replace("@", str(self.place)) for word in words), "--config", str(self.file)])
        out, err = self._capsys.readouterr()
        assert found == code, out + err
        self.warnings = err
        return err if code else out


@pytest.fixture
def host(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Host:
    return Host(tmp_path, capsys)


@pytest.mark.parametrize(
    ("key", "words", "value"),
    [
        ("cluster.max_rate", ["200Mbit"], "200Mbit"),
        ("node.name", ["123"], "123"),
        ("cluster.remote_wait_s", ["0.5"], 0.5),
        ("tree.a.b.privileged", ["Yes"], True),
        ("tree.www.rescan_s", ["2h"], "2h"),
        ("tree.www.ignore", ["*.swp", "cache/"], ["*.swp", "cache/"]),
        ("tree.www.ignore", ["[ab]*.o"], ["[ab]*.o"]),
        ("tree.www.ignore", ['["a", "b"]'], ["a", "b"]),
        ("tree.www.ignore", ["[]"], []),
        ("gate.members", ['{"web1": "http://10.0.0.1:10000"}'], {"web1": "http://10.0.0.1:10000"}),
    ],
)
def test_a_value_is_set_read_repeated_and_unset(host: Host, key: str, words: list[str], value: object) -> None:
    default = host("config", "get", key, "--json")
    host("config", "set", key, *words)
    assert json.loads(host("config", "get", key, "--json")) == value
    assert host("config", "set", key, *words).startswith("nothing changed")
    host("config", "unset", key)
    assert host("config", "get", key, "--json") == default
    assert host.file.read_bytes().startswith(host.original) and host.file.stat().st_mode & 0o777 == 0o640


def test_only_the_value_changes(host: Host) -> None:
    assert json.loads(host("config", "set", "cluster.min_nodes", "3", "--dry-run", "--json"))["old"] == 1
    assert host.file.read_bytes() == host.original
    host("config", "set", "cluster.min_nodes", "3")
    assert host.file.read_bytes() == host.original.replace(b"= 1  #", b"= 3  #")
    assert {"cluster.min_nodes = 3", "tree.www.settle_ms = 50"} <= set(host("config", "get").splitlines())


def test_a_fault_in_the_file_can_be_repaired(host: Host) -> None:
    host.file.write_bytes(host.original.replace(b"[node]", b"[node]\r\nnmae = 1"))
    host("config", "unset", "node.nmae")
    assert host.file.read_bytes() == host.original


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [
        ("config set max_rate 1Gbit", 64, "did you mean cluster.max_rate or overlay.max_rate?"),
        ("config set tree.ww.ignore x", 64, "tree.www.ignore"),
        ("config set cluster.max_rate fast", 78, "200Mbit"),
        ("config set cluster.min_nodes true", 78, "expected int"),
        ("config set cluster.min_nodes 1 2", 78, "expected int"),
        ("config set cluster.min_nodes 2020-01-01", 78, "expected int"),
        ("config set cluster.expect [a,b]", 64, "separate arguments"),
        ("config set cluster.interface nosuch0", 78, "no interface nosuch0"),
        ("config set cluster.key_file @/none", 78, "none"),
        ("config set node.name \udcff", 64, "UTF-8"),
        ("config set node.state_dir @/other", 1, "identity"),
        ("config set gate.listen nowhere:x", 78, "gate.listen"),
        ("config set tree.www.name w", 64, "l2sync tree add"),
        ("config unset cluster.name", 78, "it is missing"),
        ("config unset queue.feed", 64, "edited in the file"),
        ("config set --add cluster.min_nodes 2", 64, "not a list"),
        ("tree add a/b @/new", 78, "not a valid tree name"),
        ("tree add new @/www/new", 78, "overlaps"),
        ("tree add new @/link/new", 78, "overlaps"),
        ("tree add new @/state/new", 78, "overlaps"),
        ("tree add new @/key", 64, "is a file"),
        ("tree add new @/key/new", 78, "Not a directory"),
        ("tree add new @/new --set direction", 64, "KEY=VALUE"),
        ("tree add new @/new --set direction=up", 78, "receive"),
        ("tree add new @/new --exclude [", 78, "pattern"),
        ("tree add www @/new", 1, "l2sync tree remove www"),
        ("tree add www @/www --privileged", 1, "l2sync config set tree.www.privileged true"),
        ("tree remove a.b", 1, 'the hook "a.b: true"'),
    ],
)
def test_bad_arguments_change_nothing(host: Host, line: str, code: int, text: str) -> None:
    assert text in host(*line.split(), code=code)
    assert host.file.read_bytes() == host.original and not list(host.place.rglob("new"))


def test_another_path_must_be_the_moved_tree(host: Host) -> None:
    (host.place / "moved/.l2sync").mkdir(parents=True)
    assert "not the directory that was synced" in host("config", "set", "tree.www.path", "@/moved", code=1)
    (host.place / "moved/.l2sync/id").touch()
    host("config", "set", "tree.www.path", "@/moved")


@pytest.mark.parametrize("has_met_others", [False, True])
def test_a_new_tree_has_safe_values_and_joins_unless_it_is_the_first(host: Host, has_met_others: bool) -> None:
    HEARD.save(host.place / "state", {"web9": int(time.time())} if has_met_others else {})
    line = ("tree", "add", "new", "@/deep/new/", "--exclude", "media/")
    host(*line)
    tree = load_config(host.file).trees[-1]
    assert (tree.conflicts, tree.keep_versions_days, tree.exclude) == ("aside", 7, ("media/",))
    assert Path(tree.path).is_dir() and host.file.read_bytes().startswith(host.original)
    assert is_joining(host.file, host.place / "state", "new") == has_met_others
    assert host(*line).startswith("nothing changed")


def test_a_tree_goes_with_its_hooks_feeds_and_index_but_the_last_one_stays(host: Host) -> None:
    (host.place / "state/trees/a.b.db").touch()
    host("tree", "remove", "a.b", "--force")
    config = load_config(host.file)
    assert ([tree.name for tree in config.trees], config.hooks, config.feeds) == (["www"], (), ())
    assert host.file.read_bytes().replace(b"# removed: ", b"") == host.original
    assert [path.name for path in (host.place / "state/trees").glob("*.db")] == ["www.db"]
    assert host("tree", "remove", "a.b").startswith("nothing changed")
    assert "last tree" in host("tree", "remove", "www", "--force", code=1)


@pytest.mark.parametrize(
    ("line", "patterns"),
    [("set KEY c", "c"), ("set KEY = c", "c"), ("unset KEY", ""), ("set --add KEY b c", "abc")],
)
def test_the_comments_of_a_changed_list_stay(host: Host, line: str, patterns: str) -> None:
    commented = b'/www"\r\nignore = [  # one\r\n  "a",  # two\r\n  # three\r\n  "b"  # four\r\n]  # five'
    host.file.write_bytes(host.original.replace(b'/www"', commented))
    words = ["config", *line.replace("KEY", "tree.www.ignore").split()]
    host(*words)
    assert load_config(host.file).trees[0].ignore == tuple(patterns)
    assert all(f"# {word}" in host.file.read_text() for word in ("one", "two", "three", "four", "five"))
    assert host(*words).startswith("nothing changed")


def paste(host: Host, output: str) -> None:
    """Run the last command that an output has."""
    host(*shlex.split(output.rpartition("    l2sync ")[2].partition("\n")[0]))


def test_a_mistaken_pattern_is_not_recommended_to_other_hosts(host: Host) -> None:
    assert "run this on each" not in host("config", "set", "tree.www.ignore", "*.iso *.mp4")
    assert "run this on each" in host("config", "set", "tree.www.ignore", "*.iso", "*.mp4")


def test_patterns_that_are_added_to_a_new_tree_are_expendable_only_if_they_say_so(host: Host) -> None:
    host("tree", "add", "new", "@/new")
    host("config", "set", "--add", "tree.new.ignore", ".env")
    line = ("config", "set", "--add", "tree.new.ignore", "# l2sync: expendable", "*.o")
    host(*line)
    assert host(*line).startswith("nothing changed") and not host.warnings
    rules = IgnoreMatcher(load_config(host.file).trees[-1].ignore)
    names = (b".env", b"a.o", b"a.dpkg-new")
    assert all(rules(name, False) for name in names)
    assert [name for name in names if rules.expendable(name, False)] == [b"a.o", b"a.dpkg-new"]


@pytest.mark.parametrize("line", ["config set tree.new.ignore cache/", "tree add new @/new --set ignore=cache/"])
def test_a_list_that_replaces_the_work_files_says_so(host: Host, line: str) -> None:
    if line.startswith("config"):
        host("tree", "add", "new", "@/new")
    host(*line.split())
    assert load_config(host.file).trees[-1].ignore == ("cache/",)
    paste(host, host.warnings)
    assert load_config(host.file).trees[-1].ignore == ("cache/", *WORK_FILES)


@pytest.mark.parametrize(
    ("key", "pattern", "meant"),
    [
        ("ignore", "@/www/cache/", ["/cache/"]),
        ("ignore", "./media/", ["/media/"]),
        ("ignore", "#*#", ["\\#*#"]),
        ("ignore", "*.iso *.mp4", ["*.iso", "*.mp4"]),
        ("exclude", "media/,tmp/", ["media/", "tmp/"]),
        ("brake_ignore", "./build/", ["/build/"]),
    ],
)
def test_a_mistaken_pattern_is_set_and_named(
    host: Host, capsys: pytest.CaptureFixture[str], key: str, pattern: str, meant: list[str]
) -> None:
    def checked() -> list[str]:
        run(["check", "--json", "--config", str(host.file)])
        faults = json.loads(capsys.readouterr().out)["faults"]
        return [one["remedy"] for one in faults if one["key"] == f"tree[1].{key}" and not one["fatal"]]

    for more in (["--dry-run"], [], []):
        host("config", "set", f"tree.www.{key}", "My Files/", pattern, *more)
        assert host.warnings.count("warning: ") == 1 and f"'{meant[-1]}'" in host.warnings
    (remedy,) = checked()
    (of_status,) = options_on_host(config := load_config(host.file), config.trees[0]).warnings
    assert f"'{meant[0]}'" in remedy and of_status.endswith(remedy)
    paste(host, host.warnings)
    assert getattr(load_config(host.file).trees[0], key) == ("My Files/", *meant) and not checked()


def test_a_change_of_exclude_says_that_the_history_is_emptied(host: Host) -> None:
    warning = "empties the tree's history"
    assert warning in host("config", "set", "tree.www.exclude", "media/", "--dry-run")
    assert warning not in host("config", "set", "tree.www.exclude", "[]")
    assert warning in host("config", "set", "tree.www.exclude", "media/")
    assert warning not in host("config", "set", "tree.www.exclude", "media/")
    assert warning in host("config", "unset", "tree.www.exclude")
    assert warning not in host("config", "set", "tree.a.b.exclude", "media/"), "it was never synced"


def test_tree_add_names_a_mistaken_pattern(host: Host) -> None:
    assert "write '/media/'" in host("tree", "add", "new", "@/new", "--exclude", "./media/", code=78)
    host("tree", "add", "new", "@/new", "--exclude", "*.iso *.mp4")
    paste(host, host.warnings)
    assert load_config(host.file).trees[-1].exclude == ("*.iso", "*.mp4")


def test_check_names_the_lines_of_the_roots_ignore_file(host: Host, capsys: pytest.CaptureFixture[str]) -> None:
    (file := host.place / "www/.l2syncignore").write_text(f"# ./a\n[b\n{host.place}/www/cache/\n", "utf-16")
    file.chmod(0o644)
    run(["check", "--json", "--config", str(host.file)])
    faults = [one for one in json.loads(capsys.readouterr().out)["faults"] if one["file"] == str(file)]
    assert [(one["key"], one["fatal"]) for one in faults] == [("line 2", False), ("line 3", False)]
    assert faults[1]["remedy"] == "write '/cache/'"


def test_without_an_agent_only_a_shared_setting_comes_with_a_line_for_the_others(host: Host) -> None:
    assert "l2sync config set tree.www.rescan_s" not in host("config", "set", "tree.www.rescan_s", "2h")
    assert "    l2sync config set tree.www.close_wait_s 600\n" in host("config", "set", "tree.www.close_wait_s", "10m")


def test_an_item_is_added_to_the_default(host: Host) -> None:
    host("config", "set", "--add", "gate.broker", "127.0.0.1:8081")
    assert json.loads(host("config", "get", "gate.broker", "--json")) == ["127.0.0.1:8080", "127.0.0.1:8081"]


@pytest.mark.parametrize("path", ["@/shared/docs", "@/shared/docs/new"])
def test_a_link_that_users_control_does_not_choose_the_root(host: Host, path: str) -> None:
    (private := host.place / "private").mkdir(0o700)
    (shared := host.place / "shared").mkdir()
    shared.chmod(0o777)
    (shared / "docs").symlink_to(private)
    assert str(private) in host("tree", "add", "docs", path, code=78)
    assert host.file.read_bytes() == host.original and not list(private.iterdir())


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("is_replaced", [True, False])
def test_the_agent_takes_only_the_directory_that_was_added(host: Host, exists: bool, is_replaced: bool) -> None:
    (shared := host.place / "shared").mkdir()
    shared.chmod(0o777)
    if exists:
        (shared / "docs").mkdir()
    (shared / "private").mkdir(0o700)
    host("tree", "add", "docs", "@/shared/docs")
    if is_replaced:
        (shared / "private").rename(shared / "docs")
    (shared / "docs/file").touch()
    with closing(TreeStore.open("docs", shared / "docs", host.place / "state", TreeOptions(), "a")) as store:
        if is_replaced:
            with pytest.raises(Paused, match="was replaced"):
                list(store.scan(None))
        else:
            assert b"file" in {seen.path for seen in store.scan(None)}


def test_concurrent_commands_all_count_and_readers_cannot_block_them(host: Host) -> None:
    before, keys = set(host.place.iterdir()), ("settle_ms", "rescan_s")
    command = [sys.executable, "-m", "l2sync.cli", "config", "set", "--config", str(host.file)]
    with ExitStack() as stack:
        for readable in (host.place, host.file):
            stack.callback(os.close, descriptor := os.open(readable, os.O_RDONLY))
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        running = [stack.enter_context(subprocess.Popen([*command, f"tree.www.{key}", "77"])) for key in keys]
        for process in running:
            stack.callback(process.kill)
        assert [process.wait(30) for process in running] == [0, 0]
    tree = load_config(host.file).trees[0]
    assert (tree.settle_ms, tree.rescan_s) == (77, 77) and set(host.place.iterdir()) == before
