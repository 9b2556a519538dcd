"""The benchmark's own instruments, and one small round of it."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from importlib.metadata import version
from pathlib import Path
from unittest import mock

import pytest

from tests.rig.agents import PATIENCE_S

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tools"))

from benchmarks import builds, command, stream  # noqa: E402
from benchmarks.measure import Sizes  # noqa: E402
from benchmarks.meters import Metered, sampling  # noqa: E402
from benchmarks.peers import PEERS  # noqa: E402
from benchmarks.reserve import Reserve  # noqa: E402
from benchmarks.run import in_order, turns  # noqa: E402
from benchmarks.scenarios import SCENARIOS  # noqa: E402
from benchmarks.stage import Bench  # noqa: E402
from benchmarks.trees import (  # noqa: E402
    Strictness,
    difference,
    make_entries,
    make_parts,
    make_tree,
    marks,
    rewrite,
    wait_for,
)

needs_rsync = pytest.mark.skipif(shutil.which("rsync") is None, reason="needs rsync")


def test_equal_seeds_make_equal_trees(tmp_path: Path) -> None:
    sizes = [make_tree(tmp_path / name, 100, 20, 100, seed=3) for name in ("one", "other")]
    assert sizes[0] == sizes[1] > 0
    one, other = [{mark.path: (mark.kind, mark.size) for mark in marks(tmp_path / name)} for name in ("one", "other")]
    assert one == other
    assert len([path for path in one if path.endswith(".dat")]) == 100


def test_rewriting_changes_the_named_files_only(tmp_path: Path) -> None:
    make_tree(tmp_path / "tree", 50, 5, 100, seed=3)
    before = {path: path.read_bytes() for path in (tmp_path / "tree").rglob("*.dat")}
    changed, size = rewrite(tmp_path / "tree", 10, seed=4)
    assert len(changed) == 10
    differing = [path for path, content in before.items() if path.read_bytes() != content]
    assert size == sum(len(before[path]) for path in differing)
    assert {str(path.relative_to(tmp_path / "tree")) for path in differing} <= set(changed)


def test_waiting_names_what_has_not_arrived(tmp_path: Path) -> None:
    make_tree(tmp_path / "source", 10, 5, 100, seed=3)
    (tmp_path / "target").mkdir()
    with pytest.raises(TimeoutError, match="part00"):
        wait_for(marks(tmp_path / "source"), [tmp_path / "target"], time.monotonic())
    wait_for(marks(tmp_path / "source"), [tmp_path / "source"], time.monotonic())


def test_waiting_checks_every_mark_and_tells_when_the_last_one_changed(tmp_path: Path) -> None:
    make_tree(tmp_path, 200, 5, 10, seed=3)
    wanted = marks(tmp_path)
    last = max(os.lstat(tmp_path / mark.path).st_ctime for mark in wanted)
    with mock.patch("time.monotonic", return_value=500.0), mock.patch("time.time_ns", return_value=(last + 60) * 1e9):
        assert wait_for(wanted, [tmp_path], 0.0) == pytest.approx(440.0)
    for mark in wanted[:2]:  # they can't both be among the few that are polled
        with pytest.raises(TimeoutError, match=mark.path):
            wait_for([replace(one, size=-1) if one is mark else one for one in wanted], [tmp_path], 0.0)


def test_peers_take_turns_and_some_only_the_first() -> None:
    peers = [PEERS["l2sync"], PEERS["l2sync-python"], PEERS["rsync"]]
    assert turns(peers, 2, once=["l2sync-python"]) == [*peers, peers[0], peers[2]]


def test_a_tree_is_copied_once_and_before_it_is_edited() -> None:
    named = ["receivers", "edits", "slow", "tree", "tree"]
    assert [one.name for one in in_order(named)] == ["receivers", "tree", "edits", "slow"]


def test_an_earlier_commit_gets_what_our_environment_lacks(tmp_path: Path) -> None:
    (tmp_path / "setup.cfg").write_text("[options]\ninstall_requires =\n    click>=8.1\n    long-gone>=1\n")
    assert builds.missing_requirements(tmp_path) == ["long-gone>=1"]
    pins = [f"{pin} \\\n    --hash=sha256:0" for pin in (f"trio=={version('trio')}", "click==0.1", "long-gone==1")]
    (tmp_path / "requirements.lock").write_text("\n    # via l2sync\n".join(pins))
    assert builds.missing_requirements(tmp_path) == pins[1:]


@pytest.mark.skipif(not Path("/dev/shm").is_dir(), reason="needs a file system in memory")
def test_memory_is_held_up_to_what_was_asked_for_and_let_go_at_once() -> None:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        reserve = Reserve(Path(folder), 3 << 20)
        reserve.hold()
        reserve.hold()
        assert [path.stat().st_size for path in Path(folder).iterdir()] == [3 << 20]
        reserve.free()
        reserve.free()
        assert list(Path(folder).iterdir()) == []


def test_what_was_going_on_is_known_where_the_whole_is_ended(tmp_path: Path) -> None:
    bench = Bench(Sizes(), tmp_path)
    with pytest.raises(KeyboardInterrupt), bench.during("comparing"):
        with pytest.raises(ValueError, match="full"), bench.during("writing"):
            raise ValueError("full")
        assert bench.step == "comparing"
        raise KeyboardInterrupt
    assert bench.step == "comparing"


@needs_rsync
@pytest.mark.slow
def test_a_difference_is_seen_in_content_mode_and_presence_but_not_in_our_own_folder(tmp_path: Path) -> None:
    one, other = tmp_path / "one", tmp_path / "other"
    make_tree(one, 20, 5, 100, seed=3)
    (one / ".l2sync").mkdir()
    shutil.copytree(one, other, symlinks=True, ignore=shutil.ignore_patterns(".l2sync"))
    shutil.copystat(one, other)
    assert difference(one, other) == []
    victim = next(path for path in sorted(other.rglob("*.dat")) if path.stat().st_size)
    times = os.stat(victim)
    victim.write_bytes(bytes(victim.stat().st_size))
    os.utime(victim, ns=(times.st_atime_ns, times.st_mtime_ns))
    assert len(difference(one, other)) == 1
    victim.unlink()
    assert any(victim.name in line for line in difference(one, other))


@pytest.mark.slow
def test_a_process_bill_has_its_children_in_it() -> None:
    burn = (
        "import subprocess, sys; subprocess.run([sys.executable, '-c', 'x = bytearray(50 << 20); sum(range(10**6))'])"
    )
    metered = Metered(subprocess.Popen([sys.executable, "-c", burn]), "sender")
    with sampling([metered], 0.005):
        assert metered.wait(time.monotonic() + 30) == 0
    assert metered.cpu() > 0
    assert metered.peak() > 50 << 20


def test_ctrl_c_while_the_sampling_thread_starts_ends_the_process() -> None:
    program = """
