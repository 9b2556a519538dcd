"""Derives from a conflict copy's name which file it belongs to, and its name after the conflict is resolved."""

from __future__ import annotations

import re

from .merge import is_conflict_copy
from .paths import MAX_NAME, TreePath, child_path, name, parent

_NAME = re.compile(
    rb"(?P<stem>.*)\.conflict-(?P<version>[^-]*-\d{8}-\d{6}(?:-[0-9a-z]+)?)(?P<extension>\.[^.]*)?", re.DOTALL
)
"""The form of the names that `conflict_path` makes. A node's name has no hyphen there."""
COPY_MARK = b".conflict-"
"""What the name of each conflict copy contains."""
_EXACT_END = re.compile(rb"[^/]\.conflict-[^-/]*-\d{8}-\d{6}-[0-9a-f]{8}(?:\.[^./]*)?\Z")


def has_copy_name(path: bytes) -> bool:
    """Whether the last name of a path has exactly the form that `conflict_path` makes, with node, time and hash."""
    return path.find(COPY_MARK) >= 0 and _EXACT_END.search(path, max(0, len(path) - MAX_NAME)) is not None


def original_path(copy: TreePath) -> TreePath:
    """The path for which a conflict copy, or a copy of one, was made. Any other path is returned as it is.

    A long name was shortened for the copy, and is returned so.
    """
    while is_conflict_copy(copy) and (match := _NAME.fullmatch(name(copy))) is not None and match["stem"]:
        copy = child_path(parent(copy), match["stem"] + (match["extension"] or b""))
    return copy


def settled_path(copy: TreePath, number: int = 1) -> TreePath:
    """The new path of a conflict copy that is kept as a file of its own.

    ``number``: 1 for the first proposal, and higher if the earlier ones are taken.
    """
    match = _NAME.fullmatch(name(copy))
    if match is None:
        return copy
    more = b"" if number == 1 else b"-%d" % number
    return child_path(parent(copy), match["stem"] + b"." + match["version"] + more + (match["extension"] or b""))
