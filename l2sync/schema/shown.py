"""Answers as programs get them: from commands with ``--json``, and from the gate.

A path is there twice. ``path`` is for people: bytes that aren't UTF-8 are escaped. ``path_base64`` is exact.
"""

from __future__ import annotations

import msgspec
from msgspec import UNSET, UnsetType

from l2sync.base.display_path import display_path

from .events import Event
from .queues import MessageInfo
from .quorum import SettingInfo
from .requests import ChangeRecord, ConflictCopy, LocalChange, Resolved


class ShownVersion(msgspec.Struct, frozen=True):
    """A version of a file: who wrote it, its size in bytes, and its time in ns since 1970."""

    author: str
    size: int
    mtime_ns: int


class ShownConflict(msgspec.Struct, frozen=True):
    """A conflict copy: a version that lost a conflict. All paths are relative to ``root``.

    ``of``: the path for which it was written. ``stands``: the version that this path has now, if there is one.
    """

    tree: str
    root: str
    path: str
    path_base64: bytes
    size: int
    mtime_ns: int
    of: str
    of_base64: bytes
    author: str
    stands: ShownVersion | None


class ShownResult(msgspec.Struct, frozen=True):
    """What has become of one conflict: ``failed`` with the reason, or the version that the path has now.

    ``lost``: the number of other versions. ``kept``: how many of them are kept versions now. ``renamed``: the new names
    of the copies, if all versions stay.
    """

    tree: str
    root: str
    path: str
    path_base64: bytes
    failed: str | UnsetType = UNSET
    author: str | UnsetType = UNSET
    mtime_ns: int | UnsetType = UNSET
    lost: int | UnsetType = UNSET
    kept: int | UnsetType = UNSET
    renamed: tuple[str, ...] | UnsetType = UNSET


class ShownLocalChange(msgspec.Struct, frozen=True):
    """A path of a receive-only tree that was ``added``, ``changed`` or ``deleted`` on this node, and is not sent."""

    tree: str
    root: str
    path: str
    path_base64: bytes
    what: str


class ShownChange(msgspec.Struct, frozen=True):
    """A path that was ``added``, ``changed``, ``deleted`` or ``moved`` (from ``source``), at ``at_ms`` since 1970.

    ``author``: the node that made the change. ``here``: whether that is this node. ``count``: in a folded log, the
    number of changes that this one stands for.
    """

    at_ms: int
    tree: str
    what: str
    author: str
    here: bool
    path: str
    path_base64: bytes
    source: str | UnsetType = UNSET
    source_base64: bytes | UnsetType = UNSET
    count: int | UnsetType = UNSET


class ShownEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """An event. The fields are those of :class:`l2sync.schema.events.Event`. ``paths_base64`` is exact."""

    number: int
    at_ms: int
    kind: str
    text: str
    tree: str = ""
    subject: str = ""
    state: str = ""
    paths: tuple[str, ...] = ()
    paths_base64: tuple[bytes, ...] = ()
    goes_on: bool = False
    all_paths: bool = False


class ShownSetting(msgspec.Struct, frozen=True):
    """A setting. ``value`` is for people, ``value_base64`` is exact. Each change gives it a larger version."""

    name: str
    version: int
    value: str
    value_base64: bytes


class ShownMessage(msgspec.Struct, frozen=True):
    """A message that was received, with its queue's number. ``token`` 0: there is none.

    ``payload`` is for people, ``payload_base64`` is exact. ``sender`` and ``id`` are the numbers that its sender has
    given it, at ``sent_at`` (s since 1970). ``deliveries``: how often it was delivered, this time included.
    """

    token: int
    queue: int
    payload: str
    payload_base64: bytes
    sender: int
    id: int
    sent_at: int
    deliveries: int


def shown_conflict(copy: ConflictCopy) -> ShownConflict:
    stands = ShownVersion(copy.of_author, copy.of_size, copy.of_mtime_ns) if copy.of_author else None
    place, of = (display_path(copy.path), copy.path), (display_path(copy.of), copy.of)
    return ShownConflict(copy.tree, copy.root, *place, copy.size, copy.mtime_ns, *of, copy.author, stands)


def shown_result(one: Resolved) -> ShownResult:
    where = (one.tree, one.root, display_path(one.path), one.path)
    if one.failed:
        return ShownResult(*where, failed=one.failed)
    renamed = tuple(map(display_path, one.paths))
    author, mtime_ns = (one.author, one.mtime_ns) if one.author else (UNSET, UNSET)
    return ShownResult(*where, author=author, mtime_ns=mtime_ns, lost=one.lost, kept=one.kept, renamed=renamed)


def shown_local_change(one: LocalChange) -> ShownLocalChange:
    return ShownLocalChange(one.tree, one.root, display_path(one.path), one.path, one.what)


def shown_change(one: ChangeRecord, count: int | UnsetType = UNSET) -> ShownChange:
    source = UNSET if one.source is None else display_path(one.source)
    exact_source = UNSET if one.source is None else one.source
    place = (display_path(one.path), one.path)
    return ShownChange(one.at_ms, one.tree, one.what, one.author, one.here, *place, source, exact_source, count)


def shown_event(one: Event) -> ShownEvent:
    about = (one.number, one.at_ms, one.kind, one.text, one.tree, one.subject, one.state)
    return ShownEvent(*about, tuple(map(display_path, one.paths)), one.paths, one.goes_on, one.all_paths)


def shown_setting(one: SettingInfo) -> ShownSetting:
    return ShownSetting(one.name, one.version, display_path(one.value), one.value)


def shown_message(one: MessageInfo) -> ShownMessage:
    text = display_path(one.payload)
    return ShownMessage(one.token, one.queue, text, one.payload, one.sender, one.id, one.sent_at, one.deliveries)
