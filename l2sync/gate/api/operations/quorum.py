"""The operations on the quorum: its members, and the settings that it keeps."""

from __future__ import annotations

from typing import Annotated

import msgspec

from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.errors import Refused
from l2sync.gate.api.operation import Nothing, operation
from l2sync.gate.http.roles import Role
from l2sync.schema.quorum import (
    DEFAULT_RECOVERY_WAIT_S,
    BackupInfo,
    GetSettingQuery,
    QuorumBackupQuery,
    QuorumInfo,
    QuorumMemberQuery,
    QuorumRecoverQuery,
    QuorumStartQuery,
    QuorumStatusQuery,
    RecoveryInfo,
    RecoveryWait,
    SetSettingQuery,
    SettingInfo,
    SettingsInfo,
    SettingsQuery,
)
from l2sync.schema.shown import ShownSetting, shown_setting
from l2sync.schema.workload_logs import redacted

from .cluster import OfNode
from .places import Base64
from .trees import Done

_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=1024)]
_Version = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_LONGEST = 1024
_NO_NAME = "-" * (_LONGEST + 1)
"""Longer than any setting's name, so that none begins like this."""


class ToStart(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``anyway``: also if a node is away or silent, which may be a member of a quorum already."""

    anyway: bool = False


class ToRecover(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``yes`` confirms that the members that are away have stopped for good. ``wait_s``: the longest lease in use."""

    yes: bool
    wait_s: RecoveryWait = DEFAULT_RECOVERY_WAIT_S


class ToBackUp(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``stale``: this member's own copy, which needs no majority and may lack changes."""

    stale: bool = False


class OfSetting(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A setting, by its name."""

    name: _Name


class Prefix(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How the names begin."""

    prefix: Annotated[str, msgspec.Meta(max_length=_LONGEST)] = ""


class Awaited(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``after``: the revision of an earlier answer."""

    after: _Version
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 30


class Revision(msgspec.Struct, frozen=True):
    """Grows with each change of any setting."""

    revision: int


class ToSet(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """``value_base64`` is for values that aren't text. ``version``: only if the setting has it (0: does not exist)."""

    name: _Name
    value: str = ""
    value_base64: Base64 | None = None
    version: _Version | None = None


class ToUnset(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``version``: only if the setting has it (0: in any case)."""

    name: _Name
    version: _Version = 0


class ShownSettings(msgspec.Struct, frozen=True):
    """Settings, and the revision at which they were read."""

    settings: tuple[ShownSetting, ...]
    revision: int


class Quorum:
    """The operations. ``agent`` is asked, and ``polls`` to wait for a change."""

    def __init__(self, agent: TrioClient, polls: TrioClient) -> None:
        self._agent, self._polls = agent, polls

    @operation("GET", "/quorum", Role.READ)
    async def quorum(self, given: Nothing) -> QuorumInfo:
        """Tell who the members of the quorum are, whether a majority is here, and who holds which locks."""
        return await self._agent.ask(QuorumStatusQuery(), QuorumInfo)

    @operation("POST", "/quorum/start", Role.ADMIN)
    async def start(self, given: ToStart) -> Done:
        """Start a quorum, with this host as its only member."""
        return Done((await self._agent.request(QuorumStartQuery(given.anyway))).text)

    @operation("POST", "/quorum/recover", Role.ADMIN)
    async def recover(self, given: ToRecover) -> RecoveryInfo:
        """Make this member a quorum of one with all that it has, after the majority is lost for good."""
        if not given.yes:
            raise Refused(409, "bad_request", "changes that this host has missed will be lost: confirm with yes")
        return await self._polls.ask(QuorumRecoverQuery(given.wait_s), RecoveryInfo)

    @operation("GET", "/quorum/backup", Role.ADMIN, large=True)
    async def backup(self, given: ToBackUp) -> BackupInfo:
        """Get the content of a file for l2sync quorum restore, in Base64."""
        return await self._agent.ask(QuorumBackupQuery(given.stale), BackupInfo)

    @operation("POST", "/quorum/add", Role.ADMIN)
    async def add(self, given: OfNode) -> Done:
        """Add a member: a node, or the URL of another host's gate or witness."""
        return Done((await self._agent.request(QuorumMemberQuery(given.node, True))).text)

    @operation("POST", "/quorum/remove", Role.ADMIN)
    async def remove(self, given: OfNode) -> Done:
        """Remove a member."""
        return Done((await self._agent.request(QuorumMemberQuery(given.node, False))).text)

    @operation("GET", "/settings", Role.READ, large=True)
    async def settings(self, given: Prefix) -> ShownSettings:
        """List the settings on which all hosts agree."""
        found = await self._agent.ask(SettingsQuery(given.prefix), SettingsInfo)
        return ShownSettings(tuple(shown_setting(redacted(one)) for one in found.settings), found.revision)

    @operation("GET", "/settings/changed", Role.READ)
    async def changed(self, given: Awaited) -> Revision:
        """Wait until any setting has changed, but not longer than wait_s."""
        found = await self._polls.ask(SettingsQuery(_NO_NAME, given.after, given.wait_s), SettingsInfo)
        return Revision(found.revision)

    @operation("GET", "/setting", Role.READ)
    async def setting(self, given: OfSetting) -> ShownSetting:
        """Read a setting."""
        found = await self._agent.ask(GetSettingQuery(given.name), SettingInfo)
        if not found.version:
            raise Refused(404, "no_setting", f"there is no setting {given.name}")
        return shown_setting(redacted(found))

    @operation("POST", "/setting", Role.ADMIN)
    async def set(self, given: ToSet) -> ShownSetting:
        """Set a setting. With a version, only if nobody else has changed it since."""
        value = given.value.encode() if given.value_base64 is None else given.value_base64
        return shown_setting(await self._agent.ask(SetSettingQuery(given.name, value, given.version), SettingInfo))

    @operation("DELETE", "/setting", Role.ADMIN)
    async def unset(self, given: ToUnset) -> ShownSetting:
        """Delete a setting."""
        return shown_setting(
            await self._agent.ask(SetSettingQuery(given.name, None, given.version or None), SettingInfo)
        )
