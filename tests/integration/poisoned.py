"""An agent with bugs: files of some names make it fail, or kill it. Run as `l2sync` is."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable
from typing import Any

from l2sync.cli.main import main
from l2sync.modtree import Entry, Observation
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.store.scan import small_file_reader
from l2sync.store.scan.scanner import Scanner

_compare, _scan_files, _observe = Scanner.compare, small_file_reader.scan_files, SharedTree.observe


def fail_at(path: bytes) -> None:
    """Scanning fails at one file, and ends the process at another."""
    if path.endswith(b"kills"):
        os.kill(os.getpid(), signal.SIGKILL)
    if path.endswith(b"raises"):
        raise OverflowError("int too big to convert")


def compare(self: Scanner, path: bytes, *arguments: Any) -> None:
    fail_at(path)
    _compare(self, path, *arguments)


def scan_files(directory: int, names: list[bytes], *arguments: Any) -> Any:
    for name in names:
        fail_at(name)
    return _scan_files(directory, names, *arguments)


def observe(self: SharedTree, observations: Iterable[Observation], *arguments: Any) -> list[Entry]:
    """The node fails when half of its work is done."""
    observations = list(observations)
    made = _observe(self, observations, *arguments)
    if any(seen.path.endswith(b"breaks") and not seen.deleted for seen in observations):
        raise KeyError("a bug")
    return made


if __name__ == "__main__":
    Scanner.compare, small_file_reader.scan_files, SharedTree.observe = compare, scan_files, observe
    main()
