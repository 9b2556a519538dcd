"""The version of a path as nodes report it to each other, without its list of chunks, and how two of them compare."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from blake3 import blake3

from l2sync.frames import Note, Report, Standing
from l2sync.modtree import Entry, Kind, Order, VersionVector, pack_entry
from l2sync.schema.path_report import VersionInfo

_MOST_DOTS = 1000


def standing(entry: Entry) -> Standing:
    """Reduce an entry to what reports carry."""
    bare = msgspec.structs.replace(entry, version=VersionVector(), author="", dot=(0, 0))
    seconds, fraction = divmod(entry.mtime_ns, 1_000_000_000)
    return Standing(
        entry.kind,
        entry.mode,
        entry.uid,
        entry.gid,
        entry.size,
        seconds,
        fraction,
        blake3(pack_entry(bare)).digest(length=16),
        entry.host,
        *entry.dot,
        entry.version.dots[:_MOST_DOTS],
    )


def version_info(report: Report) -> VersionInfo | None:
    """Convert a report's version to the form of ``l2sync why``; None if it has none."""
    if (standing := report.standing) is None:
        return None
    kind = Kind(standing.kind).name.lower() if standing.kind in set(Kind) else f"kind {standing.kind}"
    return VersionInfo(
        kind,
        standing.size,
        standing.mtime_s * 1_000_000_000 + standing.mtime_ns,
        standing.mode,
        standing.uid,
        standing.gid,
        standing.author,
        f"{standing.replica:016x}-{standing.counter}",
        {f"{replica:016x}": counter for replica, counter in standing.version},
        next((remark.text for remark in report.remarks if remark.about is Note.OWNER), ""),
    )


def newest_of(standings: Iterable[Standing]) -> Standing | None:
    """Returns a version that none of the others replaces; None if there are none."""
    newest: Standing | None = None
    for standing in standings:
        if newest is None or compare(newest, standing) == "older":
            newest = standing
    return newest


def compare(standing: Standing, newest: Standing) -> str:
    """Compare a node's version with the newest one. Returns "same", "older" or "concurrent"."""
    order = VersionVector(standing.version).compare(VersionVector(newest.version))
    if order is Order.EQUAL:
        # A deleted directory lingers only on the hosts that have something in it.
        lingers = {standing.kind, newest.kind} == {Kind.DIR, Kind.TOMBSTONE} and bool(standing.version)
        return "same" if standing.state == newest.state or lingers else "concurrent"
    return "older" if order is Order.BEFORE else "concurrent"
