"""Settings that all agents obey, from the quorum to each host."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from structlog.testing import capture_logs

from l2sync.agent.control.path_names import Refusal
from l2sync.agent.quorum.common_settings import BAN, DROP_KEY, MAX_RATE, USE_KEY
from l2sync.consensus import Envelope, Member, Send
from l2sync.consensus.messages import Submitted
from l2sync.replicated import (
    DeleteSetting,
    SetSetting,
    Setting,
    Settings,
    pack,
)
from l2sync.schema.quorum import SetSettingQuery
from tests.rig.agent_parts import quorum_requests_of

from .network import NAMES, three


async def test_all_hosts_obey_what_the_quorum_has_set_members_or_not(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        obeyed: dict[str, list[bytes | None]] = {host.name: [] for host in hosts}
        for host in hosts:
            host.obey = lambda now, name=host.name: obeyed[name].append(now.get(MAX_RATE))
        await hosts[0].client.change(SetSetting(MAX_RATE, b"200Mbit"), 5)
        await trio.sleep(1)
        assert obeyed == {key: [b"200Mbit"] for key in NAMES}
        # One that was away hears of it later
        hosts[0].net.cut = {"web3"}
        await hosts[1].client.change(DeleteSetting(MAX_RATE), 5)
        await trio.sleep(1)
        hosts[0].net.cut = set()
        await trio.sleep(12)
        assert obeyed == {key: [b"200Mbit", None] for key in NAMES}
        # And a restarted member obeys again
        await hosts[1].client.change(SetSetting(MAX_RATE, b"100Mbit"), 5)
        await trio.sleep(1)
        await hosts[1].end()
        hosts[1].begin()
        hosts[1].obey = lambda now: obeyed["web2"].append(now[MAX_RATE])
        await trio.sleep(1)
        assert obeyed["web2"][-2:] == [b"100Mbit", b"100Mbit"]


def made_up(rate: bytes, version: int) -> Submitted:
    """What a host of the cluster says in the master's place."""
    return Submitted(0, 0, pack(Settings((Setting(MAX_RATE, rate, version),), version)))


async def test_a_member_obeys_what_was_decided_whatever_another_host_claims(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 2) as hosts:
        obeyed: dict[str, list[bytes | None]] = {host.name: [] for host in hosts}
        for host in hosts:
            host.obey = lambda now, name=host.name: obeyed[name].append(now.get(MAX_RATE))
        await hosts[0].client.change(SetSetting(MAX_RATE, b"200Mbit"), 5)
        await trio.sleep(1)
        for version in range(1 << 40, (1 << 40) + 10):
            told = Envelope(hosts[0].net.group, Member("web3", 1), made_up(b"1Mbit", version))
            hosts[2].send_quorum([Send(name, told) for name in ("web1", "web2")])
            await trio.sleep(5)
        assert obeyed["web1"] == obeyed["web2"] == [b"200Mbit"]
        await hosts[0].client.change(DeleteSetting(MAX_RATE), 5)
        await trio.sleep(1)
        assert obeyed["web1"] == obeyed["web2"] == [b"200Mbit", None]


async def test_a_host_that_becomes_a_member_forgets_what_it_was_told_before(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 1) as hosts:
        obeyed: list[bytes | None] = []
        hosts[1].obey = lambda now: obeyed.append(now.get(MAX_RATE))
        hosts[2].send_quorum(
            [Send("web2", Envelope(hosts[0].net.group, Member("web3", 1), made_up(b"1Mbit", 1 << 40)))]
        )
        await trio.sleep(1)
        await hosts[0].client.add("web2", 8)
        await trio.sleep(12)
        assert obeyed[-2:] == [b"1Mbit", None]


