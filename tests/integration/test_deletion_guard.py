"""The brake on mass deletion, with real agents: nothing leaks, all else goes on, all comes back; an unmounted disk."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

import pytest

from l2sync.base.time_units import SECOND
from l2sync.node.deletions.deletion_guard import LEAST, QUIET
from tests.rig.agents import JUDGE, Agent, Cluster, times, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
FILES = 60


def filled(cluster: Make) -> Cluster:
    """Three agents in sync, with some files in two directories."""
    made = cluster(3)
    for i in range(FILES):
        file = made.agents[0].tree / "ab"[i % 2] / f"f{i}"
        file.parent.mkdir(exist_ok=True)
        file.write_text(f"content {i}\n" * i)
    made.start()
    made.flush()
    return made


def count(agent: Agent) -> int:
    return sum(len(files) for place, _, files in os.walk(agent.tree) if ".l2sync" not in place)


def held(agent: Agent) -> str:
    """What the tree is held for on this agent; empty when it is not."""
    told = agent.status()
    tree = told["trees"][0] if told is not None else {"state": "", "paused_reason": ""}
    return tree["paused_reason"] if tree["state"] == "held" else ""


def snapshot(made: Cluster, agent: Agent) -> Path:
    """A copy of a tree as it is now, to the last attribute."""
    copy = made.place / "before"
    subprocess.run(["rsync", "-aHAX", "--exclude=/.l2sync", f"{agent.tree}/", f"{copy}/"], check=True)
    return copy


def is_as(tree: Path, before: Path, *worked: str) -> bool:
    """Whether a tree is what it was, but for the times of directories in which somebody worked."""
    judge = [*JUDGE, "--omit-dir-times", f"{before}/", f"{tree}/"]
    found = subprocess.run(judge, capture_output=True, text=True, check=True).stdout
    now = times(tree)
    changed = {path for path, at in times(before).items() if now.get(path) != at and path not in worked}
    assert not found and not changed, f"{found[:2000]} {sorted(changed)[:20]}"
    return True


def alarmed(made: Cluster) -> bool:
    return any("tree_held" in (agent.place / "log").read_text() for agent in made.agents)


def all_held(made: Cluster) -> bool:
    return all(held(agent) for agent in made.agents)


def empty(place: Path) -> None:
    subprocess.run(["rm", "-rf", *[place / name for name in os.listdir(place) if name != ".l2sync"]], check=True)


@pytest.fixture
def braked(place: Path) -> Iterator[Cluster]:
    """Three agents in sync that ask soon, with a tree of some depth: files, links, an empty directory."""
    with Cluster(3, place, more="brake_grace_s = 1\n") as made:
        tree = made.agents[0].tree
        for number in range(600):
            file = tree / f"{'abb'[number % 3]}/d{number % 21}/f{number}"
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"content {number}\n" * (number % 50))
        (tree / "a" / "empty").mkdir(mode=0o700)
        (tree / "a" / "link").symlink_to("d0/f0")
        os.utime(tree / "a" / "empty", ns=(5, 5))
        made.start()
        made.flush()
        yield made


def entries(agent: Agent) -> set[Path]:
    paths = (path.relative_to(agent.tree) for path in agent.tree.rglob("*"))
    return {path for path in paths if path.parts[0] != ".l2sync"}


def restore_all(made: Cluster, before: set[Path]) -> None:
    done = made.agents[2].ask("restore", "www")
    assert done.returncode == 0, done.stderr
    made.flush()
    assert all(entries(agent) == before for agent in made.agents)
    made.judge()


def test_no_more_than_the_first_few_entries_of_a_running_rm_leak(braked: Cluster) -> None:
    a, b, c = braked.agents
    before, began = entries(b), time.monotonic_ns()
    empty(a.tree)
    may_have_paused = time.monotonic_ns() - began >= QUIET
    assert wait(lambda: all_held(braked) and "(100 %" in held(b))
    allowed = len(before) // 2 if may_have_paused else LEAST - 1
    assert len(before - entries(b)) <= allowed and len(before - entries(c)) <= allowed
    restore_all(braked, before)


class PacedDeletion:
    """Deletes files without a pause: the first few at once, then one by one until ``hurry`` is set, then the rest."""

    def __init__(self, files: list[Path]) -> None:
        self.files = files
        self.hurry = threading.Event()
        self.times = [time.monotonic_ns()]
        """A time before the first file was deleted, and one after each (ns)."""

    def run(self) -> None:
        for number, file in enumerate(self.files):
            if number >= 2 * LEAST:
                self.hurry.wait(0.05)
            file.unlink()
            self.times.append(time.monotonic_ns())

    @property
    def may_have_paused(self) -> bool:
        """Whether the machine has held it up so much that the guard may rightly take it for ended, or for slow."""
        gaps = [later - earlier for earlier, later in pairwise(self.times)]
        return any(sum(gaps[at : at + 5]) >= 0.8 * QUIET for at in range(len(gaps)))


@pytest.mark.parametrize("stall_s", [0, 1.5 * QUIET / SECOND], ids=["running agent", "stalling agent"])
def test_nothing_more_leaks_once_the_agent_has_met_a_running_deletion(braked: Cluster, stall_s: float) -> None:
    """The agent meets the deletion in its midst. If the agent stalls, it must not take that for the deletion's end."""
    a, b, c = braked.agents
    before = entries(b)
    for _ in range(5):
        deletion = PacedDeletion(sorted(path for path in a.tree.rglob("f*") if path.is_file()))
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(deletion.run)
            try:
                assert wait(lambda: "many files are being deleted here" in str(a.status()))
                with a.stopped() if stall_s else contextlib.nullcontext():
                    met_at = len(deletion.times) - 1
                    time.sleep(stall_s)
                time.sleep(1.5 * QUIET / SECOND)  # time for the guard to let the first part pass, if it is going to
            finally:
                deletion.hurry.set()
            running.result()
        assert wait(lambda: all_held(braked))
        lost = before - (entries(b) & entries(c))
        assert len(lost) <= len(before) // 2
        if not deletion.may_have_paused and met_at < len(before) // 2:
            assert len(lost) < LEAST
            restore_all(braked, before)
            return
        restore_all(braked, before)
    pytest.fail("the machine is too busy to delete files without a pause")


