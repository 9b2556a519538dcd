"""The control socket's requests to the quorum, and their answers.

A request fails with the code ``no_majority`` if too few members have answered in time. Then a change may have been made
all the same. If the quorum refuses a request, the code is ``failed``.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

import msgspec

from .named import Int64, Named

Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]
RecoveryWait = Annotated[float, msgspec.Meta(ge=0, le=86400)]
DEFAULT_RECOVERY_WAIT_S = 15
"""The default time of a lease."""
MAX_BACKUP_SIZE = 32 << 20
"""More than the limits of settings, locks and queues add up to (bytes)."""


class QuorumStartQuery(msgspec.Struct, frozen=True, tag="quorum_start", tag_field="request"):
    """Starts a quorum with this host as its only member.

    Refused if a node of the cluster is away or silent, as it may be a member already; ``anyway``: not for this reason.
    """

    anyway: bool = False


class QuorumRecoverQuery(msgspec.Struct, frozen=True, tag="quorum_recover", tag_field="request"):
    """Makes this member a quorum of one with all that it has. Answered with :class:`RecoveryInfo`.

    It first waits ``wait_s`` for leases that this host knows nothing of. Refused if the quorum has a majority.
    """

    wait_s: RecoveryWait = DEFAULT_RECOVERY_WAIT_S


class QuorumRestoreQuery(msgspec.Struct, frozen=True, tag="quorum_restore", tag_field="request"):
    """Like :class:`QuorumRecoverQuery`, but with the state in the ``content`` of a backup file, and on any host."""

    content: bytes
    wait_s: RecoveryWait = DEFAULT_RECOVERY_WAIT_S


class QuorumBackupQuery(msgspec.Struct, frozen=True, tag="quorum_backup", tag_field="request"):
    """Answered with :class:`BackupInfo`, by a member."""

    stale: bool = False
    """Answer at once from this member's copy, which needs no majority and may lack changes."""


class QuorumMemberQuery(msgspec.Struct, frozen=True, tag="quorum_member", tag_field="request"):
    """Answered when a majority has added the node as a member (or, if not ``add``, has removed it)."""

    node: str
    add: bool


class QuorumStatusQuery(msgspec.Struct, frozen=True, tag="quorum_status", tag_field="request"):
    """Answered with :class:`QuorumInfo`."""


class LocksQuery(msgspec.Struct, frozen=True, tag="locks", tag_field="request"):
    """Answered with :class:`LocksInfo`: the locks, held or queued, with a name that begins with ``prefix``.

    ``known``: the digest of an earlier answer. If nothing has changed since, the answer has no locks.
    """

    prefix: str
    known: Int64 = 0


class LeaseQuery(msgspec.Struct, frozen=True, tag="lease", tag_field="request"):
    """Requests a lock of the quorum, or queues for it. Answered at once with :class:`LeaseInfo`.

    The lock covers all names, leads and paths. It ends ``ttl_s`` after this request, or after the last renewal, was
    sent. So the client must renew it, and must have ended by then what it runs under the lock.
    """

    ttl_s: Annotated[float, msgspec.Meta(ge=1, le=86400)]
    names: tuple[str, ...] = ()
    leads: tuple[str, ...] = ()
    paths: tuple[Named, ...] = ()
    purpose: str = ""
    """What the lock is for, to be shown to others."""


class RenewLeaseQuery(msgspec.Struct, frozen=True, tag="renew_lease", tag_field="request"):
    """Renews a lock. Answered with :class:`LeaseInfo`: at once if it is held, else when it is, or after ``wait_s``."""

    token: Int64
    wait_s: Seconds = 0


class ReleaseLeaseQuery(msgspec.Struct, frozen=True, tag="release_lease", tag_field="request"):
    """Releases a lock, or withdraws its request."""

    token: Int64


class GetSettingQuery(msgspec.Struct, frozen=True, tag="get_setting", tag_field="request"):
    """Answered with :class:`SettingInfo`. Its version is 0 if there is no such setting."""

    name: str
    stale: bool = False
    """Answer at once from this member's copy, which needs no majority and may lack changes."""


