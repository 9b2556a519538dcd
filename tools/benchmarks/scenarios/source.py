"""A real source tree: six directories of Debian's Linux source, with the settings that `l2sync init` writes."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks import builds
from benchmarks.measure import Result, Sizes
from benchmarks.peers import L2sync, Peer, Unable
from benchmarks.scenarios.base import Scenario, move_into
from benchmarks.stage import Bench, Stage

PACKAGE = "linux-source-6.1"
ARCHIVE = Path(f"/usr/src/{PACKAGE}.tar.xz")
_DIRECTORIES = ("kernel", "fs", "net", "include", "Documentation", "tools")
RATE = 1000.0
_USER = 33
_SPACE = 300 << 20
"""The bytes that one copy takes, in whole pages."""


def unpacked() -> Path:
    """The directories, unpacked into the cache once for each version of the package. Raises Unable."""
    if not ARCHIVE.exists():
        raise Unable(f"not installed: {PACKAGE}; tools/bench --install installs it")

    def unpack(target: Path) -> None:
        members = [f"{PACKAGE}/{name}" for name in _DIRECTORIES]
        subprocess.run(["tar", "-xf", ARCHIVE, "-C", target, "--strip-components=1", *members], check=True)

    return builds.cached(f"{PACKAGE}-{ARCHIVE.stat().st_size}", unpack)


def _directories(sizes: Sizes) -> Sequence[str]:
    return _DIRECTORIES[: max(1, round(len(_DIRECTORIES) * sizes.source_share))]


def _deploy(stage: Stage, scenario: str, release: str, label: str, durable: bool = True) -> Result:
    """A directory with a copy of the source is moved into the tree."""
    result, prepared = stage.result(scenario, label), stage.peer.folder / "prepared"
    (prepared / release).mkdir(parents=True)
    directories = [unpacked() / name for name in _directories(stage.sizes)]
    subprocess.run(["cp", "-a", *directories, prepared / release], check=True)
    sizes = [path.stat().st_size for path in prepared.rglob("*") if path.is_file() and not path.is_symlink()]
    result.payload = sum(sizes)
    stage.touch_memory(_SPACE)
    stage.measure(result, lambda: move_into(prepared, stage.peer.source), prepared=prepared, durable=durable)
    result.figures |= {
        "sender_us_per_file": result.cpu_sender / len(sizes) * 1e6,
        "receiver_us_per_file": result.cpu_worst_receiver / len(sizes) * 1e6,
    }
    return result


def _command(stage: Stage, scenario: str, label: str, *command: str | Path) -> Result:
    """A command runs in the sender's tree. The time begins with the command: a watching tool is at work by its end."""
    result, started = stage.result(scenario, label), list[float]()

    def run() -> None:
        started.append(time.monotonic())
        subprocess.run(command, cwd=stage.peer.source, check=True)

    stage.measure(result, run, [], durable=True)
    result.seconds += result.began - started[0]
    return result


def as_after_init(peer: Peer) -> None:
    if isinstance(peer, L2sync):
        peer.tree_settings = peer.build.initial_tree_settings()


def _on_disk(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    with bench.on_disk().stage(kind, bench.conditions(rate=RATE), before=as_after_init) as stage:
        yield _deploy(stage, "source", "release-1", "first release")
        yield _deploy(stage, "source", "release-2", "equal release")


def _in_memory(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    with bench.stage(kind, bench.conditions(rate=RATE), before=as_after_init) as stage:
        yield _deploy(stage, "source-tmpfs", "release-1", "")


def _release(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    """Both times end when the new paths are visible. Unlike `sync`, that also tells when a watching tool is done."""
    with bench.stage(kind, bench.conditions(rate=RATE), before=as_after_init) as stage:
        yield _deploy(stage, "release", "release-1", "new", durable=False)
        old, expected = stage.peer.source / "release-1", stage.peer.folder / "expected"
        expected.mkdir()
        subprocess.run(["cp", "-a", old, expected / "moved"], check=True)
        stage.touch_memory(_SPACE)
        result = stage.result("release", "renamed")
        stage.measure(result, lambda: old.rename(old.with_name("moved")), prepared=expected)
        yield result


def _without_guard(peer: Peer) -> None:
    as_after_init(peer)
    if isinstance(peer, L2sync):
        peer.tree_settings += "\nmax_delete_percent = 100"


def _commands(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    with bench.on_disk().stage(kind, bench.conditions(rate=RATE), before=_without_guard) as stage:
        yield _deploy(stage, "commands", "release-1", "copy")
        yield _command(stage, "commands", "mv", "mv", "release-1", "moved")
        yield _command(stage, "commands", "chown -R", "chown", "-R", f"{_USER}:{_USER}", "moved")
        yield _command(stage, "commands", "chmod -R", "chmod", "-R", "g+w", "moved")
        yield _command(stage, "commands", "rm -rf", "rm", "-rf", "moved")


def _extracted(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    with bench.on_disk().stage(kind, bench.conditions(rate=RATE), before=as_after_init) as stage:
        archive = stage.peer.folder / "release.tar"
        members = ["-C", str(unpacked()), "--transform=s,^,release/,S", *_directories(stage.sizes)]
        subprocess.run(["tar", "-cf", archive, *members], check=True)
        yield _command(stage, "untar", "", "tar", "-xf", archive)


def _space(sizes: Sizes, receivers: int) -> int:
    return _SPACE * (receivers + 2)


def _space_of_two(sizes: Sizes, receivers: int) -> int:
    return 2 * _space(sizes, receivers)


_ABOUT = "25,000 files of Debian's Linux source"
SOURCE = Scenario("source", f"{_ABOUT} on a disk, then an equal copy, at 1 Gbit/s", lambda *_: 0, play=_on_disk)
SOURCE_TMPFS = Scenario("source-tmpfs", f"{_ABOUT} in memory, at 1 Gbit/s", _space, play=_in_memory)
RELEASE = Scenario("release", f"{_ABOUT} in memory, then renamed, until visible", _space_of_two, play=_release)
COMMANDS = Scenario("commands", f"{_ABOUT}, then mv, chown -R, chmod -R and rm -rf", lambda *_: 0, play=_commands)
UNTAR = Scenario("untar", f"{_ABOUT}, written into the tree by tar x", lambda *_: 0, play=_extracted)
