"""Recovery, backup and restore as the agent does them, with real logs."""

from __future__ import annotations

import dataclasses
import shutil
import stat
from pathlib import Path
from random import Random
from unittest.mock import patch

import msgspec
import pytest
import trio
from structlog.testing import capture_logs

from l2sync.agent.quorum.member import QuorumError
from l2sync.agent.quorum.queue_client import QueueClient
from l2sync.agent.quorum.recovery import recover, take_backup
from l2sync.consensus import Envelope
from l2sync.quorum.saved_states import MAX_SAVED_STATES
from l2sync.replicated import GetSetting, ReplicatedState, SetSetting, Setting
from l2sync.replicated.queue_commands import NameQueue
from l2sync.schema.positions import TreePositions
from l2sync.schema.workloads import (
    DECLARED,
    LAST_RUN,
    Position,
    Run,
    Workload,
    decode_run,
    decode_workload,
    encode_workload,
)
from l2sync.workloads.placement import IN_SYNC, PlacementInput, start_blocker
from l2sync.workloads.view import ALL_ENGINES, describe

from .network import Host, setting, three


async def reinstall(hosts: list[Host]) -> None:
    for host in hosts:
        await host.end()
        shutil.rmtree(host.net.state_dir(host.name))
    # The rig's seeds would give each host its former incarnation.
    with patch(f"{Host.__module__}.Random", lambda name: Random(f"new {name}")):
        for host in hosts:
            host.begin()


async def test_the_advice_leads_a_survivor_and_reinstalled_hosts_to_a_quorum(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path) as (first, second, survivor):
        await survivor.client.change(SetSetting("x", b"1"), 5)
        await reinstall([first, second])
        await trio.sleep(5)
        with pytest.raises(QuorumError, match="needed; online but not voting, as after a reinstall: web1, web2; if"):
            await setting(survivor, "x")
        for host in (first, survivor):
            with pytest.raises(QuorumError, match="lost for good, run l2sync quorum recover"):
                await host.client.start("web", away=["web9"])
        with pytest.raises(QuorumError, match=r"no member of the quorum, but web\d is"):
            await recover(first.client, "web", None, 0)
        with pytest.raises(QuorumError, match="no copy"):
            await first.member.read_stale(GetSetting("x"))
        stale = await survivor.member.read_stale(GetSetting("x"))
        assert isinstance(stale, Setting) and stale.value == b"1"
        began = trio.current_time()
        await recover(survivor.client, "web", None, 15)
        assert trio.current_time() > began + 15
        await trio.sleep(5)
        await survivor.end()
        assert await setting(first, "x") == b"1"