def test_nothing_of_a_mass_deletion_leaks_while_all_else_goes_on_and_all_comes_back(braked: Cluster) -> None:
    a, b, c = braked.agents
    before = snapshot(braked, b)
    with a.stopped():  # of a running rm, the first few entries may rightly pass: see the tests above
        empty(a.tree)
    assert wait(lambda: all_held(braked))
    (a.tree / "on a").write_text("a")
    (b.tree / "a/d0/on b").write_text("b")
    assert wait(lambda: (c.tree / "on a").exists() and (a.tree / "a/d0/on b").exists()), "edits go on both ways"
    (b.tree / "a/d0/on b").unlink()
    (a.tree / "on a").unlink()
    assert wait(lambda: not (c.tree / "on a").exists() and not (a.tree / "a/d0/on b").exists())
    assert count(a) == 0 and is_as(c.tree, before, "a/d0")
    reason = "entries are missing (100 %, the limit is 50 % within a minute): "
    assert wait(lambda: reason in (text := held(c)) and "web0" in text), held(c)
    c.ask_until(["NOT IN SYNC", "since"], "status")
    done = c.ask("restore", "www")
    assert done.returncode == 0 and "entries are back" in done.stdout, done.stderr
    assert count(a) == 601, "it is said when it is so"
    braked.flush()
    braked.judge()
    assert a.ask("approve", "www").returncode == 1


def test_what_is_put_back_as_it_was_was_never_missed(braked: Cluster) -> None:
    a, b, _ = braked.agents
    before = snapshot(braked, b)
    aside = braked.place / "aside"
    aside.mkdir()
    with a.stopped():  # the first alone is few enough to pass
        for name in ("a", "b"):
            (a.tree / name).rename(aside / name)
    assert wait(lambda: all_held(braked))
    for name in ("a", "b"):
        (aside / name).rename(a.tree / name)
    assert wait(lambda: not any(map(held, braked.agents)))
    assert wait(lambda: "all files are back" in (a.place / "log").read_text())
    braked.flush()
    assert all(is_as(agent.tree, before) for agent in braked.agents)


