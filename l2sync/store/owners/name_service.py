"""Asks the name service (NSS) for users and groups, in threads: a directory server may take any time.

It calls libc itself, because `pwd` and `grp` raise the same KeyError for an error as for a missing account. Other
modules use only `start` and `wait`, so a simulation can replace those.
"""

from __future__ import annotations

import ctypes
import errno
import os
import threading
import time
from concurrent import futures
from typing import NamedTuple, TypeAlias

from l2sync.base.time_units import SECOND
from l2sync.modtree import Account, AccountKind

MAX_THREADS = 32
"""The most look-ups that run in this process. One that hangs can't be cancelled."""
_FIRST_BUFFER, _MAX_BUFFER = 1 << 14, 1 << 26
"""Bytes for the strings of one record. That of a group lists all members."""

_libc = ctypes.CDLL(None)
_free_threads = threading.BoundedSemaphore(MAX_THREADS)


class AccountId(NamedTuple):
    """A user or a group, by this host's id."""

    kind: AccountKind
    number: int


Question: TypeAlias = Account | AccountId


class Answer(NamedTuple):
    """The outcome of a look-up. ``found``: name and id; None if there is no such account, or after an ``error``."""

    found: tuple[bytes, int] | None
    error: str
    at: int
    """When it came (monotonic, ns)."""


class _Record(ctypes.Structure):
    """The start that ``struct passwd`` and ``struct group`` have in common, and room for the rest of either."""

    _fields_ = (
        ("name", ctypes.c_char_p),
        ("password", ctypes.c_char_p),
        ("id", ctypes.c_uint32),
        ("rest", ctypes.c_void_p * 8),
    )


def start(question: Question) -> futures.Future[Answer] | None:
    """Begin a look-up; None if `MAX_THREADS` are running."""
    if not _free_threads.acquire(blocking=False):
        return None
    future = futures.Future[Answer]()

    def run() -> None:
        try:
            answer = look_up(question)
        except Exception as error:  # else the question would count as open for ever
            answer = Answer(None, type(error).__name__, time.monotonic_ns())
        _free_threads.release()
        future.set_result(answer)

    try:
        threading.Thread(target=run, name="l2sync-accounts", daemon=True).start()
    except RuntimeError:  # the service's limit of threads is reached
        run()
    return future


def wait(future: futures.Future[Answer], timeout: int) -> None:
    """Return when a look-up has ended, or after this time (ns)."""
    futures.wait([future], timeout / SECOND)


def look_up(question: Question) -> Answer:
    """Ask in this thread. An id has no name if that name means another id."""
    try:
        found = _call(question)
        if found is not None and isinstance(question, AccountId):
            back = _call(Account(question.kind, found[0]))
            found = found if found[0] and back is not None and back[1] == question.number else None
    except OSError as error:
        return Answer(None, error.strerror or "", time.monotonic_ns())
    return Answer(found, "", time.monotonic_ns())


def _call(question: Question) -> tuple[bytes, int] | None:
    """One call of getpwnam_r(3) or its kin. Raises OSError if the last service in nsswitch.conf has failed."""
    key: bytes | ctypes.c_uint32
    if isinstance(question, Account):
        function, key = _libc.getpwnam_r if question.kind == "user" else _libc.getgrnam_r, question.name
    else:
        function = _libc.getpwuid_r if question.kind == "user" else _libc.getgrgid_r
        key = ctypes.c_uint32(question.number)
    record, result, size = _Record(), ctypes.c_void_p(), _FIRST_BUFFER
    while True:
        buffer = ctypes.create_string_buffer(size)
        code = function(key, ctypes.byref(record), buffer, ctypes.c_size_t(size), ctypes.byref(result))
        if code == 0:
            return (record.name or b"", record.id) if result else None
        if code != errno.ERANGE or size >= _MAX_BUFFER:
            raise OSError(code, os.strerror(code))
        size *= 4
