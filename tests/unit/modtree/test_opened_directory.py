"""Whether the opening of a directory lets in the owner of a file in it."""

import struct

import pytest
from msgspec.structs import replace

from l2sync.modtree.acl import ACCESS_ACL, GROUP, GROUP_OBJ, USER
from l2sync.modtree.opened_directory import admits_owner

from .make import file, folder

FILE = replace(file(b"d/f"), uid=1001, gid=1002)


@pytest.mark.parametrize(
    ("mode", "entries", "kept_out"),
    [
        (0o700, [], True),
        (0o750, [], True),
        (0o770, [], False),
        (0o755, [(USER, 0, 1001), (GROUP_OBJ, 5, 0)], True),
        (0o755, [(GROUP_OBJ, 5, 0), (GROUP, 0, 1002)], True),
        (0o750, [(USER, 5, 1001), (GROUP_OBJ, 0, 0)], False),
        (0o740, [(USER, 5, 1001), (GROUP_OBJ, 0, 0)], True),
        (0o750, [(GROUP_OBJ, 0, 0), (GROUP, 5, 1002)], False),
        (0o770, [(USER, 7, 1003), (GROUP_OBJ, 0, 0)], True),
        (0o770, [(GROUP_OBJ, 0, 0), (GROUP, 7, 1003)], False),
    ],
)
def test_mode_and_acl_tell_whether_the_owner_was_kept_out(mode, entries, kept_out):
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *one) for one in entries)
    closed = replace(folder(b"d"), mode=mode, xattrs=((ACCESS_ACL, acl),) if entries else ())
    assert admits_owner(closed, folder(b"d"), FILE) == kept_out
