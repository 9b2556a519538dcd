"""A witness answers what it has on the disk, and asks nobody."""

from __future__ import annotations

import errno
import sqlite3
from pathlib import Path
from random import Random

import pytest
import trio

from l2sync.consensus import Envelope, Fault, Member, Message, Snapshot
from l2sync.consensus.messages import (
    Accept,
    Accepted,
    Changes,
    Prepare,
    Promise,
    RemoveMember,
    Start,
    Submit,
    Submitted,
)
from l2sync.quorum.backup_file import decode_backup
from l2sync.quorum.log_store import LogStore
from l2sync.replicated import SetSetting, pack
from l2sync.replicated.commands import Upgrade
from l2sync.replicated.queue_commands import SendMessage
from l2sync.witness.voter import NoAnswer, Voter

GROUP = 77
WEB1, WEB2 = Member("web1", 5), Member("web2", 6)
URL = "http://witness:10000"


class Witness:
    """A witness whose agent may be started again, and what it is told."""

    def __init__(self, state_dir: Path) -> None:
        self.state_dir = state_dir
        self.incarnation = 0
        self.now = 10**9
        self.begin()

    def begin(self) -> None:
        self.voter = Voter(self.state_dir, Random(1), lambda: self.now)

    async def say(self, message: Message, sender: Member = WEB1) -> Message | None:
        answer = await self.voter.answer(Envelope(GROUP, sender, message))
        if answer is None:
            return None
        self.incarnation = answer.sender.incarnation
        return answer.message

    async def join(self) -> None:
        """Have it added to a quorum of two hosts."""
        refused = await self.say(Accept(1, 1))
        assert isinstance(refused, Accepted) and refused.fault is Fault.STATE
        me = Member(URL, self.incarnation)
        started = await self.say(Start(1, 2, "web", me, (WEB1, WEB2, me), b""))
        assert isinstance(started, Accepted) and started.accepted and not started.may_lead


async def test_a_witness_learns_its_address_from_who_adds_it(tmp_path: Path) -> None:
    witness = Witness(tmp_path)
    assert witness.voter.status() is None
    await witness.join()
    status = witness.voter.status()
    assert status is not None and [one.address for one in status.members] == ["web1", "web2", URL]


async def test_a_witness_does_not_vote_twice_in_an_instance_even_after_a_restart(tmp_path: Path) -> None:
    witness = Witness(tmp_path)
    await witness.join()
    first = await witness.say(Prepare(2, 3))
    assert isinstance(first, Promise) and first.accepted == 2
    witness.begin()
    second = await witness.say(Prepare(2, 3), WEB2)
    assert isinstance(second, Promise) and second.accepted > 2


async def test_a_host_that_lacks_what_nobody_keeps_gets_the_state_from_the_witness(tmp_path: Path) -> None:
    witness = Witness(tmp_path)
    await witness.join()
    witness.now *= 9  # the master was not heard for long
    told = await witness.say(Prepare(2, 1, probe=True), WEB2)
    assert isinstance(told, Promise) and told.fault is Fault.GAP
    assert isinstance(told.state, Snapshot) and told.state.sequence == 2


async def test_news_do_not_pile_up_in_a_witness(tmp_path: Path) -> None:
    witness = Witness(tmp_path)
    await witness.join()
    value = Changes((pack(Upgrade(1)), pack(SetSetting("x", b"1")), pack(SendMessage(1, b"x"))))
    await witness.say(Accept(1, 3, value))
    await witness.say(Accept(1, 4))
    assert witness.voter.state.queues.queues() == [1]
    assert not witness.voter.state.take_news() and not witness.voter.state.queues.arrived


async def test_a_witness_names_the_master_to_who_asks_for_a_change(tmp_path: Path) -> None:
    witness = Witness(tmp_path)
    assert await witness.say(Submit(1, 1, b"x")) is None
    await witness.join()
    told = await witness.say(Submit(1, 1, b"x"), WEB2)
    assert isinstance(told, Submitted) and (told.fault, told.master) == (Fault.STATE, "web1")


async def test_a_witness_with_a_full_disk_does_not_answer_and_comes_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    witness = Witness(tmp_path)
    await witness.join()

    def full(self: LogStore, told: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(LogStore, "write", full)
        for _ in range(2):
            with pytest.raises(NoAnswer, match="No space left on device"):
                await witness.say(Prepare(2, 3))
        assert "No space" in (witness.voter.stuck or "")
    # The vote that could not be written still counts
    other = await witness.say(Prepare(2, 3), WEB2)
    assert isinstance(other, Promise) and other.accepted > 2
    assert witness.voter.stuck is None


def damaged(self: LogStore, told: object) -> None:
    error = sqlite3.DatabaseError("database disk image is malformed")
    error.sqlite_errorcode = sqlite3.SQLITE_CORRUPT
    raise error


async def test_a_witness_whose_log_is_damaged_is_another_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    witness = Witness(tmp_path)
    await witness.join()
    before = witness.incarnation
    with monkeypatch.context() as patch:
        patch.setattr(LogStore, "write", damaged)
        with pytest.raises(NoAnswer):
            await witness.say(Accept(1, 3, Changes((b"x",))))
    told = await witness.say(Accept(1, 3, Changes((b"x",))))
    assert isinstance(told, Accepted) and told.fault is Fault.STATE
    assert witness.incarnation != before


async def test_a_witness_that_was_removed_can_be_added_at_another_address(tmp_path: Path) -> None:
    witness = Witness(tmp_path)
    await witness.join()
    before = witness.incarnation
    await witness.say(Accept(1, 3, RemoveMember(URL)))
    await witness.say(Accept(1, 4, Changes(())))
    gone = await witness.say(Accept(1, 5))
    assert isinstance(gone, Accepted) and gone.fault is Fault.STATE
    assert witness.voter.status() is None and witness.incarnation != before
    me = Member("http://10.0.0.9:10000", witness.incarnation)
    started = await witness.say(Start(1, 6, "web", me, (WEB1, WEB2, me), b""))
    assert isinstance(started, Accepted) and started.accepted


async def test_a_witness_saves_its_state_once_before_a_recovery_takes_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **options: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    witness = Witness(tmp_path)
    await witness.join()
    survivor = Member("web1", 99)
    start = Start(1 << 20, 1 << 40, "web", Member(URL, witness.incarnation), (survivor,), b"")
    # First the copy can't be written, then the log.
    for failing in ("saved_states.replace_file", "log_store.blake2b"):
        with monkeypatch.context() as patched, pytest.raises(NoAnswer):
            patched.setattr(f"l2sync.quorum.{failing}", fail)
            await witness.say(start, survivor)
    await witness.say(start, survivor)
    assert witness.voter.status() is None
    (file,) = await trio.Path(tmp_path).glob("quorum-*.backup")
    backup = decode_backup(await file.read_bytes())
    assert (backup.group, backup.cluster, backup.snapshot.sequence) == (GROUP, "web", 2)