def test_approved_it_goes_everywhere_and_for_a_time_all_does(braked: Cluster) -> None:
    a, b, c = braked.agents
    empty(a.tree)
    assert wait(lambda: all_held(braked) and "(100 %" in held(b)), "an approval covers only what was found by then"
    assert b.ask("approve", str(b.tree)).returncode == 0
    assert wait(lambda: count(b) == count(c) == 0)
    for number in range(100):
        (b.tree / f"f{number}").write_text("new")
    braked.flush()
    done = c.ask("approve", "--for", "1h", "www")
    assert done.returncode == 0 and "allowed for 3,600 s on web2, web" in done.stdout, done.stderr
    empty(b.tree)
    assert wait(lambda: count(a) == count(c) == 0)
    braked.flush()
    braked.judge()


def test_a_slow_deletion_that_is_held_comes_back_with_what_had_gone_before(braked: Cluster) -> None:
    a, b, _ = braked.agents
    before = snapshot(braked, b)
    files = sorted(path for path in a.tree.rglob("f*") if path.is_file())
    for file in files[:19]:
        file.unlink()
        time.sleep(0.05)
    assert wait(lambda: count(b) == 601 - 19), "fewer than 20 pass at once"
    with a.stopped():
        empty(a.tree)
    assert wait(lambda: all_held(braked))
    assert count(b) == 601 - 19
    done = a.ask("restore", "www")
    assert done.returncode == 0, done.stderr
    braked.flush()
    worked = {str(file.parent.relative_to(a.tree)) for file in files[:19]}
    assert all(is_as(agent.tree, before, *worked) for agent in braked.agents)


def test_a_deletion_that_was_let_through_comes_back_whole(braked: Cluster) -> None:
    a, b, c = braked.agents
    before = snapshot(braked, b)
    with a.stopped():  # a scan in the midst of it would record a new time for the directory
        subprocess.run(["rm", "-rf", a.tree / "a"], check=True)
    assert wait(lambda: not (b.tree / "a").exists() and not (c.tree / "a").exists())
    braked.flush()
    done = a.ask("restore", "www")
    assert done.returncode == 0, done.stderr
    braked.flush()
    assert all(is_as(agent.tree, before) for agent in braked.agents)
    again = a.ask("restore", "www")
    assert again.returncode == 1 and "nothing is held" in again.stderr


def test_what_was_moved_stays_where_it_is_whoever_asks_for_it_back(braked: Cluster) -> None:
    a, b, c = braked.agents
    (a.tree / "a").rename(a.tree / "moved")
    assert wait(lambda: (c.tree / "moved/link").is_symlink() and not (c.tree / "a").exists())
    braked.flush()
    before = snapshot(braked, a)
    for agent in (a, b, c):
        done = agent.ask("restore", "www")
        assert done.returncode == 1 and "no mass deletion" in done.stderr, done.stdout
    braked.flush()
    assert all(is_as(agent.tree, before) for agent in braked.agents)


def test_what_packagers_and_builders_do_alarms_nobody(cluster: Make) -> None:
    made = cluster(3)
    a, b, _ = made.agents
    modules = a.tree / "node_modules"

    def install(version: int) -> None:
        for number in range(500):
            file = modules / f"p{number % 25}" / f"f{number}.js"
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"module {number} {version if number % 100 == 0 else ''}")
            os.utime(file, (500_000_000, 500_000_000))

    install(0)  # before the start: what has come within the last minute may go without a hold
    made.start()
    made.flush()
    for version in (1, 2):
        shutil.rmtree(modules)
        assert wait(lambda: "waiting" in {tree["state"] for tree in (b.status() or {"trees": []})["trees"]})
        (b.tree / "meanwhile").write_text(str(version))
        assert wait(lambda: (a.tree / "meanwhile").exists())
        install(version)
        made.flush()
        made.judge()
    objects = [path for path in modules.rglob("*.js") if int(path.stem[1:]) % 3 == 0]
    for path in objects:
        path.unlink()
    for path in objects:
        path.write_text("built anew")
    made.flush()
    made.judge()
    assert not alarmed(made) and count(b) == 501


