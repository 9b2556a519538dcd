"""Users ask the quorum through their host, whether that is a member or not."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest
import trio

from l2sync.agent.quorum.member import QuorumError
from l2sync.consensus import Send
from l2sync.replicated import (
    AcquireLock,
    GetSetting,
    ListLocks,
    LockState,
    LockStates,
    ReleaseLock,
    Resource,
    SetSetting,
    pack,
)
from l2sync.schema.quorum import LeaseQuery, QuorumInfo, QuorumStatusQuery
from l2sync.schema.requests import success
from tests.rig.agent_parts import quorum_requests_of

from .network import SECOND, Host, InlineWorker, setting, three


async def test_what_one_host_sets_the_others_read_and_so_does_a_host_that_is_no_member(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 2) as hosts:
        await hosts[0].client.change(SetSetting("rate", b"5"), 5)
        assert [await setting(host, "rate") for host in hosts] == [b"5"] * 3
        assert hosts[2].member.status() is None


async def test_a_second_quorum_is_refused(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 1) as hosts:
        with pytest.raises(QuorumError, match="web1 is a member of a quorum already: run l2sync quorum add web2 there"):
            await hosts[1].client.start("web")
        with pytest.raises(QuorumError, match="this host is a member"):
            await hosts[0].client.start("web")


async def test_without_a_majority_nothing_is_done_and_it_says_how_many_are_here(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path) as hosts:
        hosts[0].net.cut = {"web1"}
        with pytest.raises(
            QuorumError, match="no majority: 1 of 3 members is here, and 2 are needed; away: web2, web3"
        ):
            await hosts[0].client.change(SetSetting("x", b"1"), 5)
        await hosts[1].client.change(SetSetting("x", b"2"), 5)
        # The status says so after a while, and only there
        assert hosts[0].member.problem() is None
        await trio.sleep(10)
        assert "no majority: 1 of 3 members is here" in (hosts[0].member.problem() or "")
        assert hosts[1].member.problem() is None
        hosts[0].net.cut = set()
        assert await setting(hosts[0], "x") == b"2"
        assert hosts[0].member.problem() is None


async def test_a_queued_lock_is_held_as_soon_as_the_one_before_ends(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        wanted = [AcquireLock(host.name, (Resource("name", b"backup"),), 30 * SECOND, wait=True) for host in hosts]
        locks = [await host.client.change(one, 5) for host, one in zip(hosts, wanted, strict=True)]
        assert [isinstance(lock, LockState) and lock.held for lock in locks] == [True, False, False]
        tokens = [lock.token for lock in locks if isinstance(lock, LockState)]
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            held: list[LockState] = []

            async def wait() -> None:
                held.append(await hosts[1].client.renew(tokens[1], 10, 5))

            nursery.start_soon(wait)
            await trio.sleep(2)
            assert not held
            await hosts[0].client.change(ReleaseLock(tokens[0]), 5)
        assert held[0].held and trio.current_time() - began < 2.5
        # A host that is no member asks each second
        await hosts[1].client.change(ReleaseLock(tokens[1]), 5)
        assert (await hosts[2].client.renew(tokens[2], 10, 5)).held


async def test_a_lock_whose_answer_came_too_late_is_given_back(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        wanted = AcquireLock("web2", (Resource("name", b"backup"),), 30 * SECOND, wait=True)
        # When the only master is cut off with a request on its way, and the user gives up
        hosts[0].net.cut = {"web1", "web2", "web3"}
        with pytest.raises(QuorumError, match="no majority"):
            await hosts[1].client.lock(wanted, 5)
        hosts[0].net.cut = set()
        await trio.sleep(3)
        # Then nobody has the lock once the hosts hear each other again
        assert await hosts[2].client.ask(ListLocks(), 5) == LockStates(())
        lock = await hosts[2].client.lock(wanted, 5)
        assert isinstance(lock, LockState) and lock.held


async def test_who_watches_settings_hears_of_a_change(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        before = await hosts[1].client.settings("", None, 0, 5)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(hosts[0].client.change, SetSetting("x", b"1"), 5)
            after = await hosts[1].client.settings("", before.version, 30, 5)
        assert [one.name for one in after.settings] == ["x"]
        began = trio.current_time()
        await hosts[1].client.settings("", after.version, 30, 5)
        assert trio.current_time() - began >= 30


async def test_the_last_member_that_is_here_cannot_be_left_alone(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        with pytest.raises(QuorumError, match="nobody does not answer"):
            await hosts[0].client.add("nobody", 8)
        with pytest.raises(QuorumError, match="web4 is not a member"):
            await hosts[0].client.remove("web4", 8)
        await hosts[0].client.remove("web3", 8)
        await hosts[2].end()
        hosts[0].net.cut = {"web2"}
        await trio.sleep(1)
        with pytest.raises(QuorumError):
            await hosts[0].client.remove("web2", 3)


async def test_a_host_that_only_asked_is_taken_for_no_member(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 0) as hosts:
        with pytest.raises(QuorumError, match="no member of a quorum answers"):
            await hosts[1].client.ask(GetSetting("x"), 5)
        await hosts[0].client.start("web")


async def test_a_host_that_is_no_member_sees_who_is_master_and_who_has_which_lock(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 2) as hosts:
        requests = [quorum_requests_of(host.client) for host in hosts]
        await requests[0].answer(LeaseQuery(60, ("backup",), (), (), "tar"))
        await trio.sleep(10)
        told = msgspec.json.decode((await requests[2].answer(QuorumStatusQuery())).data, type=QuorumInfo)
        assert (told.role, told.master, [lock.holder for lock in told.locks or ()]) == ("none", "web1", ["web1 (tar)"])
        # And not any more when the quorum is gone
        hosts[0].net.cut = {"web3"}
        await trio.sleep(60)
        assert await requests[2].answer(QuorumStatusQuery()) == success(QuorumInfo("none"))


async def test_hosts_that_are_no_members_can_all_ask(autojump_clock: object, tmp_path: Path) -> None:
    """Also if they answer each other's search for members sooner than the member does."""
    async with three(tmp_path, 0) as hosts:
        member, send = hosts[2], hosts[2].send_quorum

        async def later(messages: Sequence[Send]) -> None:
            await trio.sleep(0.001)
            send(messages)

        def slowly(messages: Sequence[Send]) -> None:
            member.net.nursery.start_soon(later, messages)

        member.send_quorum = slowly
        await member.client.start("web")
        assert [await setting(host, "x") for host in hosts] == [b""] * 3


