"""Without a bind mount, no old file ever counts as written to, and none is left behind."""

from __future__ import annotations

import contextlib
import os
import random

import pytest

from l2sync.base.time_units import DAY
from l2sync.store.history.restore_directories import CannotRestore
from tests.system.store.test_late_mounts import left_over
from tests.system.store.test_mounted_files import notices

pytestmark = pytest.mark.root
ON_PEER = ("write", "write", "write", "remove", "rename", "link", "chmod", "touch")
HERE = ("edit", "restore", "restart", "restart", "check", "open", "close")


def act_on_peer(act, file, other, text, has_one_time):
    if act == "write":
        file.write_text(text)
        if has_one_time:
            os.utime(file, (5, 5))
    elif act == "remove":
        file.unlink()
    elif act == "rename":
        file.rename(other)
    elif act == "link" and file.exists():
        other.unlink(missing_ok=True)
        other.hardlink_to(file)
    elif act == "chmod":
        file.chmod(file.stat().st_mode ^ 0o040)
    elif act == "touch":
        os.utime(file)


@pytest.mark.parametrize("seed", range(24))
def test_random_changes_with_readers_and_restarts(replica, seed):
    draw, readers = random.Random(seed), []
    a, b = replica("a"), replica("b", keep_versions_ns=draw.choice([0, DAY]))
    with contextlib.ExitStack() as stack:
        for step in range(45):
            act, (name, other) = draw.choice(ON_PEER + HERE), draw.sample("pqr", 2)
            text = f"{step:05}" + draw.choice(["", "x"])
            with contextlib.suppress(FileNotFoundError, CannotRestore):
                if act in ON_PEER:
                    act_on_peer(act, a.root / name, a.root / other, text, seed % 2)
                    b.mirror(a)
                elif act in ("edit", "restore"):
                    (b.root / name).write_text(text) if act == "edit" else b.store.history.restore(name.encode(), None)
                    a.mirror(b)
                elif act == "open":
                    readers.append(stack.enter_context(open(b.root / name)))
            if act == "close" and readers:
                readers.pop(0).close()
            elif act == "restart":
                b.reopen()
            elif act == "check":
                assert notices(b) == [], step
    assert notices(b) == notices(b) == [] and not left_over(b)