def test_git_may_go_to_a_branch_that_has_nothing_in_common_once_a_user_has_said_so(cluster: Make) -> None:
    made = cluster(2)
    a, b = made.agents

    def git(*words: str) -> None:
        who = ["-c", "user.name=a", "-c", "user.email=a@b", "-c", "init.defaultBranch=none", "-c", "gc.auto=0"]
        subprocess.run(["git", *who, *words], cwd=a.tree, check=True, capture_output=True)

    git("init")
    for branch in ("one", "two"):
        git("checkout", "--orphan", branch)
        for number in range(300):
            (a.tree / f"{branch}{number}").write_text(f"{branch} {number}")
        git("add", "--all", "--", f":{branch}*")
        git("commit", "--message", branch)
        git("rm", "-r", "--quiet", "--force", ".")
        git("commit", "--message", "empty")
    git("repack", "-adq")
    git("prune")
    git("checkout", "two~1")
    made.start()
    made.flush()
    assert a.ask("approve", "--for", "10m", "www").returncode == 0
    for branch in ("one~1", "two~1", "one~1"):
        git("checkout", branch)
        assert a.ask("flush", "--all").returncode == 0
        assert count(b) == count(a) > 300
    made.flush()
    made.judge()
    assert not alarmed(made)


def test_a_copied_host_keeps_out_and_both_are_named(cluster: Make) -> None:
    made = cluster(3)
    a, b, c = made.agents
    (a.tree / "f").write_text("content")
    a.start()
    c.start()
    made.settle()
    assert a.end() == 0
    shutil.copytree(a.place / "state", b.place / "state")
    shutil.copytree(a.tree, b.tree, dirs_exist_ok=True)
    a.start()
    made.settle()
    (b.tree / "only on the copy").write_text("x")
    b.start()

    def names_both() -> bool:
        told = [(agent.status() or {"trees": [{}]})["trees"][0].get("paused_reason") or "" for agent in (a, b)]
        return any("web0" in text and "web1" in text and "state directory" in text for text in told)

    assert wait(names_both)
    assert not (c.tree / "only on the copy").exists()
    assert b.end() == 0
    shutil.rmtree(b.place / "state")
    b.start()
    assert wait(lambda: "only on the copy" in held(b))
    assert b.ask("approve", "www").returncode == 0
    assert wait(lambda: (c.tree / "only on the copy").exists())
    made.flush()
    made.judge()


def test_an_unmounted_disk_is_held_and_ends_by_itself_or_is_filled_again(cluster: Make) -> None:
    made = cluster(3)
    a, b, _ = made.agents
    disk = b.place / "disk"
    disk.mkdir()
    mount = ["mount", "--bind", str(disk), str(b.tree)]
    unmount = ["umount", "-l", str(b.tree)]

    def everywhere(command: list[str]) -> None:
        """Here, and in the mount namespace that the agent was given with its network."""
        subprocess.run(command, check=True)
        if b.process is not None:
            subprocess.run(["nsenter", "-t", str(b.process.pid), "-m", *command], check=True)

    everywhere(mount)
    try:
        for i in range(FILES):
            (a.tree / f"f{i}").write_text(f"content {i}\n")
        made.start()
        made.flush()
        everywhere(unmount)
        assert wait(lambda: all_held(made))
        assert wait(lambda: "is its disk mounted?" in held(a)), held(a)
        everywhere(mount)
        made.settle()
        everywhere(unmount)
        assert wait(lambda: all_held(made))
        done = a.ask("restore", "www")
        assert done.returncode == 0 and "60 of 60 entries are back" in done.stdout, done.stderr
        assert wait(lambda: count(b) == FILES)
        made.flush()
        made.judge()
        assert sum(path.is_file() for path in disk.iterdir()) == FILES
    finally:
        if b.process is not None:
            b.end()
        subprocess.run(unmount, check=False, capture_output=True)
