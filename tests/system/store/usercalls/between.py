"""Letting a user act between any two system calls of this thread: what `between.c` does, told in Python."""

from __future__ import annotations

import contextlib
import ctypes
import gc
import os
import platform
import subprocess
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

from .world import HEAD, USER

_ACTS, HUNTS = 4096, 8
SWAP, MOVE, LINK, SYMLINK, CHMOD, READ, HOLD, TOUCH = 0, 2, 3, 4, 8, 11, 12, 13
"""Kinds of acts, as `between.c` numbers them."""
_SOURCE = Path(__file__).with_name("between.c")
_KINDS = (
    "exchanges {} with {}",
    "exchanges {} with {} again",
    "moves {} to {}",
    "links {} to {}",
    "puts a symbolic link to {} at {}",
    "removes {}",
    "creates {}",
    "writes to {}",
    "gives {} the mode {mode:o}",
    "makes the directory {}",
    "makes the pipe {}",
    "reads {}",
    "opens {} to write to it later",
    "touches {}",
)


class _Act(ctypes.Structure):
    _fields_ = (
        ("after", ctypes.c_int32),
        ("call", ctypes.c_int16),
        ("kind", ctypes.c_int16),
        ("one", ctypes.c_int16),
        ("other", ctypes.c_int16),
        ("result", ctypes.c_int32),
        ("mode", ctypes.c_int32),
        ("head", ctypes.c_char * (HEAD + 1)),
    )


class _Log(ctypes.Structure):
    _fields_ = (("done", ctypes.c_int32), ("acts", _Act * _ACTS))


class Act(NamedTuple):
    """What the user did after which of the agent's calls."""

    after: int
    call: int
    text: str
    error: int
    read: bytes
    spoiled: bytes
    """What was in a file that he removed, replaced or opened to write to it."""

    def __str__(self) -> str:
        came = f"error {self.error}" if self.error else "done"
        return f"after call {self.after} (number {self.call}) he {self.text}: {came}"


class CannotAct(Exception):
    """This kernel does not let system calls be stopped, or the agent has made one that cannot be."""


@cache
def _library(place: str) -> ctypes.CDLL:
    """Built anew in a directory of this run's; the calls of this thread can be stopped from now on."""
    if platform.machine() != "x86_64":
        raise CannotAct("system calls can be stopped on x86-64 only")
    built = Path(place, "between.so")
    subprocess.run(["gcc", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", built, _SOURCE], check=True)
    library = ctypes.CDLL(str(built))
    if error := library.begin():
        raise CannotAct(f"system calls cannot be stopped: {os.strerror(error)} (Linux 5.11 and later can)")
    return library


class Acting:
    """What came of it, when it is over."""

    def __init__(self) -> None:
        self.calls = 0
        self.acts: list[Act] = []


class Hunt(NamedTuple):
    """When calls have named ``prey`` so many ``times``, and some ``later``, he does something with it and another name.

    ``times`` -1: at the beginning.
    Names are numbers of his table.
    """

    prey: int
    other: int
    kind: int
    mode: int
    times: int
    later: int


class Habit(NamedTuple):
    """Which names he knows, and how busy he is. Paths from the working directory; he can reach the first ``near``."""

    names: Sequence[str]
    near: int
    chance: int
    """After so many of 10,000 calls he does something."""
    moments: int
    """So many times at the most."""
    hunts: Sequence[Hunt] = ()
    """Besides; eight at the most."""


@contextlib.contextmanager
def acting(place: str, seed: int, habit: Habit, last: int = 0) -> Iterator[Acting]:
    """Within it the user acts, as the seed says. ``last``: the process is killed before that call."""
    library, result, names = _library(place), Acting(), habit.names
    table = (ctypes.c_char_p * len(names))(*(os.fsencode(name) for name in names))
    gc.collect(0)
    gc.disable()  # it closes files when it likes
    for number in range(HUNTS):
        library.let_hunt(number, *(habit.hunts[number] if number < len(habit.hunts) else (0,) * 6))
    library.let_act(ctypes.c_uint64(seed), USER, table, len(names), habit.near, habit.chance, habit.moments, last)
    try:
        yield result
    finally:
        result.calls = library.end_acting()
        gc.enable()
        result.acts = told(place, names)
        if result.calls < 0:
            raise CannotAct(f"the agent made the system call {-result.calls}, around which nobody can act")


def told(place: str, names: Sequence[str]) -> list[Act]:
    """What he has done since he was last let act, in this process or in one that was killed."""
    log, result = _Log.from_address(ctypes.c_void_p.in_dll(_library(place), "record").value or 0), []
    for act in log.acts[: log.done]:
        text = _KINDS[act.kind].format(names[act.one], names[act.other], mode=act.mode)
        read, spoiled = (bytes(act.head)[: max(act.result, 0)], b"") if act.kind == READ else (b"", bytes(act.head))
        result.append(Act(act.after, act.call, text, max(-act.result, 0), read, spoiled))
    return result


def killed(place: str, seed: int, habit: Habit, last: int, work: Callable[[], object]) -> list[Act]:
    """Have a child do some work, with the user acting, and kill it before a call; what he did. Raises CannotAct."""
    library = _library(place)
    child = os.fork()
    if child == 0:
        with contextlib.suppress(BaseException):
            library.begin()  # a child's calls are not stopped of themselves
            with acting(place, seed, habit, last):
                work()
        os._exit(0)
    os.waitpid(child, 0)
    return told(place, habit.names)