import threading
from benchmarks.meters import sampling

def start(thread, start=threading.Thread.start):
    start(thread)
    raise KeyboardInterrupt

threading.Thread.start = start
with sampling([], 0.01):
    pass
"""
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT / "tools", capture_output=True, timeout=PATIENCE_S)
    assert done.returncode == -signal.SIGINT


def test_a_million_entries_are_a_million_folders_included(tmp_path: Path) -> None:
    for wanted in (1000, 1234):
        root = tmp_path / str(wanted)
        root.mkdir()
        make_entries(root, wanted)
        assert len(list(root.rglob("*"))) == wanted


def test_parts_add_up_to_the_size_that_is_told(tmp_path: Path) -> None:
    size = make_parts(tmp_path, 100_000, 4_000, seed=1)
    assert size == sum(path.stat().st_size for path in tmp_path.rglob("*.bin")) == 100_000


def test_a_tool_is_judged_by_what_it_claims_to_keep(tmp_path: Path) -> None:
    one, other = tmp_path / "one", tmp_path / "other"
    for root, when in ((one, 1_500_000_000_700_000_000), (other, 1_500_000_000_000_000_000)):
        (root / "folder").mkdir(parents=True)
        (root / "folder" / "file").write_bytes(b"same")
        os.utime(root / "folder" / "file", ns=(when, when))
        os.utime(root / "folder", ns=(when + len(str(root)), when + len(str(root)) * 10**9))
    late = time.monotonic()
    with pytest.raises(TimeoutError, match="file"):
        wait_for(marks(one, None, Strictness(folder_times=False)), [other], late)
    with pytest.raises(TimeoutError, match="folder"):
        wait_for(marks(one, None, Strictness(fractions=False)), [other], late)
    wait_for(marks(one, None, Strictness(folder_times=False, fractions=False)), [other], late)
    os.utime(other / "folder" / "file", ns=(0, 0))
    wait_for(marks(one, None, Strictness(attributes=False)), [other], late)


def test_what_a_stream_received_is_told_for_any_stretch_of_time(tmp_path: Path) -> None:
    lines = "".join(f"{100 + tenth / 10} {tenth * 1_000_000}\n" for tenth in range(51))
    (tmp_path / "sink").write_text(lines + "105.1 51")  # the last line is still being written
    assert stream.rate_between(str(tmp_path / "sink"), 101.0, 103.0) == pytest.approx(80, rel=0.1)
    assert stream.rate_between(str(tmp_path / "sink"), 90.0, 99.0) == 0


def test_every_scenario_has_a_peer_and_every_peer_scenarios_that_exist() -> None:
    known = {name for peer in PEERS.values() for name in peer.scenarios}
    assert known == set(SCENARIOS)


def test_without_rsync_nothing_is_measured_and_the_remedy_is_named(monkeypatch, tmp_path, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert command.main(["--peers", "l2sync", "tree"]) == 2
    assert "needs rsync; tools/bench --install" in capsys.readouterr().err
