"""What all nodes have at one path, and why: the structures behind ``l2sync why --json``.

As in `status`, every field has a default, since agent and command may have different versions.
"""

from __future__ import annotations

import msgspec

from .status import LockInfo


class VersionInfo(msgspec.Struct, frozen=True):
    """A version of a path. The ``kind`` "tombstone" means that it was deleted.

    ``id`` is the version's dot. ``seen`` is its version vector: the counter of each replica, in hexadecimal.
    """

    kind: str = ""
    size: int = 0
    mtime_ns: int = 0
    mode: int = 0
    uid: int = 0
    gid: int = 0
    author: str = ""
    id: str = ""
    seen: dict[str, int] = {}
    owner: str = ""
    """``user:group``, if the tree has owners by name. Then ``uid`` and ``gid`` are hashes of these names, or 0."""


class RemarkInfo(msgspec.Struct, frozen=True):
    """What happens at the path, or what stops it. ``about``: a lower-case `Note`, "mounted" or "excluded"."""

    about: str = ""
    text: str = ""
    again_s: int | None = None


class TroubleInfo(msgspec.Struct, frozen=True):
    """A path below the one asked for that fails."""

    path: str = ""
    about: str = ""
    text: str = ""


class NodeAccount(msgspec.Struct, frozen=True):
    """What one node has at the path.

    ``state``: same (the newest version that any node reported), older, concurrent (neither older nor newer than
    another node's version), none (the node doesn't know the path), no tree, other options (it has the tree with other
    options), excluded (by its setting ``exclude``), ignored (by a rule there), silent (no answer in time), unreachable.
    """

    name: str = ""
    id: int | None = None
    here: bool = False
    state: str = ""
    version: VersionInfo | None = None
    remarks: tuple[RemarkInfo, ...] = ()
    below: tuple[TroubleInfo, ...] = ()
    in_trouble: int = 0
    """The number of failing paths below this one; ``below`` has the first of them."""
    last_seen_s: float | None = None


class Explanation(msgspec.Struct, frozen=True):
    """The answers of all nodes about one path: this node first, the others by name.

    ``locks``: lock requests that cover the path, or something above or below it.
    """

    tree: str = ""
    path: str = ""
    nodes: tuple[NodeAccount, ...] = ()
    newest: VersionInfo | None = None
    locks: tuple[LockInfo, ...] = ()
    same_everywhere: bool = False
