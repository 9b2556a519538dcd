"""Moves the symbolic links of a scan in portions to its end, because any later portion may have what they lead to."""

from __future__ import annotations

import marshal
from collections.abc import Generator
from typing import TypeAlias

import msgspec

from l2sync.modtree import Kind, Observation
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signature, signed_ctime
from l2sync.store.fs.tree_root import Beneath

from .scan_result import ScanResult, unpack_files

Portions: TypeAlias = Generator[ScanResult, None, ScanResult]
"""Yields the portions of a scan, and returns the last one."""

_KEY = 12
"""Bytes of the ctime in front of each record, by which records sort."""


def links_last(portions: Portions, beneath: Beneath, size: int) -> Portions:
    """The same scan, with its links in portions of ``size`` after all else, by ctime. A single portion stays as it is.

    Meanwhile the links are kept packed, which takes far less memory.
    """
    spool, yielded = list[bytes](), False
    while True:
        try:
            found = next(portions)
        except StopIteration as end:
            last: ScanResult = end.value
            break
        _take_links(found, spool)
        yield found
        yielded = True
    if not yielded:
        return last
    _take_links(last, spool)
    spool.sort(reverse=True)
    while len(spool) > size:
        yield last
        last = ScanResult(only_links=True)
        _put_links(last, spool, size, beneath)
    _put_links(last, spool, size, beneath)
    return last


def _take_links(found: ScanResult, spool: list[bytes]) -> None:
    if links := [seen for seen in found.observations if seen.kind is Kind.LINK]:
        found.observations = [seen for seen in found.observations if seen.kind is not Kind.LINK]
    for seen in links:
        sig, _ = found.signatures.pop(seen.path)
        key = max(0, signed_ctime(sig) or 0).to_bytes(_KEY, "big")
        path, _, *rest = msgspec.structs.astuple(seen)
        spool.append(key + marshal.dumps((sig, path, *rest)))  # unlike MessagePack, it takes any mtime


def _put_links(found: ScanResult, spool: list[bytes], count: int, beneath: Beneath) -> None:
    """Move the oldest links into a portion. One that has changed since it was read is left to another scan."""
    if spool:
        unpack_files(found)  # they would be sorted in later, and the links with them
    with Directories(beneath) as directories:
        for _ in range(min(count, len(spool))):
            sig, path, *rest = marshal.loads(spool.pop()[_KEY:])
            seen = Observation(path, Kind.LINK, *rest)
            status = directories.seen(path)
            if status is None or signature(status) != sig:
                found.unsettled.add(path)
            else:
                found.observations.append(seen)
                found.signatures[path] = sig, seen
