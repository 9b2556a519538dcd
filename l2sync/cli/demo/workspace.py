"""The directory of a demonstration, and the removal of all that belongs to it: processes, namespaces and files.

A cleaner process removes them as soon as the command has ended, so that SIGKILL leaves nothing either. If the cleaner
is killed too, the user's next demonstration does it.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say
from l2sync.schema.wording import amount

from .lab import remove_labs

DISK = Path("/var/tmp")
MEMORY = Path("/dev/shm")
_PREFIX = "l2sync-demo-"
_LOGS = "logs"
_KEPT = "kept"
_VARIABLE = "L2SYNC_DEMO"
"""Names the directory in the environment of each process that a demonstration starts."""
_KILL_TIMEOUT_S = 30.0


def choose_place(size: int, keep: bool) -> Path:
    """Where ``size`` bytes fit: in memory, which is faster, unless they are to stay. Raises Failure."""
    with contextlib.suppress(OSError):
        spare = min(shutil.disk_usage(MEMORY).free, _available_memory() // 2)
        if not keep and size <= spare and os.access(MEMORY, os.W_OK):
            return MEMORY
    if size > shutil.disk_usage(DISK).free:
        raise Failure(f"the trees ({amount(size)}) do not fit into {DISK}; choose a smaller --tree, or fewer --nodes")
    return DISK


@contextlib.contextmanager
def workspace(place: Path, keep: bool) -> Iterator[Path]:
    """A private directory. It goes at the end with all processes, unless ``keep`` is set and there was no error."""
    remove_leftovers(kept=False)
    folder = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir=place))
    cleaner, pipe = _start_cleaner(folder)
    os.environ[_VARIABLE] = str(folder)
    try:
        yield folder
        if keep:
            (folder / _KEPT).touch()
    finally:
        del os.environ[_VARIABLE]
        os.close(pipe)
        if not (folder / _KEPT).exists():
            with contextlib.suppress(OSError):  # nobody may be reading any more
                say(f"removing {folder}", err=True)
        with contextlib.suppress(ChildProcessError):  # SIGCHLD may be ignored
            os.waitpid(cleaner, 0)


def make_log_folder() -> Path:
    """A private directory for the logs of a failed demonstration. It stays until `--remove`."""
    return Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{_LOGS}-", dir=DISK))


def remove_leftovers(kept: bool) -> list[Path]:
    """Remove this user's demonstrations whose command has ended; returns their directories.

    ``kept``: also those of --keep, and the logs of failed ones.
    """
    removed = []
    for folder in sorted(path for place in (DISK, MEMORY) for path in place.glob(f"{_PREFIX}*-*")):
        with contextlib.suppress(FileNotFoundError):  # another demonstration was faster
            if folder.lstat().st_uid != os.geteuid() or folder.is_symlink():
                continue
            pid = _pid(folder)
            ended = pid.isdigit() and not Path("/proc", pid).exists()
            if (kept and (ended or pid == _LOGS)) or (ended and not (folder / _KEPT).exists()):
                _remove(folder)
                removed.append(folder)
    return removed


def _start_cleaner(folder: Path) -> tuple[int, int]:
    """Fork a process that removes everything when a pipe is closed; returns its id and that pipe."""
    reader, writer = os.pipe()
    if pid := os.fork():
        os.close(reader)
        return pid, writer
    try:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        os.setsid()
        os.close(writer)
        os.read(reader, 1)
        if not (folder / _KEPT).exists():
            _remove(folder)
            if os.geteuid() == 0:
                remove_labs(int(_pid(folder)))
    finally:
        os._exit(0)


def _remove(folder: Path) -> None:
    deadline = time.monotonic() + _KILL_TIMEOUT_S
    while (pids := _processes(folder)) and time.monotonic() < deadline:
        for pid in pids:
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.05)
    shutil.rmtree(folder, ignore_errors=True)
    if os.geteuid() != 0 and folder.exists():  # the tree has read-only directories
        for parent, names, _ in os.walk(folder):
            for path in (Path(parent, name) for name in names):
                if not path.is_symlink():
                    path.chmod(0o700)
        shutil.rmtree(folder, ignore_errors=True)


def _processes(folder: Path) -> list[int]:
    """The running processes of a demonstration."""
    mark, found = os.fsencode(f"{_VARIABLE}={folder}"), []
    for file in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            if mark in (file / "environ").read_bytes().split(b"\0"):
                found.append(int(file.name))
    return found


def _pid(folder: Path) -> str:
    return folder.name.removeprefix(_PREFIX).partition("-")[0]


def _available_memory() -> int:
    lines = Path("/proc/meminfo").read_text().splitlines()
    return sum(int(line.split()[1]) << 10 for line in lines if line.startswith("MemAvailable:"))
