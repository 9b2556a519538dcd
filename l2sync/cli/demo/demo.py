"""`l2sync demo`: agents on virtual hosts keep a real tree identical, through edits and a crash."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import click

from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import HomePath

from .lab import Lab, LabError, check_prerequisites, sweep
from .one_segment import OneSegment
from .play import PLACE

_PREFIX = "l2sync-demo-"
_KEPT = "kept"


@click.command()
@click.option(
    "--nodes", metavar="N", type=click.IntRange(2, 32), default=4, show_default=True, help="The number of hosts."
)
@click.option(
    "--tree",
    type=HomePath(path_type=Path, exists=True, file_okay=False),
    default=Path("/usr/share/doc"),
    show_default=True,
    help="The directory to copy and keep identical. It is not changed.",
)
@click.option(
    "--segments",
    metavar="N",
    type=click.IntRange(1, 8),
    default=1,
    show_default=True,
    help="The number of Ethernet segments. Slow links join them.",
)
@click.option("--keep", is_flag=True, help="Keep the agents running at the end.")
@click.option("--remove", is_flag=True, help="Only remove what --keep has left.")
def demo(nodes: int, tree: Path, segments: int, keep: bool, remove: bool) -> None:
    """Show l2sync at work on this machine. Needs root.

    Agents run in network namespaces of their own. One of them gets a copy of a directory. Several nodes edit it, and
    one is killed and returns. At the end, the trees are compared. Everything is removed afterwards, also after Ctrl-C.

    With several segments, it shows how gates join them, and what happens when a bridge fails.

    The machine's network and files are not changed.
    """
    if segments > 1 and nodes < 2 * segments:
        raise click.UsageError(f"{segments} segments need {2 * segments} nodes, so that each has a stand-by")
    try:
        check_prerequisites()
        if remove:
            _remove_kept()
            return
        with _folder(keep) as folder:
            if segments > 1:
                _play_joined(folder, tree.resolve(), [len(range(n, nodes, segments)) for n in range(segments)], keep)
            else:
                with Lab(nodes) as lab:
                    OneSegment(lab, folder).play(tree.resolve())
                    if keep:
                        lab.keep()
    except LabError as error:
        raise Failure(str(error).splitlines()) from None
    except OSError as error:
        raise Failure(f"the demonstration failed: {error}") from None
    if keep:
        _tell_kept(folder)


def _play_joined(folder: Path, tree: Path, hosts: list[int], keep: bool) -> None:
    """Show segments with these numbers of hosts."""
    from .joined import DELAY_S, RATE, JoinedSegments
    from .joined_lab import JoinedLab

    with JoinedLab(hosts, delay=DELAY_S, rate=RATE) as lab:
        JoinedSegments(lab, folder).play(tree)
        if keep:
            lab.keep()


@contextlib.contextmanager
def _folder(keep: bool) -> Iterator[Path]:
    """A temporary directory. It is removed at the end, unless ``keep`` is set and there was no error."""
    for left in _left_folders(kept=False):
        _remove_folder(left)
    folder = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir=PLACE))
    done = False
    try:
        yield folder
        done = True
    finally:
        if keep and done:
            (folder / _KEPT).touch()
        else:
            _remove_folder(folder)


def _left_folders(kept: bool) -> list[Path]:
    """Directories of demonstrations that have ended. ``kept``: also those of --keep."""
    found = []
    for folder in sorted(PLACE.glob(f"{_PREFIX}*-*")):
        pid = folder.name.removeprefix(_PREFIX).partition("-")[0]
        if pid.isdigit() and not Path("/proc", pid).exists() and (kept or not (folder / _KEPT).exists()):
            found.append(folder)
    return found


def _remove_folder(folder: Path) -> None:
    # A second Ctrl-C must not stop the removal halfway.
    former = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        with contextlib.suppress(OSError):  # nobody may be reading any more
            say(f"removing {folder}", err=True)
        shutil.rmtree(folder, ignore_errors=True)
    finally:
        signal.signal(signal.SIGINT, former)


def _remove_kept() -> None:
    names = sweep(kept=True)
    folders = _left_folders(kept=True)
    for folder in folders:
        _remove_folder(folder)
    say(f"removed {len(names)} namespaces and {len(folders)} directories")


def _tell_kept(folder: Path) -> None:
    say(
        [
            "",
            f"The agents keep running. Their files are in {folder}. Try:",
            f"    l2sync status --watch --socket {folder}/node1/control.sock",
            f"    touch {folder}/node1/tree/hello && ls -l {folder}/node*/tree/hello",
            f"    tail -f {folder}/node1/log",
            "To end and remove everything: l2sync demo --remove",
        ]
    )