async def stall_log(member: Host, seconds: float, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given a master that the others have heard, and whose write to its log has just begun, and takes so long."""
    await trio.sleep(11)
    write = InlineWorker.run

    async def write_slowly(worker, job):
        monkeypatch.setattr(InlineWorker, "run", write)
        await trio.sleep(seconds)
        return await write(worker, job)

    monkeypatch.setattr(InlineWorker, "run", write_slowly)
    member.member.post(pack(SetSetting("x", b"1")))
    await trio.sleep(0.01)


async def test_a_request_waits_for_a_master_with_a_slow_disk(autojump_clock, tmp_path, monkeypatch):
    async with three(tmp_path, 1) as hosts:
        await stall_log(hosts[0], 6, monkeypatch)
        with trio.fail_after(2.5), pytest.raises(QuorumError):
            await hosts[1].client.ask(GetSetting("x"), 2)
        assert await setting(hosts[1], "x") == b"1"


async def test_the_search_for_members_counts_towards_the_timeout(autojump_clock, tmp_path, monkeypatch):
    async with three(tmp_path, 1) as hosts:
        await stall_log(hosts[0], 4, monkeypatch)
        send = hosts[0].send_quorum

        def send_and_fall_silent(messages):
            send(messages)
            if any(one.address == "web2" for one in messages):
                hosts[0].net.cut = {"web1"}

        hosts[0].send_quorum = send_and_fall_silent
        with trio.fail_after(6), pytest.raises(QuorumError, match="majority"):
            await hosts[1].client.ask(GetSetting("x"), 5)


@pytest.mark.parametrize(("seconds", "reason"), [(4, "web1 is a member"), (20, "web1 may be a member.*--anyway")])
async def test_a_master_with_a_slow_disk_prevents_a_second_quorum(
    autojump_clock, tmp_path, monkeypatch, seconds, reason
):
    async with three(tmp_path, 1) as hosts:
        await stall_log(hosts[0], seconds, monkeypatch)
        with pytest.raises(QuorumError, match=reason):
            await hosts[1].client.start("web")