async def test_a_restarted_member_learns_that_nothing_is_set(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        await hosts[1].end()
        hosts[1].begin()
        obeyed: list[dict[str, bytes]] = []
        hosts[1].obey = lambda now: obeyed.append(dict(now))
        await trio.sleep(12)
        assert obeyed == [{}]


async def test_a_setting_that_no_agent_could_obey_is_refused(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 1) as hosts:
        requests = quorum_requests_of(hosts[0].client)
        for name, value, told in (
            (MAX_RATE, b"200", "'200' is not a rate, as it may mean bits or bytes: write 200Mbit or 200MB/s"),
            (MAX_RATE, b"500kbit", "below the lowest rate"),
            ("l2sync/maxrate", b"200Mbit", "there are only l2sync/max_rate, l2sync/ban/NODE"),
        ):
            with pytest.raises(Refusal, match=told):
                await requests.answer(SetSettingQuery(name, value))
        await requests.answer(SetSettingQuery(MAX_RATE, b"200Mbit"))


async def test_the_master_bans_the_nodes_that_settings_name_but_no_member(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 2) as hosts:
        ordered: dict[str, list[frozenset[str]]] = {host.name: [] for host in hosts}
        for host in hosts:
            host.ban = ordered[host.name].append
        with capture_logs() as logs:
            for name in ("web3", "web2"):
                await hosts[2].client.change(SetSetting(BAN + name, b"broken"), 5)
            await trio.sleep(12)
        # Again and again, because a user may have lifted the ban
        assert ordered["web1"][-2:] == [{"web3"}, {"web3"}] and not ordered["web2"] + ordered["web3"]
        assert [one["node"] for one in logs if one["event"] == "member_not_banned"] == ["web2"]
        # When the member is removed, it is banned as well
        await hosts[0].client.remove("web2", 5)
        await trio.sleep(12)
        assert ordered["web1"][-1] == {"web2", "web3"}
        for name in ("web3", "web2"):
            await hosts[0].client.change(DeleteSetting(BAN + name), 5)
        assert ordered["web1"][-1] == frozenset()


async def test_a_ban_that_could_not_hold_is_refused(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:

        def prepare(name: str, value: bytes) -> bytes:
            if name != "l2sync/ban/web3":
                raise ValueError("no node of this name")
            return value

        requests = quorum_requests_of(hosts[0].client, prepare=prepare)
        for name, value, told in (
            ("web2", b"broken", "first run l2sync quorum remove web2"),
            ("web33", b"broken", "no node of this name"),
            ("web3", b" ", "say why the node is banned"),
        ):
            with pytest.raises(Refusal, match=told):
                await requests.answer(SetSettingQuery(BAN + name, value))
        await requests.answer(SetSettingQuery(BAN + "web3", b"broken"))
        await requests.answer(SetSettingQuery(BAN + "web3", None))


async def test_a_key_is_not_dropped_while_a_host_is_away_that_may_use_it(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 1) as hosts:
        away = ["web2"]
        requests = quorum_requests_of(hosts[0].client, lambda: away)
        await requests.answer(SetSettingQuery(USE_KEY, b"2"))
        with pytest.raises(Refusal, match="web2 may still use this key"):
            await requests.answer(SetSettingQuery(DROP_KEY, b"1"))
        away.clear()
        await requests.answer(SetSettingQuery(DROP_KEY, b"1"))
        for value in (b"", b"256", b"-1", b"two"):
            with pytest.raises(Refusal, match="is not the id of a key"):
                await requests.answer(SetSettingQuery(USE_KEY, value))


async def test_settings_that_mean_nothing_are_not_sent_to_all_hosts(autojump_clock: object, tmp_path: Path) -> None:
    """A member at a URL can write any setting, past the checks of the command."""
    async with three(tmp_path, 1) as hosts:
        obeyed: list[dict[str, bytes]] = []
        hosts[2].obey = lambda now: obeyed.append(dict(now))
        for name in (MAX_RATE, "l2sync/other", BAN + "x"):
            await hosts[0].client.change(SetSetting(name, b"1" * 60_000), 5)
        await hosts[0].client.change(SetSetting(USE_KEY, b"0a1b2c3d"), 5)
        await trio.sleep(12)
        assert obeyed[-1] == {USE_KEY: b"0a1b2c3d"}
