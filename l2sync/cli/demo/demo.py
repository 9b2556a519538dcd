"""`l2sync demo`: agents on virtual hosts keep a real tree identical, through edits and a crash."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import socket
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import click

import l2sync
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import missing_package
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import HomePath
from l2sync.client.errors import AgentError

from .joined import DELAY_S, RATE, JoinedSegments
from .joined_lab import JoinedLab
from .lab import Lab, LabError, check_programs, sweep
from .one_segment import OneSegment
from .play import Play
from .report import failure_report
from .source import DEFAULT_TREE, Source, sample, whole
from .user_namespace import enter_user_namespace, is_privileged
from .web import GATE_PORT, open_port, publish, watch
from .workspace import choose_place, remove_leftovers, workspace

_SPARE_PER_NODE = 96 << 20
"""Bytes for a node's state and the files that the demonstration adds."""
_TUN = "/dev/net/tun"


@click.command()
@click.option(
    "--nodes", metavar="N", type=click.IntRange(2, 32), default=4, show_default=True, help="The number of hosts."
)
@click.option(
    "--tree",
    type=HomePath(path_type=Path, exists=True, file_okay=False),
    help=f"The directory to copy and keep identical. It is not changed. Default: a sample of {DEFAULT_TREE}.",
)
@click.option(
    "--segments",
    metavar="N",
    type=click.IntRange(1, 8),
    default=1,
    show_default=True,
    help="The number of Ethernet segments. Slow links join them.",
)
@click.option("--web", is_flag=True, help="At the end, print the address of the web UI, and run until Ctrl-C.")
@click.option(
    "--port",
    metavar="N",
    type=click.IntRange(1, 65535),
    help="With --web: its port on 127.0.0.1. Default: a free one.",
)
@click.option("--keep", is_flag=True, help="Keep the agents running at the end.")
@click.option("--remove", is_flag=True, help="Only remove what --keep has left, and the logs of failed runs.")
def demo(nodes: int, tree: Path | None, segments: int, web: bool, port: int | None, keep: bool, remove: bool) -> None:
    """Show l2sync at work on this machine. Needs no root.

    Agents run in network namespaces of their own. One of them gets a copy of a directory. Several hosts edit it, and
    one is killed and returns. At the end, the trees are compared. Everything is removed afterwards, also after Ctrl-C.

    With several segments, it shows how gates join them, and what happens when a bridge fails.

    The machine's network and files are not changed.
    \f
    It needs `ip` and `tc` (iproute2), and uses rsync for a second comparison if that is installed. `--web` and
    `--segments` need the gate's packages, and `--segments` needs access to /dev/net/tun.

    Without root, it enters a user namespace, and all copies belong to the user. Where those are forbidden, as on Ubuntu
    24.04 and in Docker by default, it says what to do. The trees are in /dev/shm; with `--keep`, or if memory is short,
    in /var/tmp.

    The address of the web UI contains a token with the role `operate`. Without it, no user of the machine has access.

    If the demo fails, it prints each agent's status and the errors in its log, and keeps the logs in /var/tmp.
    """
    if segments > 1 and nodes < 2 * segments:
        raise click.UsageError(f"{segments} segments need {2 * segments} nodes, so that each has a stand-by")
    if port is not None and not web:
        raise click.UsageError("--port needs --web")
    if port == GATE_PORT:
        raise click.UsageError(f"--port {port} is where commands look for this host's real gate; choose another one")
    os.environ["PATH"] = os.environ.get("PATH", os.defpath) + ":/usr/sbin:/sbin"  # users lack these on Debian
    try:
        if remove:
            _remove_kept()
            return
        _check_needs(web, segments)
        source = sample(DEFAULT_TREE) if tree is None else whole(tree.resolve())
        place = choose_place(nodes * (source.size + _SPARE_PER_NODE), keep)
        with workspace(place, keep) as folder, open_port(port) if web else contextlib.nullcontext() as listener:
            _run(folder, source, [len(range(n, nodes, segments)) for n in range(segments)], listener, keep)
    except LabError as error:
        raise Failure(str(error).splitlines()) from None
    except BrokenPipeError:
        raise
    except OSError as error:
        raise Failure(f"the demonstration failed: {error}") from None


def _check_needs(web: bool, segments: int) -> None:
    """Check what would otherwise fail halfway. Raises Failure and LabError."""
    check_programs()
    if web or segments > 1:
        for name in ("starlette", "hypercorn", "httpx2", "prometheus_client", "zmq"):
            if find_spec(name) is None:
                raise missing_package(ModuleNotFoundError(name=name))
    if segments > 1 and not os.access(_TUN, os.R_OK | os.W_OK):
        remedy = "run the demo with sudo" if os.path.exists(_TUN) else "run `sudo modprobe tun`"
        raise Failure(f"the links between segments need access to {_TUN}: {remedy}, or omit --segments", Code.CONFIG)


def _run(folder: Path, source: Source, hosts: list[int], listener: socket.socket | None, keep: bool) -> None:
    """Show segments with these numbers of hosts. ``listener``: the socket for the web UI."""
    program = _program()
    # `python -m` imports from the working directory, to which other users may be able to write.
    os.chdir(Path(l2sync.__file__).parents[1])
    if not (privileged := is_privileged()):
        enter_user_namespace()
    with Lab(hosts[0]) if len(hosts) == 1 else JoinedLab(hosts, delay=DELAY_S, rate=RATE) as lab:
        play = OneSegment(lab, folder) if isinstance(lab, Lab) else JoinedSegments(lab, folder)
        play.nodes[0].listener = listener
        with _reporting(play):
            play.copy(source, owners=privileged)
            play.play(source.size)
            if listener is not None:
                say(["", f"The web UI of node1: {publish(play.nodes[0])}"])
            if keep:
                _suggest(play, program, f"To end and remove everything: {program} demo --remove")
                lab.keep()
            elif listener is not None:
                _suggest(play, program, "Ctrl-C ends and removes everything.")
                watch(play.nodes)


@contextlib.contextmanager
def _reporting(play: Play) -> Iterator[None]:
    """Add the agents' status and logs to a failure, while they still run."""
    try:
        yield
    except BrokenPipeError:
        raise
    except (Failure, LabError, AgentError, OSError) as error:
        raise Failure([*str(error).splitlines(), *failure_report(play.nodes)]) from None


def _remove_kept() -> None:
    names = sweep(kept=True) if is_privileged() else []  # those in a user namespace end with their processes
    folders = remove_leftovers(kept=True)
    say(f"removed {len(names)} namespaces and {len(folders)} directories")


def _program() -> str:
    """How the user can call this command: that of a checkout is not in PATH."""
    own = os.path.abspath(sys.argv[0])
    if os.path.basename(own) != "l2sync":
        return shlex.join([sys.executable, "-m", "l2sync.cli"])
    return "l2sync" if os.path.realpath(shutil.which("l2sync") or "/") == os.path.realpath(own) else shlex.quote(own)


def _suggest(play: Play, program: str, last: str) -> None:
    first = play.nodes[0]
    say(
        [
            "",
            "The agents keep running. Edit files in any of their trees:",
            *(f"    {node.tree}" for node in play.nodes),
            "Try:",
            f"    touch {first.tree}/hello; sleep 1; ls -l {play.folder}/node*/tree/hello",
            f"    {program} status --watch --socket {first.socket}",
            f"    tail -f {first.log}",
            last,
        ]
    )
