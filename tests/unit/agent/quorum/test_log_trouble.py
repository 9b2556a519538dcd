"""A member's log: what is in it after a restart, and what follows if it can't be used."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
import trio
from structlog.testing import capture_logs

from l2sync.agent.quorum.member import QuorumError
from l2sync.consensus import DurableState, Envelope, Member, Send
from l2sync.consensus.messages import Accept, Prepare
from l2sync.quorum.log_store import NAME, LogStore
from l2sync.replicated import (
    GetSetting,
    SetSetting,
)
from tests.rig.agent_parts import quorum_requests_of

from .network import setting, three


def logs(root: Path) -> list[Path]:
    return list(root.rglob("quorum*"))


async def test_a_host_without_a_quorum_has_no_file_and_says_nothing(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 0) as hosts:
        await trio.sleep(60)
        assert hosts[0].net.sent == 0 and not logs(tmp_path)
        with pytest.raises(QuorumError, match="no member of a quorum answers") as refused:
            await hosts[0].client.ask(GetSetting("x"), 5)
        assert refused.value.no_majority
        await trio.sleep(1)
        assert not logs(tmp_path), "asking leaves nothing behind"


async def test_a_restarted_quorum_has_what_it_had(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        await hosts[0].client.change(SetSetting("x", b"1"), 5)
        for host in hosts:
            await host.end()
        for host in hosts:
            host.begin()
        assert await setting(hosts[2], "x") == b"1"


async def test_a_member_that_lost_its_log_says_so_and_is_added_again(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        await hosts[0].client.change(SetSetting("x", b"1"), 5)
        await trio.sleep(1)
        await hosts[2].end()
        (tmp_path / "web3" / NAME).unlink()
        hosts[0].net.cut = {"web3"}
        hosts[2].begin()
        await trio.sleep(1)
        assert hosts[2].member.status() is None and "missing" in (hosts[2].member.lost or "")
        hosts[0].net.cut = set()
        await trio.sleep(5)
        status = hosts[2].member.status()
        assert status is not None and status.role == "member" and hosts[2].member.lost is None
        assert await setting(hosts[2], "x") == b"1"


async def test_a_quorum_that_was_started_is_on_the_disk(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 1) as hosts:
        await hosts[0].end()
        hosts[0].begin()
        assert await setting(hosts[0], "x") == b""


async def test_who_is_asked_for_a_vote_without_having_a_state_writes_nothing(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 0) as hosts:
        hosts[0].send_quorum([Send("web2", Envelope(7, Member("web1", 5), Prepare(1)))])
        await trio.sleep(5)
        assert not logs(tmp_path)


async def test_a_renamed_copy_of_a_member_does_not_vote_in_its_place(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        await trio.sleep(1)
        await hosts[1].end()
        await hosts[2].end()
        (tmp_path / "web2").rename(tmp_path / "web3")
        hosts[2].begin()
        await trio.sleep(1)
        assert "it is the log of web2, and this host is web3" in (hosts[2].member.lost or "")
        assert hosts[2].member.status() is None


async def test_requests_end_while_the_log_cannot_be_written(
    autojump_clock: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path, 1) as hosts:

        def full(self: LogStore, told: object) -> None:
            raise OSError(errno.ENOSPC, "No space left on device")

        with monkeypatch.context() as patch, trio.fail_after(10):
            patch.setattr(LogStore, "write", full)
            with pytest.raises(QuorumError, match="No space left on device") as refused:
                await hosts[0].client.change(SetSetting("x", b"1"), 5)
            assert refused.value.no_majority and refused.value.unsure


@pytest.mark.system
@pytest.mark.parametrize("times", [1, 100])
async def test_requests_end_though_the_log_cannot_be_read(
    autojump_clock: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, times: int
) -> None:
    async with three(tmp_path, 1) as hosts:
        await hosts[0].end()
        load, errors = LogStore.load, [OSError(errno.EIO, "Input/output error")] * times

        def fail(self: LogStore) -> DurableState | None:
            if errors:
                raise errors.pop()
            return load(self)

        monkeypatch.setattr(LogStore, "load", fail)
        hosts[0].begin()
        with trio.fail_after(10):
            if times == 1:
                assert await setting(hosts[0], "x") == b""
            else:
                with pytest.raises(QuorumError, match="Input/output error") as refused:
                    await setting(hosts[0], "x")
                assert refused.value.no_majority


async def test_an_error_in_the_quorum_is_a_problem_and_not_the_end_of_the_status(
    autojump_clock: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail() -> None:
        raise RuntimeError("a bug")

    async with three(tmp_path, 1) as hosts:
        requests = quorum_requests_of(hosts[0].client)
        assert requests.problem() is None
        monkeypatch.setattr(hosts[0].member, "problem", fail)
        assert requests.problem() == "an error in the quorum: a bug"


async def test_rare_errors_do_not_keep_a_member_away_for_longer_each_time(
    autojump_clock: object, tmp_path: Path
) -> None:
    """Given a message that causes an error every two minutes, then the member is back after a second each time."""
    async with three(tmp_path, 1) as hosts:
        with capture_logs() as logs:
            for _ in range(4):
                await trio.sleep(120)
                hosts[0].member.receive(Envelope(0, Member("web2", 1), Accept(None, None)), 1)
            await trio.sleep(1)
    assert [one["again_s"] for one in logs if one["event"] == "quorum_failed"] == [1, 1, 1, 1]


async def test_a_member_counts_what_it_does(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 1) as hosts:
        requests = quorum_requests_of(hosts[0].client)
        before = dict(requests.counters)
        await hosts[0].client.change(SetSetting("x", b"1"), 5)
        hosts[0].member.receive(Envelope(0, Member("web2", 1), Accept(None, None)), 1)
        await trio.sleep(5)
        told = requests.counters
        assert before["quorum_masters"] == 1 and told["quorum_masters"] == 2
        assert told["quorum_writes"] > before["quorum_writes"] and told["quorum_failed"] == 1
        assert quorum_requests_of(hosts[1].client).counters == {}
