"""An application killed before a system call, or refused one: each file is old or new, whole, and a restart converges.

A share of the calls; ``python -m tests.system.store.injection`` tries every one.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from . import injected_looks
from .injection import ERRORS, Call, Trial, calls, counted, failed_at, killed_at, trial

pytestmark = [pytest.mark.root, pytest.mark.slow]

CHANGING = {
    "rename", "renameat", "renameat2", "unlink", "unlinkat", "rmdir", "mkdir", "mkdirat", "link", "linkat", "symlink",
    "symlinkat", "chmod", "fchmod", "fchmodat", "chown", "fchown", "fchownat", "utimensat", "ftruncate", "fdatasync",
    "fsync", "syncfs",
}  # fmt: skip
"""Between any two of these, what a crash leaves differs; between other calls it does not."""


@pytest.fixture(scope="module")
def when_restarted() -> list[Call]:
    return calls(restarted=True)


@pytest.fixture(scope="module")
def when_running() -> list[Call]:
    return calls(restarted=False)


@pytest.mark.parametrize("share", range(4))
def test_a_kill_before_a_call_leaves_each_file_old_or_new(when_restarted: list[Call], share: int) -> None:
    changing = [call for call in when_restarted if call.name in CHANGING]
    assert len(changing) > 40
    for call in changing[share::12]:
        assert killed_at(call) == (True, []), call


@pytest.mark.parametrize("error", ERRORS)
def test_an_error_in_place_of_a_call_leaves_each_file_old_or_new(when_running: list[Call], error: str) -> None:
    at = ERRORS.index(error)
    changing = [call for call in when_running if call.name in CHANGING][at :: 4 * len(ERRORS)]
    others = [call for call in when_running if call.name not in CHANGING][11 * at :: 20 * len(ERRORS)]
    for call in changing + others:
        assert failed_at(error, call) == (True, []), call


def test_what_is_counted_is_what_is_injected(tmp_path: Path) -> None:
    """Given an act of two calls of a name, when the third is to be refused, then nothing is taken for tried."""
    trace = tmp_path / "trace"

    def act() -> bool:
        return len([os.stat(tmp_path), os.stat(tmp_path)]) == 2

    assert trial(act, trace) == Trial(0, False)
    call = counted(trace)[0].name  # it depends on the C library that Python was built for
    assert call in ("stat", "newfstatat") and counted(trace) == [Call(call, 1), Call(call, 2)]
    assert trial(act, trace, f"{call}:signal=KILL:when=2") == Trial(-9, True)
    assert trial(act, trace, f"{call}:signal=KILL:when=3") == Trial(0, False)
    assert trial(act, trace, f"{call}:error=EIO:when=2") == Trial(70, True)
    assert trial(act, trace, f"{call}:error=EIO:when=3") == Trial(0, False)


@pytest.mark.parametrize("whole", [True, False])
@pytest.mark.parametrize("error", injected_looks.ERRORS)
def test_what_a_look_tells_is_true_whatever_call_of_it_fails(error: str, whole: bool) -> None:
    """Given a changed tree, when a call of a look fails, then nothing untrue is told, and later looks find the rest."""
    tried = injected_looks.calls(whole)
    assert len(tried) > 200
    for call in tried[injected_looks.ERRORS.index(error) :: 40]:
        assert injected_looks.failed_at(error, whole, call) == (True, []), call