class SetSettingQuery(msgspec.Struct, frozen=True, tag="set_setting", tag_field="request"):
    """Sets a setting, or deletes it (no ``value``). Answered with :class:`SettingInfo`, with the new version.

    With a ``version``, only if the setting has that version (0: only if there is none). Otherwise the code is
    ``changed``.
    """

    name: str
    value: bytes | None
    version: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] | None = None


class SettingsQuery(msgspec.Struct, frozen=True, tag="settings", tag_field="request"):
    """Answered with :class:`SettingsInfo`: the settings whose names begin with ``prefix``.

    ``after``: the revision of an earlier answer. Then this waits up to ``wait_s`` until any setting has changed since.
    """

    prefix: str = ""
    after: Int64 | None = None
    wait_s: Seconds = 0
    stale: bool = False
    """Answer at once from this member's copy, which needs no majority and may lack changes."""


QuorumQuery: TypeAlias = (
    QuorumStartQuery
    | QuorumRecoverQuery
    | QuorumRestoreQuery
    | QuorumBackupQuery
    | QuorumMemberQuery
    | QuorumStatusQuery
    | LocksQuery
    | LeaseQuery
    | RenewLeaseQuery
    | ReleaseLeaseQuery
    | GetSettingQuery
    | SetSettingQuery
    | SettingsQuery
)


class MemberInfo(msgspec.Struct, frozen=True):
    """A member of the quorum. ``here``: it was heard within the last two seconds or so.

    ``behind``: how many entries of the log it lacks; None: only the master knows that.
    """

    name: str
    here: bool
    behind: int | None = None
    online: bool = False
    """Whether it syncs with this host although it is not ``here``, as a host that was reinstalled does."""


class RecoveryInfo(msgspec.Struct, frozen=True):
    """The outcome of a recovery. ``awaited``: the former members, which are added again when they answer.

    So many ``locks`` stay taken, for ``locks_s`` at most, because their leases may still be held.
    """

    awaited: tuple[str, ...] = ()
    locks: int = 0
    locks_s: float = 0


class BackupInfo(msgspec.Struct, frozen=True):
    """The content of a backup file."""

    content: bytes


class LeaseInfo(msgspec.Struct, frozen=True):
    """A lock of the quorum. ``token`` 0: it has ended. If it isn't ``held``, it is queued behind ``waits_for``.

    The token is the fencing token: of two locks that overlap, the one that is held later has the larger token.
    """

    token: int
    held: bool = False
    waits_for: str = ""
    holder: str = ""
    resources: tuple[str, ...] = ()


class LocksInfo(msgspec.Struct, frozen=True):
    """Locks, oldest first, and a digest that changes with them. 0: there is none, because the master knows none."""

    locks: tuple[LeaseInfo, ...]
    digest: int = 0


class QuorumInfo(msgspec.Struct, frozen=True):
    """The quorum as this host sees it. ``role`` is ``master``, ``member`` or ``none``.

    A host that is no member knows ``master``, ``locks`` and ``problem`` only.
    """

    role: str
    cluster: str = ""
    master: str | None = None
    instance: int = 0
    """The number of the election that the master has won."""
    decided: int = 0
    """The number of entries in the log that this host knows to be decided. A recovery skips far ahead."""
    needed: int = 0
    """How many members are a majority."""
    members: tuple[MemberInfo, ...] = ()
    awaited: tuple[str, ...] = ()
    """Members that have lost their logs, or that a recovery left out. They are added again when they answer."""
    locks: tuple[LeaseInfo, ...] | None = None
    """None: no majority has answered."""
    problem: str = ""
    """Why this host doesn't vote, or why there is no majority."""
    votes: bool = True
    """False: this host can't write its log now. It is silent until it can."""
    notes: tuple[str, ...] = ()
    """What can't be relied on, and why: members at URLs that can't be reached, or that aren't l2sync."""


class SettingInfo(msgspec.Struct, frozen=True):
    """A setting. Each change gives it a larger version."""

    name: str
    value: bytes
    version: int


class SettingsInfo(msgspec.Struct, frozen=True):
    """Settings by name, and the revision of the state that they were read from."""

    settings: tuple[SettingInfo, ...]
    revision: int
