"""A tombstone names the content that its deletion took."""

from __future__ import annotations

import msgspec

from l2sync.modtree import MOVED, OWNER_NAMES, fault, lingering, only_time, pack_entry
from l2sync.modtree.compact.records import Records
from l2sync.modtree.entry import deleted_content

from .make import file, folder, nothing, written

FILE = written(file(b"f", b"content", mode=0o755))
GONE = written(nothing(b"f"), count=2, over=FILE)


def test_a_repeated_deletion_names_the_same_content() -> None:
    again = written(nothing(b"f"), by=2, over=GONE)
    assert deleted_content(GONE) == deleted_content(again) == FILE.data[:16]


def test_a_move_and_a_directory_name_no_content() -> None:
    assert not written(msgspec.structs.replace(nothing(b"f"), size=MOVED), count=2, over=FILE).xattrs
    assert not written(nothing(b"f"), count=2, over=written(folder(b"f"))).xattrs


def test_the_name_is_valid_beside_the_names_of_owners() -> None:
    owned = msgspec.structs.replace(FILE, xattrs=((OWNER_NAMES, b"names"),))
    gone = written(nothing(b"f"), count=2, over=owned)
    assert fault(gone) is None and len(gone.xattrs) == 2


def test_the_name_is_no_attribute_of_a_lingering_directory() -> None:
    assert only_time(lingering(GONE), folder(b"f", mtime=2))


def test_a_tombstone_with_a_name_has_a_short_record() -> None:
    records = Records()
    path, record, *_ = records.make(pack_entry(GONE))
    assert len(record) < 40 and records.is_tombstone(record) and records.entry(path, record) == GONE
