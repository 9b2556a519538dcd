"""The marks by which a version vector shows that an agent of 0.3.0 has restricted a file to its owner. Pure.

The restricted entry has the dot of the user's write, and one more in its vector, under an id derived from that dot.
"""

from __future__ import annotations

from blake3 import blake3

from .entry import Entry
from .opened_directory import FILES, NOT_OWNER


def restriction_marks(file: Entry) -> tuple[int, int]:
    """The ids for a restriction to the owner, and for one to root. A counter is odd while that is in force."""
    to_owner, to_root = (blake3(b"%s only %d %d" % (to, *file.dot)).digest(length=8) for to in (b"owner", b"root"))
    return int.from_bytes(to_owner), int.from_bytes(to_root)


def is_restricted(file: Entry) -> bool:
    """Whether a file has the rights of a restriction, and no user has changed it since."""
    if file.kind not in FILES or file.mode & NOT_OWNER:
        return False
    return file.version.counter(restriction_marks(file)[0]) % 2 == 1