async def test_a_recovery_is_on_disk_when_it_is_answered(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as (survivor, *_):
        await survivor.client.change(SetSetting("x", b"1"), 5)
        survivor.net.cut = {"web2", "web3"}
        assert (await recover(survivor.client, "web", None, 0)).awaited == ("web2", "web3")
        await survivor.end()
        survivor.begin()
        assert await setting(survivor, "x") == b"1"


async def test_a_majority_that_returns_during_the_wait_ends_the_recovery(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path) as (host, *_), trio.open_nursery() as nursery:
        host.net.cut = {"web1"}

        async def heal() -> None:
            await trio.sleep(10)
            host.net.cut = set()

        nursery.start_soon(heal)
        with pytest.raises(QuorumError, match="has a majority, so there is nothing to recover"):
            await recover(host.client, "web", None, 15)


@pytest.mark.parametrize("cluster", ["web", "staging"])
async def test_a_backup_is_restored_after_all_are_lost(autojump_clock: object, tmp_path: Path, cluster: str) -> None:
    async with three(tmp_path) as hosts:
        await hosts[0].client.change(SetSetting("x", b"1"), 5)
        content = await take_backup(hosts[2].client, stale=False)
        with pytest.raises(QuorumError, match="first run l2sync quorum remove web2 web3"):
            await recover(hosts[0].client, "web", content, 0)
        await reinstall(hosts)
        done = await recover(hosts[1].client, cluster, content, 0)
        assert done.awaited == (("web1", "web3") if cluster == "web" else ())
        assert await setting(hosts[0], "x") == b"1"


async def test_a_bad_backup_changes_nothing_and_a_good_one_rolls_back(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 1) as (host, *_):
        await host.client.change(SetSetting("x", b"1"), 5)
        content = await take_backup(host.client, stale=False)
        await host.client.change(SetSetting("x", b"2"), 5)
        for bad, reason in [
            (b"", "not a backup"),
            (content[:-1], "damaged or incomplete"),
            (content.replace(b"backup 1\n", b"backup 2\n"), "has format 2"),
        ]:
            with pytest.raises(QuorumError, match=reason):
                await recover(host.client, "web", bad, 0)
        assert await setting(host, "x") == b"2"
        await recover(host.client, "web", content, 0)
        assert await setting(host, "x") == b"1"


async def test_a_restore_on_a_host_that_finds_the_members_late_changes_nothing(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 2) as (member, _, outsider), trio.open_nursery() as nursery:
        content = await take_backup(member.client, stale=False)
        await member.client.change(SetSetting("x", b"later"), 5)
        member.net.cut = {outsider.name}  # as when its agent has just started

        async def heal() -> None:
            await trio.sleep(5)
            member.net.cut = set()

        nursery.start_soon(heal)
        with pytest.raises(QuorumError, match=r"no member of the quorum, but web\d is"):
            await recover(outsider.client, "web", content, 15)
        await trio.sleep(5)
        assert await setting(member, "x") == b"later"


@pytest.mark.parametrize("from_backup", [False, True])
async def test_a_member_that_hears_a_majority_but_not_its_leader_does_not_recover(
    autojump_clock: object, tmp_path: Path, from_backup: bool
) -> None:
    async with three(tmp_path) as (leader, _, host):
        await trio.sleep(5)  # until the last member has the state
        content = await take_backup(host.client, stale=False) if from_backup else None
        receive = host.member.receive

        def receive_from_followers(envelope: Envelope, size: int) -> None:
            if envelope.sender.address != leader.name:
                receive(envelope, size)

        with patch.object(host.member, "receive", receive_from_followers):
            await trio.sleep(5)
            await leader.client.change(SetSetting("x", b"later"), 5)
            with pytest.raises(QuorumError, match="a majority of the members answers"):
                await recover(host.client, "web", content, 15)
        await trio.sleep(5)
        assert await setting(leader, "x") == b"later"


async def test_a_former_member_that_is_too_old_to_return_is_named(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as (survivor, old, _):
        old.member.state.VERSION = 0
        survivor.net.cut = {"web2", "web3"}
        await recover(survivor.client, "web", None, 0)
        await QueueClient(survivor.client).change(NameQueue("jobs", 1), 5)
        survivor.net.cut = {"web3"}
        await trio.sleep(5)
        status = survivor.member.status()
        assert status is not None and (status.awaited, status.outdated) == (("web2", "web3"), ("web2",))
        old.member.state.VERSION = ReplicatedState.VERSION
        await trio.sleep(5)
        status = survivor.member.status()
        assert status is not None and (status.awaited, status.outdated) == (("web3",), ())


def saved(host: Host) -> list[Path]:
    return sorted(host.net.state_dir(host.name).glob("quorum-*.backup"))


@pytest.mark.parametrize("restart", [False, True])
async def test_a_mistaken_recovery_is_undone_with_the_saved_state(
    autojump_clock: object, tmp_path: Path, restart: bool
) -> None:
    async with three(tmp_path) as (first, second, mistaken):
        await trio.sleep(5)
        first.net.cut = {mistaken.name}
        await first.client.change(SetSetting("x", b"only the majority has it"), 5)
        await recover(mistaken.client, "web", None, 0)
        for host in (first, second) if restart else ():
            await host.end()
            with patch(f"{Host.__module__}.Random", lambda name: Random(f"new {name}")):
                host.begin()
        with capture_logs() as logs:
            first.net.cut = set()
            await trio.sleep(15)
        assert await setting(first, "x") == b""
        files = saved(first) + saved(second)
        assert [str(one) for one in files] == sorted(one["path"] for one in logs if "path" in one)
        assert [stat.S_IMODE(one.stat().st_mode) for one in files] == [0o600, 0o600]
        for host in (first, second):
            await mistaken.client.remove(host.name, 8)
        await trio.sleep(5)
        assert saved(first) + saved(second) == files  # an ordinary removal loses nothing
        first.net.cut = {mistaken.name}  # or the others are added again after the first restore
        for file in files:
            await recover(mistaken.client, "web", file.read_bytes(), 0)
            assert await setting(mistaken, "x") == b"only the majority has it"


async def test_the_last_states_that_were_restored_over_are_kept(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 1) as (host, *_):
        content = await take_backup(host.client, stale=False)
        for number in range(MAX_SAVED_STATES + 2):
            await host.client.change(SetSetting("x", b"%d" % number), 5)
            await recover(host.client, "web", content, 0)
        assert len(saved(host)) == MAX_SAVED_STATES
        await recover(host.client, "web", saved(host)[0].read_bytes(), 0)
        assert await setting(host, "x") == b"2"


@pytest.mark.parametrize("forced", [False, True])
@pytest.mark.parametrize(
    "run", [None, Run(host="web1", token=7, tree="www", replicas=("web1", "web2"), position=Position("a", 1))]
)
async def test_after_a_restore_a_workload_with_a_tree_waits_for_force(
    autojump_clock: object, tmp_path: Path, run: Run | None, forced: bool
) -> None:
    shop = Workload(name="shop", command=("true",), tree="www", host="web1", forced=forced, generation=1)
    async with three(tmp_path, 1) as (host, *_):
        await host.client.change(SetSetting(DECLARED + "shop", encode_workload(shop)), 5)
        await host.client.change(SetSetting(DECLARED + "bare", encode_workload(Workload(name="bare"))), 5)
        if run:
            await host.client.change(SetSetting(LAST_RUN + "shop", msgspec.json.encode(run)), 5)
        await recover(host.client, "web", await take_backup(host.client, stale=False), 0)
        shop = decode_workload(await setting(host, DECLARED + "shop"))
        run = decode_run(await setting(host, LAST_RUN + "shop"))
        assert await setting(host, LAST_RUN + "bare") == b""

    def seen(name: str, workload: Workload) -> PlacementInput:
        inputs = PlacementInput(name, workload, run, engines=ALL_ENGINES, online=frozenset({name}), tree_state=IN_SYNC)
        return dataclasses.replace(inputs, positions={"www": TreePositions({name: {"a": 1}})})

    for name in ("web1", "web2"):
        assert "from a backup" in start_blocker(seen(name, shop))
        info = describe(seen(name, shop), 0)
        assert info.state == "waiting" and "start shop --host NODE --force" in info.why
    assert not start_blocker(seen("web1", msgspec.structs.replace(shop, forced=True, generation=2)))
