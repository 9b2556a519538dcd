"""Closes file descriptors in time. If one is closed too early, its number soon belongs to another file."""

from __future__ import annotations

import contextlib
import os
import threading


class Descriptor(int):
    """A file descriptor that is closed when the last reference to this object goes, and never before.

    It can be used like the number. But don't close it by `os.close`, and don't keep `int` of it: that number doesn't
    hold the file open.
    """

    __slots__ = ()

    def __del__(self) -> None:
        try:
            os.close(self)
        except OSError:
            return


def close_in_background(fd: int) -> None:
    """Close the last descriptor of a removed file without waiting: to free 1 GiB can take a second."""
    try:
        threading.Thread(target=_close, args=(fd,), name="l2sync-free", daemon=True).start()
    except RuntimeError:  # the limit of threads is reached
        _close(fd)


def _close(fd: int) -> None:
    with contextlib.suppress(OSError):
        os.close(fd)


class opened:  # noqa: N801 - as `contextlib.closing`. A generator would cost more than the system calls
    """Close a file descriptor at the end of the block: ``with opened(os.open(...)) as fd:``."""

    __slots__ = ("_fd",)

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def __enter__(self) -> int:
        return self._fd

    def __exit__(self, *_: object) -> None:
        os.close(self._fd)
