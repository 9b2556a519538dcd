"""Workloads that write about ten numbered records a second: ``writers.py KIND JOURNAL``, in the root of a tree.

Each checks the data that it finds, and goes on after its last record. The journal lies outside of all trees. It gets a
line ``TOKEN TIME NUMBER`` for the last record found and for each one written, or ``TOKEN TIME failed: REASON``.
"""

from __future__ import annotations

import fcntl
import itertools
import os
import sqlite3
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

QEMU = "qemu-system-x86_64"
_PAUSE_S = 0.1
_SECTOR, _DATA_SECTORS, _STRIDE = 512, 0x8000, 97
_GUEST = bytes.fromhex(
    "31c0 8ed8 8ed0 bc007c fb"  # ds = ss = 0; sp = 0x7c00; sti
    "be007d b442 cd13"  # read sector 1, which begins with the number, to 0x8000
    "66ff060080"  # loop: increment the number
    "6b06008061 25ff7f 050200 a3087d b80043 cd13"  # write it to sector 2 + number * 97 % 0x8000
    "c706087d0100 b80043 cd13"  # and to sector 1
    "b02e e6e9 f4f4"  # print a dot on the debug console; sleep for two ticks of 55 ms
    "ebd5"  # jmp loop
)
_DISK_ADDRESS_PACKET = struct.pack("<HHHHQ", 16, 1, 0x8000, 0, 1)


def prepare(kind: str, tree: Path) -> None:
    """Create the files of a workload. They exist before it starts, because new open files wait for `close_wait_s`."""
    if kind == "log":
        (tree / "log").touch()
    elif kind == "sqlite":
        with closing(sqlite3.connect(tree / "db")) as database:
            database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (n INTEGER PRIMARY KEY, text UNIQUE)")
        (tree / "db-wal").touch()
    else:
        boot = (_GUEST.ljust(0x100, b"\0") + _DISK_ADDRESS_PACKET).ljust(_SECTOR - 2, b"\0") + b"\x55\xaa"
        (tree / "disk").write_bytes(boot + bytes(_SECTOR) + os.urandom(_SECTOR * _DATA_SECTORS))


def _log() -> Iterator[int]:
    found = [int(line) for line in Path("log").read_text().splitlines()]
    assert found == list(range(1, len(found) + 1)), "the log has gaps"
    yield len(found)
    with open("log", "a", buffering=1) as log:
        for number in itertools.count(len(found) + 1):
            log.write(f"{number}\n")
            yield number
            time.sleep(_PAUSE_S)


def _sqlite() -> Iterator[int]:
    database = sqlite3.connect("db", isolation_level=None)
    database.execute("PRAGMA wal_autocheckpoint = 0")  # so that only the -wal file changes, and only grows
    verdict = database.execute("PRAGMA integrity_check").fetchall()
    assert verdict == [("ok",)], f"integrity_check: {verdict}"
    count, last = database.execute("SELECT count(*), coalesce(max(n), 0) FROM t").fetchone()
    assert count == last, "rows are missing"
    yield last
    for number in itertools.count(last + 1):
        database.execute("INSERT INTO t VALUES (?, ?)", (number, os.urandom(50).hex()))
        yield number
        time.sleep(_PAUSE_S)


def _vm() -> Iterator[int]:
    disk = Path("disk").read_bytes()
    (last,) = struct.unpack_from("<I", disk, _SECTOR)
    for number in range(max(1, last - _DATA_SECTORS // 2), last + 1):
        sector = 2 + number * _STRIDE % _DATA_SECTORS
        assert struct.unpack_from("<I", disk, _SECTOR * sector) == (number,), f"the disk lacks write {number}"
    yield last
    options = "-accel tcg -m 16 -nodefaults -display none -debugcon stdio -drive file=disk,format=raw,if=ide"
    # QEMU inherits the journal's lock, so that it counts as an instance by itself.
    guest = subprocess.Popen(
        [QEMU, *options.split()], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, close_fds=False
    )
    assert guest.stdout is not None
    while guest.stdout.read(1):
        last += 1
        yield last


WRITERS = {"log": _log, "sqlite": _sqlite, "vm": _vm}


def main() -> None:
    kind, token = sys.argv[1], os.environ["L2SYNC_TOKEN"]
    with open(sys.argv[2], "a", buffering=1) as journal:
        try:
            fcntl.flock(journal, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.set_inheritable(journal.fileno(), True)
            for number in WRITERS[kind]():
                journal.write(f"{token} {time.monotonic()} {number}\n")
        except Exception as error:
            reason = "it runs twice" if isinstance(error, BlockingIOError) else repr(error)
            journal.write(f"{token} {time.monotonic()} failed: {reason}\n")
            raise


if __name__ == "__main__":
    main()
