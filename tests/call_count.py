"""Counts function calls: a measure of work that doesn't depend on the machine's load."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from types import FrameType

from l2sync.store.fs.bind_mounts import BindMounts
from l2sync.store.fs.mount_table import mount_points


def count_calls(work: Callable[[], object]) -> int:
    """The calls that ``work`` makes in this thread, of Python and built-in functions. System calls are among them.

    A read of the mount table counts as one call: a store reads it after a mount by any process, such as another test.
    So does a search for bind mounts, whose work depends on the clock and on all processes of the host.
    """
    calls, reading = 0, False

    def count(frame: FrameType, event: str, argument: object) -> None:
        nonlocal calls, reading
        calls += not reading and event in ("call", "c_call")
        if frame.f_code is mount_points.__code__ or frame.f_code is BindMounts.read.__code__:
            reading = event != "return"

    before, collects = sys.getprofile(), gc.isenabled()
    gc.disable()  # a collection would run the finalizers of earlier tests' objects
    sys.setprofile(count)
    try:
        work()
    finally:
        sys.setprofile(before)
        if collects:
            gc.enable()
    return calls
