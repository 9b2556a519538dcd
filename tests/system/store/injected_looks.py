"""Looks at a tree while strace fails a system call: whatever is told is true, and later looks find the rest."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from l2sync.modtree import Observation, TreePath, chunk_hash
from l2sync.store import Paused, TreeOptions
from tests.rig.replica import Replica

from .injection import Call, Verdict, counted, look, make_new, make_old, trial

ERRORS = ("EIO", "EMFILE", "ENOMEM", "EACCES", "ESTALE")
TOUCHED = (
    "replaced renamed deleted mode gone gone/file kept kept/renamed moved kept/moved kept/moved/deep fresh link kind "
    "kind/inside pair3 large"
)
"""What a watcher tells of the changes."""
_LOOKS = 6
"""After so many, all has been found: what cannot be read is tried again by each look at the whole tree."""


@contextlib.contextmanager
def changed() -> Iterator[Replica]:
    """A tree that has changed since it was looked at, in memory."""
    place = Path(tempfile.mkdtemp(prefix="l2s-inject-", dir="/dev/shm"))
    try:
        made = Replica(place, "tree", TreeOptions())
        make_old(made.root)
        made.scan()
        make_new(made.root)
        yield made
        made.store.close()
    finally:
        shutil.rmtree(place, ignore_errors=True)


def untrue(root: Path, told: Iterable[Observation]) -> list[str]:
    """What of that is not as it was told; directories' times may change."""
    return [f"not as it is on disk: {seen.path!r}, {seen.kind.name}" for seen in told if not _is_true(root, seen)]


def _is_true(root: Path, seen: Observation) -> bool:
    """A look may make fewer calls than were counted. Then the one call that fails is ours, so two of three count."""
    matched = 0
    for _ in range(3):
        with contextlib.suppress(OSError):
            matched += _matches(root, seen)
    return matched >= 2


def _matches(root: Path, seen: Observation) -> bool:
    path = root / os.fsdecode(seen.path)
    if seen.deleted or not os.path.lexists(path):
        return seen.deleted and not os.path.lexists(path)
    status = path.lstat()
    if status.st_mode & 0o7777 != seen.mode or (status.st_uid, status.st_gid) != (seen.uid, seen.gid):
        return False
    if path.is_symlink():
        return os.fsencode(os.readlink(path)) == seen.target
    if path.is_dir():
        return seen.kind.name == "DIR"
    data, at = path.read_bytes(), 0
    for chunk in seen.chunk_list():
        if chunk_hash(data[at : at + chunk.length]) != chunk.hash:
            return False
        at += chunk.length
    return at == len(data) == seen.size and status.st_mtime_ns == seen.mtime_ns


def scan(made: Replica, whole: bool) -> list[Observation]:
    """One look. Raises Paused."""
    return made.store.scan(None if whole else [TreePath(path.encode()) for path in TOUCHED.split()])


def looked(made: Replica, whole: bool) -> list[str]:
    """One look, and what is untrue of what it tells. Raises Paused."""
    told = scan(made, whole)
    wrong = untrue(made.root, told)
    made.take(told)
    return wrong


def all_found(made: Replica) -> list[str]:
    """What is wrong once nothing fails any more."""
    wrong = []
    for _ in range(_LOOKS):
        with contextlib.suppress(Paused):
            if made.store.health() is None:
                wrong += looked(made, whole=True)
    alive = {path for path, entry in made.entries.items() if path and not entry.deleted}
    there = {os.fsencode(path) for path in look(made.root)}
    wrong += [f"not as it is on disk in the end: {path!r}" for path in sorted(alive ^ there)]
    wrong += untrue(made.root, (entry for path, entry in made.entries.items() if path in alive))
    return wrong + [f"cannot be looked at: {path!r}, {why}" for path, why in made.store.unreadable.items()]


def calls(whole: bool) -> list[Call]:
    """The calls that a look makes each time. A slow one also repeats the probes of the file system."""
    again = set(_traced(whole))
    return [call for call in _traced(whole) if call in again]


def _traced(whole: bool) -> list[Call]:
    with changed() as made:
        trace = made.state / "trace"
        assert trial(lambda: bool(scan(made, whole)), trace).code == 0
        return counted(trace)


def failed_at(error: str, whole: bool, call: Call) -> Verdict:
    """Fail a call of a look, which then goes on, and look again."""
    with changed() as made:

        def act() -> bool:
            wrong = []
            with contextlib.suppress(Paused):
                wrong = looked(made, whole)
            wrong += all_found(made)
            (made.state / "wrong").write_text("\n".join(wrong))
            return not wrong

        code, came = trial(act, made.state / "trace", f"{call.name}:error={error}:when={call.nth}")
        told = made.state / "wrong"
        wrong = told.read_text().splitlines() if told.exists() else []
        return Verdict(came, wrong or ([] if code == 0 else [f"ended with {code}"]))
