"""Settings of the memory allocator and the garbage collector that keep the process small.

A sync moves hundreds of megabytes through the process, and glibc would keep a good part of them. With another C library
the settings for the allocator have no effect.
"""

from __future__ import annotations

import ctypes
import gc

import trio

from .coalesced_timers import CoalescedTimers

# malloc.h
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8
_LARGE = 1 << 20
"""Blocks from this size on (bytes) get their own mapping. A generation (512 KiB) is smaller on purpose: the kernel
would clear new pages for each one."""
_SPARE = 16 << 20
"""Free bytes that stay at the end of the heap until the next `give_back`."""
_EVERY_S = 15.0
_COLLECT_AFTER = 100_000
"""The garbage collector runs after so many new containers. One wake-up makes some hundreds, and none in a cycle."""


def tame_allocator() -> None:
    """Limit the number of arenas, and map large blocks, which are then returned at once. Call it before any thread."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_M_ARENA_MAX, 2)
        mallopt(_M_MMAP_THRESHOLD, _LARGE)
        mallopt(_M_TRIM_THRESHOLD, _SPARE)


def tame_collector() -> None:
    """Exclude all objects of the start from garbage collection, and collect the others less often."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(_COLLECT_AFTER, 10, 10)


async def give_back(coalesced_timers: CoalescedTimers) -> None:
    """Return free memory to the system from time to time, until cancelled."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    while trim is not None:
        await coalesced_timers.sleep(_EVERY_S)
        await trio.to_thread.run_sync(trim, 0)
