"""Real agents, and commands over a whole directory: what readers see, and what each file costs."""

import mmap
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from operator import gt
from pathlib import Path

import pytest
from inotify_simple import INotify, flags

from tests.rig.agents import wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
FILES = 3000
COUNTING_AGENT = Path(__file__).with_name("counting_agent.py")


def build(top, files=FILES):
    for number in range(files):
        directory = top / f"d{number // 500}/s{number // 50}"
        directory.mkdir(parents=True, exist_ok=True)
        (directory / f"f{number}").write_text(f"{number} " * 50)
    (top / "empty").touch()
    (top / "d0/large").write_bytes(os.urandom(600_000))
    (top / "d0/link").symlink_to("large")
    return top


def inodes(top):
    return {path.relative_to(top): path.lstat().st_ino for path in (top, *top.rglob("*"))}


def counter(agent, name):
    return agent.status()["counters"].get(name, 0)


def add_to_tree(agent, line):
    agent.config.write_text(f"{agent.config.read_text()}\n{line}\n")


@pytest.fixture
def made(cluster):
    made = cluster(2)
    for agent in made.agents:
        add_to_tree(agent, "max_delete_percent = 100")
    return made


def test_a_new_directory_is_complete_when_it_appears(made, place):
    (a, b), release = made.agents, build(place / "release")
    (release / "a large file ends the first batch").write_bytes(bytes(range(256)) * (260 << 10))
    os.link(release / "d1/s10/f500", release / "hard link")
    os.setxattr(release / "d2/s20/f1000", "user.label", b"x")
    wanted = inodes(release).keys()
    made.start()
    made.flush()
    (a.tree / "first link").symlink_to("nothing")  # it arrives once b has caught up. Until then, all links wait
    made.flush()
    with INotify() as watch:
        watch.add_watch(b.tree, flags.CREATE | flags.MOVED_TO)
        release.rename(a.tree / "release")
        assert wait(lambda: any(event.name == "release" for event in watch.read(timeout=1000)))
    with b.stopped():
        assert inodes(b.tree / "release").keys() == wanted
    made.flush()
    made.judge()
    assert not counter(b, "subtrees_split")
    assert not list(b.tree.glob(".l2sync/staging/*/*"))

    (b.tree / "release/d5/s59/f2999").write_text("a change deep in it is seen")
    assert wait(lambda: (a.tree / "release/d5/s59/f2999").read_text().startswith("a change"), 10)


def test_a_move_and_new_rights_keep_all_inodes(made):
    a, b = made.agents
    build(a.tree / "site", 200)
    made.start()
    made.flush()
    before = inodes(b.tree / "site")
    for command in ("mv site moved", "chown -R 1001:1002 moved", "chmod -R g+w moved", "mv moved site"):
        subprocess.run(command.split(), cwd=a.tree, check=True)
        made.flush()
        made.judge()
    assert inodes(b.tree / "site") == before
    assert not counter(b, "moves_split")

    (b.tree / "site/d0/s3/f199").write_text("a change deep in it is seen")
    assert wait(lambda: (a.tree / "site/d0/s3/f199").read_text().startswith("a change"), 10)


def test_a_move_of_a_directory_that_differs_on_a_host_loses_nothing(made):
    a, b = made.agents
    add_to_tree(b, 'ignore = ["*.cache"]')
    build(a.tree / "site", 200)
    made.start()
    made.flush()
    (b.tree / "site/d0/own.cache").write_text("only here")
    made.flush()
    (a.tree / "site").rename(a.tree / "moved")
    made.flush()
    assert counter(b, "moves_split") == 1
    assert inodes(b.tree / "moved").keys() == inodes(a.tree / "moved").keys()
    assert (b.tree / "site/d0/own.cache").read_text() == "only here"


def test_a_write_through_a_mapping_on_tmpfs_moves_with_its_directory(made):
    a, b = made.agents
    build(a.tree / "site", 20)
    made.start()
    made.flush()
    with a.stopped():
        with open(a.tree / "site/d0/s0/f0", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
            mapping[:1] = mapping[1:2]  # after a read, a write changes no time stamp
        (a.tree / "site").rename(a.tree / "moved")
    made.flush()
    assert (b.tree / "moved/d0/s0/f0").read_text().startswith("  ")


def python_calls(agent):
    counts = agent.place / "calls"
    before = counts.read_text()
    agent.process.send_signal(signal.SIGUSR2)
    assert wait(lambda: counts.read_text() != before)
    return int(counts.read_text().split()[-1])


@contextmanager
def counting(agent, into):
    """Adds the Python calls and the system calls of a block to a list, for each file."""
    summary, before = agent.place / "summary", python_calls(agent)
    # How often threads wait for each other depends on the machine's load.
    words = [
        "strace",
        "-f",
        "-c",
        "-U",
        "calls,name",
        "-e",
        "trace=!futex",
        "-o",
        summary,
        "-p",
        str(agent.process.pid),
    ]
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as strace:
        try:
            assert "attached" in strace.stderr.readline()
            yield
        finally:
            strace.send_signal(signal.SIGINT)
            strace.communicate()
    into += [(python_calls(agent) - before) / FILES, int(summary.read_text().split()[-2]) / FILES]


LIMITS = {
    "mv ../../release one": (70, 22, 50, 13),
    "mv ../../equal two": (65, 25, 52, 19),
    "mv one moved": (56, 10, 68, 13),
    "chown -R 1001:1002 moved": (140, 29, 85, 27),
    "chmod -R g+w moved": (125, 28, 85, 26),
    "rm -r moved": (200, 15, 170, 40),
}
"""For each file: Python calls and system calls of the sender, and those of the receiver."""


@pytest.mark.alone
def test_what_each_file_of_a_command_costs(made, place):
    a, b = made.agents
    shutil.copytree(build(place / "release"), place / "equal", symlinks=True)
    for agent in made.agents:
        (agent.place / "calls").touch()
        with open(agent.place / "log", "ab") as log:
            words = [sys.executable, "-P", COUNTING_AGENT, agent.place / "calls", "run", "--config", agent.config]
            agent.process = agent.host.popen(list(map(str, words)), stdout=log, stderr=log)
    made.settle()
    costs = {command: [] for command in LIMITS}
    for command, found in costs.items():
        with counting(b, found), counting(a, found):
            with a.stopped():  # else the counts would depend on how many scans the command outlasts
                subprocess.run(command.split(), cwd=a.tree, check=True)
            made.flush()
    made.judge()
    exceeded = [command for command, found in costs.items() if any(map(gt, found, LIMITS[command], strict=True))]
    assert not exceeded, "\n".join(f"{command}: {[round(one, 1) for one in found]}" for command, found in costs.items())
