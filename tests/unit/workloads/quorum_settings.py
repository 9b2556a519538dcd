"""An agent's part in the quorum, for tests: real replicated state, without agent, log and network."""

from __future__ import annotations

from typing import Any

import msgspec
import trio

from l2sync.agent.quorum.common_settings import objection
from l2sync.client.errors import RequestFailed
from l2sync.replicated import (
    DeleteSetting,
    GetSetting,
    ListSettings,
    Refused,
    ReplicatedState,
    SetSetting,
    Setting,
    Settings,
    pack,
    result_of,
)
from l2sync.schema.positions import LagInfo
from l2sync.schema.quorum import (
    GetSettingQuery,
    LeaseInfo,
    LeaseQuery,
    LocksInfo,
    LocksQuery,
    QuorumInfo,
    QuorumStatusQuery,
    ReleaseLeaseQuery,
    RenewLeaseQuery,
    SetSettingQuery,
    SettingInfo,
    SettingsInfo,
    SettingsQuery,
)
from l2sync.schema.requests import LagQuery
from l2sync.schema.status import NodeInfo, PeerInfo, Status, TreeInfo
from l2sync.schema.workloads import LAST_RUN, LOCK, Run


class QuorumSettings:
    """Answers requests about settings, locks and the status as an agent does. It is `web1`, and `web2` is online."""

    def __init__(self) -> None:
        self.state = ReplicatedState()
        self.before_write: list[Any] = []
        """Coroutines to run before the next writes, each before one: what others do meanwhile."""
        self.locks: list[LeaseInfo] = []
        self.tokens = 0
        web2 = PeerInfo(2, "web2", "online", trees_in_sync=("www",))
        tree = TreeInfo("www", "/srv/www", "in sync")
        self.status = Status(NodeInfo(1, "web1"), (web2,), (tree,))

    def run_on(self, host: str, **changes: Any) -> None:
        """The workload `shop` runs on this host."""
        run = Run(host=host, token=7, tree="www", since=1.0, replicas=("web1", "web2"))
        self.record(msgspec.structs.replace(run, **changes))
        self.locks = [LeaseInfo(7, True, "", f"{host} (workload shop)", (f"name {LOCK}shop",))]

    def record(self, run: Run) -> None:
        """This was the last run of `shop`."""
        self.state.apply(pack(SetSetting(f"{LAST_RUN}shop", msgspec.json.encode(run))))

    async def ask(self, query: Any, kind: Any, within_s: float = 0) -> Any:
        """As `TrioClient.ask`. A request that would wait for a change takes a moment."""
        await trio.sleep(0.02 if isinstance(query, SettingsQuery) and query.wait_s else 0)
        if isinstance(query, SetSettingQuery) and self.before_write:
            await self.before_write.pop(0)
        return self.answer(query)

    def answer(self, query: Any) -> Any:
        """What the agent answers. Raises RequestFailed."""
        match query:
            case QuorumStatusQuery():
                return QuorumInfo("member", locks=tuple(self.locks))
            case LocksQuery(prefix):
                return LocksInfo(tuple(one for one in self.locks if one.resources[0].startswith(f"name {prefix}")), 1)
            case LagQuery():
                return LagInfo()
            case GetSettingQuery(name):
                return _setting_info(result_of(self.state.read(pack(GetSetting(name)))))
            case SettingsQuery(prefix):
                found = result_of(self.state.read(pack(ListSettings(prefix))))
                assert isinstance(found, Settings)
                return SettingsInfo(tuple(map(_setting_info, found.settings)), found.version)
            case SetSettingQuery():
                return self._set(query)
            case LeaseQuery(_, names):
                self.tokens += 1
                self.locks.append(LeaseInfo(self.tokens, not self.locks, "", "web1", (f"name {names[0]}",)))
                return self.locks[-1]
            case RenewLeaseQuery(token):
                return next((lock for lock in self.locks if lock.token == token), LeaseInfo(0))
            case ReleaseLeaseQuery(token):
                self.locks = [lock for lock in self.locks if lock.token != token]
                return None
        return self.status

    def _set(self, query: SetSettingQuery) -> SettingInfo:
        if reason := objection(query.name, query.value):
            raise RequestFailed("failed", reason)
        change: Any = DeleteSetting(query.name, query.version)
        if query.value is not None:
            change = SetSetting(query.name, query.value, query.version)
        done = result_of(self.state.apply(pack(change)))
        if isinstance(done, Refused):
            raise RequestFailed("failed", done.reason)
        assert isinstance(done, Setting)
        if not done.done:
            raise RequestFailed("changed", f"{query.name} has another version")
        return _setting_info(done)


def _setting_info(setting: Any) -> SettingInfo:
    return SettingInfo(setting.name, setting.value, setting.version)
