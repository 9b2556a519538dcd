"""A user's word for a path or a tree, as requests carry it; and their integers."""

from __future__ import annotations

from typing import Annotated

import msgspec

Int64 = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]
"""JSON has integers of any size, but SQLite and MessagePack do not."""


class Named(msgspec.Struct, frozen=True):
    """A path or a tree, as the client's user wrote it. The agent doesn't ask a file system about it, which might hang.

    ``path``: the absolute path. ``real``: the same with the symbolic links resolved, the last one only before a
    slash; empty if unknown. ``word``: the argument itself, which may be TREE or TREE:PATH. ``there``: the path exists.
    """

    path: bytes
    real: bytes = b""
    word: bytes = b""
    there: bool = False


def names_directory(word: bytes) -> bool:
    """Whether a symbolic link at the end of an argument stands for its target, as in `current/`."""
    return word.endswith((b"/", b"/."))
