"""What users do to one path, as the versions that their hosts make of it."""

from __future__ import annotations

from msgspec.structs import replace

from l2sync.modtree import Entry, Kind, Observation, merge, to_entry
from l2sync.modtree.attribute_clock import with_attribute_clock
from l2sync.modtree.rights_version import with_rights_version

from .make import file, folder, nothing

ORIGIN = 9
"""The host that has made the path."""


def created(host=ORIGIN, kind=Kind.FILE, **fields):
    """The first version: a file with the content `old` and mode 644, or a directory with 755."""
    seen = file(b"f", b"old") if kind is Kind.FILE else folder(b"f")
    return _version(replace(seen, **fields), None, host, False)


def changed(old, host, data=None, in_place=True, **fields):
    """A change of the inode. New content gets a later time; of two hosts, that with the greater number the later."""
    seen = Observation(**{name: getattr(old, name) for name in Observation.__struct_fields__})
    if data is not None:
        new = file(old.path, data)
        seen = replace(seen, kind=Kind.FILE, size=new.size, chunks=new.chunks, mtime_ns=old.mtime_ns + host)
    return _version(replace(seen, **fields), old, host, in_place)


def replaced(old, host, data=None, **fields):
    """Another inode has taken the path."""
    return changed(old, host, data, False, **fields)


def touched(old, host):
    return changed(old, host, mtime_ns=old.mtime_ns + host)


def deleted(old, host):
    return _version(nothing(old.path), old, host, False)


def _version(seen: Observation, old: Entry | None, host: int, in_place: bool) -> Entry:
    replica = host << 40
    number = 1 if old is None else old.version.counter(replica) + 2 | 1
    entry = with_rights_version(to_entry(seen, old, replica, number, f"web{host}"), old, in_place)
    return with_attribute_clock(entry, old)


def resolved(one, other):
    """The result of a merge, which both hosts must agree on."""
    assert merge(one, other) == merge(other, one)
    return merge(one, other)


def merged(one, other):
    return resolved(one, other).winner
