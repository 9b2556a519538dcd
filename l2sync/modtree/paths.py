"""Paths relative to a tree's root. Bytes from outside become a `TreePath` only by validation."""

from __future__ import annotations

import posixpath
import re
import unicodedata
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import NewType, cast

TreePath = NewType("TreePath", bytes)
"""A path below a tree's root: relative, and without an empty, ``.`` or ``..`` component. ``b""`` is the root itself."""

ROOT = TreePath(b"")
MAX_NAME = 255
MAX_DEPTH = 128
"""The most names in a path, with the last one. This also limits the work of loops over all directories above a path."""
MAX_PATH = MAX_DEPTH * (MAX_NAME + 1) - 1
"""The most bytes in a path. There is no lower limit, so that a path always has room for a conflict copy beside it."""
TOO_LONG = f"its path has more than {MAX_DEPTH} names, or one of more than {MAX_NAME} bytes"
PRIVATE = b".l2sync"
"""The name of the agent's own directory at a tree's root. It is never synchronised."""


_DOS_NAME = re.compile(rb"l2(sync|[0-9a-f]{4})~[0-9]", re.IGNORECASE)
"""The short names that vfat may give the private directory."""
_IGNORABLE = (
    "\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u202a-\u202e\u2060-\u206f\u3164"
    "\ufe00-\ufe0f\ufeff\uffa0\ufff0-\ufff8\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff"
)
_IGNORED = re.compile(f"[{_IGNORABLE}]")
"""Unicode's default ignorable code points. File systems that fold case ignore them when they compare names."""
_NO_NAMES = frozenset((b"", b".", b".."))
_ORDINARY = re.compile(rb"[^/\x00.2][^/\x002]*(?:/[^/\x00.][^/\x00]*)*").fullmatch
"""Paths in which no name begins with a dot, and the first name lacks `_ALWAYS`."""


_PRIVATE = PRIVATE.decode()
_ALWAYS = b"2"
"""A character that each spelling of the private directory's name has, because no other character folds to it."""


class InvalidPath(ValueError):
    """Bytes that are no valid path in a tree."""


def tree_path(raw: bytes) -> TreePath:
    """Validate bytes from outside. Raises InvalidPath."""
    if not raw:
        return ROOT
    if is_ordinary(raw):
        return TreePath(raw)
    if is_too_long(raw) or b"\0" in raw:
        raise InvalidPath(f"a path of more than {MAX_DEPTH} names, with one of more than {MAX_NAME} bytes, or a NUL")
    parts = raw.split(b"/")
    if _ALWAYS in parts[0] and is_private(parts[0]):
        raise InvalidPath("a path into the agent's own directory")
    for part in parts:
        if part in _NO_NAMES:
            raise InvalidPath("a path with a component that is empty, '.' or '..'")
    return TreePath(raw)


def is_ordinary(raw: bytes) -> bool:
    """A quick test that most valid paths pass, and no invalid one. So short a path can't have too many names."""
    return len(raw) <= MAX_NAME and _ORDINARY(raw) is not None


def is_too_long(path: bytes) -> bool:
    """Whether a path has too many names, or one that is too long. `TOO_LONG` is the message for people."""
    if len(path) < MAX_DEPTH:
        return False
    if path.count(b"/") >= MAX_DEPTH:
        return True
    return len(path) > MAX_NAME and any(len(part) > MAX_NAME for part in path.split(b"/"))


def leads_to_private(path: bytes) -> bool:
    """Whether a path is the private directory or in it, on any kind of file system."""
    first, _, _ = path.partition(b"/")
    return _ALWAYS in first and is_private(first)


@lru_cache(4096)
def is_private(name: bytes) -> bool:
    """Whether some file system takes a name for `PRIVATE` (decision 50).

    ext4 and f2fs directories that fold case compare names by Unicode's canonical decomposition and full case folding,
    without ignorable characters. vfat and exFAT ignore dots at the end. NTFS also ignores spaces at the end, and
    everything after a colon.
    """
    if _DOS_NAME.fullmatch(name):
        return True
    text = name.decode("utf-8", "replace")
    return any(_folded(one).rstrip(". ") == _PRIVATE for one in (text, text.partition(":")[0]))


def _folded(text: str) -> str:
    bare = _IGNORED.sub("", unicodedata.normalize("NFD", text))
    return _IGNORED.sub("", unicodedata.normalize("NFD", bare.casefold()))


def parent(path: TreePath) -> TreePath:
    """The directory that contains a path. The root is its own parent."""
    return TreePath(path.rpartition(b"/")[0])


def name(path: TreePath) -> bytes:
    """The last component of a path."""
    return path.rpartition(b"/")[2]


def split_path(path: TreePath) -> tuple[TreePath, bytes]:
    """Return `parent` and `name` of a path."""
    above, _, child = path.rpartition(b"/")
    return TreePath(above), child


def child_path(directory: TreePath, child: bytes) -> TreePath:
    """The path of a directory's child, by a name that is known to be valid."""
    return TreePath(directory + b"/" + child if directory else child)


def join_path(directory: TreePath, child: bytes) -> TreePath:
    """The path of a directory's child, by a name from outside. Raises InvalidPath."""
    return tree_path(child_path(directory, child))


def ancestors(path: TreePath) -> Iterator[TreePath]:
    """The directories above a path, nearest first, the root last."""
    while path:
        path = parent(path)
        yield path


def link_targets(link: TreePath, target: bytes) -> Iterator[bytes]:
    """The paths in the tree to which a symbolic link may lead. They are not validated.

    Hosts keep the tree anywhere, so any tail of an absolute target may be one.
    """
    target = posixpath.normpath(posixpath.join(parent(link), target))
    if not target.startswith(b"/"):
        yield target
        return
    while target := target.partition(b"/")[2]:
        yield target


def parents(paths: Iterable[TreePath]) -> set[TreePath]:
    """The `parent` of each path."""
    return cast("set[TreePath]", {path.rpartition(b"/")[0] for path in paths})


def directories_above(paths: Iterable[TreePath]) -> set[TreePath]:
    """All directories above any of these paths, with the root. Each directory is visited only once."""
    found: set[TreePath] = set()
    for path in parents(filter(None, paths)):
        while path not in found:
            found.add(path)
            path = parent(path)
    return found


def covers(above: TreePath, path: TreePath) -> bool:
    """Whether ``above`` is ``path`` or a directory above it."""
    return not above or above == path or path.startswith(above + b"/")
