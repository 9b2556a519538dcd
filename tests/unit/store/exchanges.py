"""Helpers for tests in which a user puts another inode where the agent has just looked.

Every act here is one that the user of number `USER` may do: names in directories of his own, whatever stands there.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.store.commit import precondition
from l2sync.store.commit.link_plan import LinkPlan
from l2sync.store.commit.unshare import SharedInodes
from l2sync.store.fs.openat import RENAME_EXCHANGE, rename_beneath
from tests.rig.replica import Replica

Pair = tuple[Replica, Replica]
USER = 12345


def exchange(one: Path, other: Path) -> None:
    rename_beneath(os.fsencode(one), -100, os.fsencode(other), -100, RENAME_EXCHANGE)


def looks(path: Path) -> tuple[int, int, int, int, int]:
    """All of an inode that a user must not be able to change."""
    status = os.lstat(path)
    return status.st_ino, status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns


def twin(file: Path, content: str, like: Path) -> None:
    """Another file that looks to stat as one does, but for its inode."""
    status = os.stat(like)
    file.write_text(content)
    os.chmod(file, stat.S_IMODE(status.st_mode))
    os.chown(file, status.st_uid, status.st_gid)
    os.utime(file, ns=(status.st_mtime_ns, status.st_mtime_ns))


def private(root: Path) -> None:
    """In a directory that only root may enter is what anybody might read; and the user's directory looks like it."""
    for top, owner, mode in (("roots", 0, 0o700), ("mine", USER, 0o755)):
        (root / "D" / top / "sub").mkdir(parents=True)
        (root / "D" / top / "sub" / "f").write_text("root's own" if owner == 0 else "f")
        os.chown(root / "D" / top, owner, owner)
        os.chmod(root / "D" / top, mode)
    os.chown(root / "D", USER, USER)


def after_the_look(monkeypatch: pytest.MonkeyPatch, path: bytes, user: Callable[[], object]) -> None:
    """Let the user act once, as soon as what stands at ``path`` has been judged."""
    real, left = precondition.PreconditionCheck.verdict, [user]

    def verdict(self: precondition.PreconditionCheck, job: precondition.Job) -> precondition.Precondition:
        found = real(self, job)
        if job.path == path and left:
            left.pop()()
        return found

    monkeypatch.setattr(precondition.PreconditionCheck, "verdict", verdict)


def amid_the_commit(monkeypatch: pytest.MonkeyPatch, user: Callable[[], object]) -> None:
    """Let the user act when new files are in place, but no hard link is, and directories lack their attributes."""
    left = [user]

    def after_the_user(real: Callable[..., object]) -> Callable[..., object]:
        def step(*args: object) -> object:
            if left:
                left.pop()()
            return real(*args)

        return step

    monkeypatch.setattr(LinkPlan, "joined", after_the_user(LinkPlan.joined))
    monkeypatch.setattr(SharedInodes, "separate", after_the_user(SharedInodes.separate))


class Crash(BaseException):
    """The process dies."""
