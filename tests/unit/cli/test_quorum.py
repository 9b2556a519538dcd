"""The commands that a majority decides about, against an agent that answers from a script."""

from __future__ import annotations

import json
import mmap
import threading
import time
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from l2sync.consensus import Snapshot
from l2sync.consensus.recovery import Backup
from l2sync.process import guard
from l2sync.process.boot_clock import boot_time
from l2sync.quorum.backup_file import encode_backup
from l2sync.schema.quorum import (
    GetSettingQuery,
    LeaseInfo,
    LeaseQuery,
    MemberInfo,
    QuorumInfo,
    QuorumMemberQuery,
    QuorumStartQuery,
    QuorumStatusQuery,
    ReleaseLeaseQuery,
    RenewLeaseQuery,
    SetSettingQuery,
    SettingInfo,
    SettingsInfo,
    SettingsQuery,
)
from l2sync.schema.requests import LockQuery, Query, Reply, UnlockQuery, failure, success

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
NO_MAJORITY = "no majority: 1 of 3 members is here, and 2 are needed; away: web2, web3"


def lease(token: int, held: bool = True, waits_for: str = "") -> Reply:
    return success(LeaseInfo(token, held, waits_for))


# --- locks ------------------------------------------------------------------------------------------


def test_a_command_has_the_token_and_the_lock_ends_with_it(agent: FakeAgent, l2sync: Run, tmp_path: Path) -> None:
    agent.answer = lambda query: lease(17)
    status, out, _ = l2sync(
        "lock", "--quorum", "--name", "a", "--name", "b", "--", "sh", "-c", "echo $L2SYNC_TOKEN; exit 7"
    )
    assert (status, out) == (7, "17\n")
    assert agent.asked == [LeaseQuery(15, ("a", "b"), (), (), "sh"), ReleaseLeaseQuery(17)]


def test_paths_are_locked_for_the_sync_too(agent: FakeAgent, l2sync: Run, tmp_path: Path) -> None:
    agent.answer = lambda query: lease(17)
    assert l2sync("lock", "--quorum", tmp_path / "x", "--", "true")[0] == 0
    kinds = [type(query) for query in agent.asked]
    assert kinds == [LeaseQuery, LockQuery, UnlockQuery, ReleaseLeaseQuery]


def test_who_is_queued_runs_the_command_when_the_lock_is_held(agent: FakeAgent, l2sync: Run) -> None:
    """A renewal tells that. It is asked for at once, and repeated before the command begins."""

    def answer(query: Query) -> Reply:
        held = isinstance(query, RenewLeaseQuery) and len(agent.asked) > 2
        return lease(17, held, "" if held else "web2")

    agent.answer = answer
    assert l2sync("lock", "--quorum", "--name", "a", "--ttl", "60", "--", "echo", "done")[:2] == (0, "done\n")
    assert agent.asked[1:3] == [RenewLeaseQuery(17, 20)] * 2


@pytest.mark.system
@pytest.mark.slow
def test_a_queued_request_outlives_an_election(agent: FakeAgent, l2sync: Run) -> None:
    """The answer to its renewal then comes when a lock of this time would have been given up."""

    def answer(query: Query) -> Reply:
        if len(agent.asked) == 2:
            time.sleep(9.2)
        return lease(17, len(agent.asked) > 2, "web2")

    agent.answer = answer
    assert l2sync("lock", "--quorum", "--name", "a", "--ttl", "9", "--", "echo", "done")[:2] == (0, "done\n")


def test_who_does_not_want_to_wait_withdraws_the_request(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: lease(17, False, "web2 (backup)")
    status, out, err = l2sync("lock", "--quorum", "--name", "a", "--wait", "0", "--", "echo", "ran")
    assert (status, out, err) == (3, "", "l2sync: web2 (backup) has the lock\n")
    assert agent.asked[-1] == ReleaseLeaseQuery(17)


@pytest.mark.parametrize(
    "words",
    [("lock", "--quorum", "--name", "a", "--", "true"), ("lead", "a", "--", "true"), ("setting", "set", "a", "1")],
)
def test_without_a_majority_the_exit_status_is_3_and_it_says_who_is_away(
    agent: FakeAgent, l2sync: Run, words: tuple[str, ...]
) -> None:
    agent.refuse("no_majority", NO_MAJORITY)
    assert l2sync(*words) == (3, "", f"l2sync: {NO_MAJORITY}\n")


@pytest.mark.system
@pytest.mark.slow
def test_a_command_is_killed_when_the_lock_cannot_be_renewed(
    agent: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The guard's clock stops when the lock ends, so a SIGKILL that is due any later never comes."""

    def answer(query: Query) -> Reply:
        if not isinstance(query, LeaseQuery):
            return failure("no_majority", NO_MAJORITY)
        ends_at = boot_time() + int(query.ttl_s * 10**9)
        monkeypatch.setattr(guard, "boot_time", lambda: min(boot_time(), ends_at))
        return lease(17)

    agent.answer = answer
    script = "trap '' TERM; sleep 60; echo survived"
    status, out, err = l2sync("lock", "--quorum", "--name", "a", "--ttl", "15", "--", "sh", "-c", script)
    assert (status, out) == (3, "")
    assert err == f"l2sync: the lock is lost, and the command was ended: {NO_MAJORITY}\n"


@pytest.mark.slow
def test_a_command_is_ended_when_the_host_wakes_up_after_its_lock_has_ended(
    agent: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While the host is suspended, the clock of `select` stands still."""
    slept = mmap.mmap(-1, 8)
    hour = (3600 * 10**9).to_bytes(8, "big")
    monkeypatch.setattr(guard, "boot_time", lambda: boot_time() + int.from_bytes(slept[:8], "big"))
    agent.answer = lambda query: lease(17)
    waking = threading.Timer(0.5, lambda: slept.write(hour))
    waking.start()
    assert l2sync("lock", "--quorum", "--name", "a", "--ttl", "600", "--", "sleep", "60")[0] in (128 + 15, 128 + 9)
    waking.join()


@pytest.mark.system
@pytest.mark.slow
def test_a_command_that_has_ended_keeps_its_status_though_the_scan_after_it_takes_long(
    agent: FakeAgent, l2sync: Run, tmp_path: Path
) -> None:
    def answer(query: Query) -> Reply:
        if isinstance(query, UnlockQuery):
            time.sleep(9)
        return lease(17)

    agent.answer = answer
    assert l2sync("lock", "--quorum", tmp_path / "x", "--ttl", "9", "--", "true") == (0, "", "")


@pytest.mark.slow
def test_a_command_is_ended_at_once_when_the_quorum_has_ended_its_lock(
    agent: FakeAgent, l2sync: Run, renew_now: str
) -> None:
    agent.answer = lambda query: lease(17 if isinstance(query, LeaseQuery) else 0)
    began = time.monotonic()
    script = f"{renew_now}; exec sleep 60"
    assert l2sync("lock", "--quorum", "--name", "a", "--ttl", "600", "--", "sh", "-c", script)[0] == 3
    assert time.monotonic() - began < 30


@pytest.mark.slow
def test_who_lost_the_lead_waits_for_its_turn_again(agent: FakeAgent, l2sync: Run, renew_now: str) -> None:
    tokens = iter([17, 18])
    agent.answer = lambda query: lease(next(tokens) if isinstance(query, LeaseQuery) else 0)
    script = f'test "$L2SYNC_TOKEN" = 18 || {{ {renew_now}; exec sleep 60; }}; echo leads with $L2SYNC_TOKEN'
    status, out, err = l2sync("lead", "a", "--ttl", "600", "--", "sh", "-c", script)
    assert (status, out) == (0, "leads with 18\n") and "waits for its turn again" in err


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (("--quorum",), "no path"),
        (("--name", "a"), "--name needs --quorum"),
        (("--quorum", "--name", "a", "--ttl", "1"), "--ttl"),
        (("x", "--ttl", "15"), "--ttl needs --quorum"),
        (("--quorum", "--name", "a", "--on-loss", "tell"), "--on-loss is not for --quorum"),
    ],
)
def test_options_that_cannot_be_kept_are_wrong_usage(l2sync: Run, words: tuple[str, ...], reason: str) -> None:
    status, _, err = l2sync("lock", *words, "--", "true")
    assert status == 64 and reason in err


def test_a_version_that_no_setting_can_have_is_wrong_usage(l2sync: Run) -> None:
    status, _, err = l2sync("setting", "set", "a", "1", "--if", "9" * 23)
    assert status == 64 and "is not between 0 and" in err


# --- members ----------------------------------------------------------------------------------------


def test_the_members_are_chosen(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(QuorumInfo("none"))
    assert l2sync("quorum", "start")[0] == 0
    assert l2sync("quorum", "add", "web2", "web3")[:2] == (0, "web2 is a member\nweb3 is a member\n")
    assert l2sync("quorum", "remove", "web3")[:2] == (0, "web3 is no longer a member\n")
    added = [QuorumMemberQuery("web2", True), QuorumMemberQuery("web3", True)]
    changes = [query for query in agent.asked if query != QuorumStatusQuery()]
    assert changes == [QuorumStartQuery(), *added, QuorumMemberQuery("web3", False)]


INFO = QuorumInfo(
    role="master",
    cluster="web",
    master="web1",
    instance=4,
    decided=1234,
    needed=2,
    members=(MemberInfo("web1", True, 0), MemberInfo("web10", True, 12), MemberInfo("web3", False, 400)),
    awaited=("web4",),
    locks=(
        LeaseInfo(1200, True, "", "web1 (backup)", ("name nightly", "www:html")),
        LeaseInfo(1201, False, "web1 (backup)", "web10 (sh)", ("name nightly",)),
    ),
)


def test_status_shows_the_members_and_the_locks(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(INFO)
    status, out, _ = l2sync("quorum", "status")
    assert status == 0
    assert out == (
        "MAJORITY: 2 of 3 members are here, and 2 are needed\n"
        "master web1, elected in instance 4; 1,234 entries in the log\n"
        "\n"
        "web1   here, master\n"
        "web10  here, 12 entries behind\n"
        "web3   away\n"
        "web4   has lost its log, and is added again when it answers\n"
        "\n"
        "web1 (backup) holds name nightly, www:html (token 1200)\n"
        "web10 (sh) waits for web1 (backup), to lock name nightly (token 1201)\n"
    )
    assert json.loads(l2sync("quorum", "status", "--json")[1])["members"][2] == {
        "online": False,
        "name": "web3",
        "here": False,
        "behind": 400,
    }


def test_status_says_why_there_is_no_majority(agent: FakeAgent, l2sync: Run) -> None:
    members = tuple(MemberInfo(f"web{n}", n == 1) for n in (1, 2, 3))
    agent.answer = lambda query: success(QuorumInfo("member", "web", needed=2, members=members, problem=NO_MAJORITY))
    status, out, _ = l2sync("quorum", "status")
    assert status == 3
    assert out.startswith("NO MAJORITY: 1 of 3 members is here, and 2 are needed; away: web2, web3\nno master answers")
    agent.answer = lambda query: success(QuorumInfo("none", problem="this host has lost its log"))
    assert l2sync("quorum", "status")[:2] == (1, "this host is no member of a quorum\nthis host has lost its log\n")


def test_a_host_that_is_no_member_says_whom_to_ask(agent: FakeAgent, l2sync: Run) -> None:
    held = LeaseInfo(4, True, "", "web2 (tar)", ("name backup",))
    agent.answer = lambda query: success(QuorumInfo("none", master="web1", locks=(held,)))
    told = "this host is no member of the quorum; web1 is the master, and knows the members"
    assert l2sync("quorum", "status")[:2] == (1, f"{told}\n\nweb2 (tar) holds name backup (token 4)\n")


# --- settings ---------------------------------------------------------------------------------------


def test_settings_are_read_and_changed(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(SettingInfo("a", b"caf\xc3\xa9\x1b", 7))
    assert l2sync("setting", "get", "a")[:2] == (0, "café\\x1b\n")
    told = json.loads(l2sync("setting", "get", "a", "--json")[1])
    assert told == {"name": "a", "version": 7, "value": "café\x1b", "value_base64": "Y2Fmw6kb"}
    assert l2sync("setting", "set", "a", "1", "--if", "7")[:2] == (0, "")
    assert json.loads(l2sync("setting", "unset", "a", "--json")[1]) == {"name": "a", "version": 7}
    changed = [SetSettingQuery("a", b"1", 7), SetSettingQuery("a", None)]
    assert agent.asked == [GetSettingQuery("a"), GetSettingQuery("a"), *changed]


def test_a_setting_that_is_missing_or_was_changed_is_a_no(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(SettingInfo("a", b"", 0))
    assert l2sync("setting", "get", "a") == (1, "", "l2sync: there is no setting a\n")
    agent.refuse("changed", "a has version 8, not version 7")
    assert l2sync("setting", "set", "a", "1", "--if", "7") == (1, "", "l2sync: a has version 8, not version 7\n")


def test_a_watch_prints_what_is_there_and_then_each_change(agent: FakeAgent, l2sync: Run) -> None:
    states = [
        SettingsInfo((SettingInfo("a", b"1", 1), SettingInfo("b", b"2", 2)), 5),
        SettingsInfo((SettingInfo("b", b"3", 6),), 7),
    ]

    def answer(query: Query) -> Reply:
        assert isinstance(query, SettingsQuery)
        # The third question ends the test: no later failure ends a watch, but wrong usage does
        return success(states.pop(0)) if states else failure("outside", "enough")

    agent.answer = answer
    status, out, _ = l2sync("setting", "watch")
    assert (status, out) == (64, "a = 1\nb = 2\nb = 3\na is deleted\n")
    assert [query.after for query in agent.asked if isinstance(query, SettingsQuery)] == [None, 5, 7]
    agent.answer = lambda query: success(SettingsInfo((SettingInfo("b", b"3", 6),), 7))
    assert l2sync("setting", "list", "b")[:2] == (0, "b = 3\n")


def test_status_does_not_count_the_entries_that_a_recovery_has_skipped(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(msgspec.structs.replace(INFO, decided=1798289843845837))
    assert "instance 4; the log is at index 1798289843845837\n" in l2sync("quorum", "status")[1]


def test_restore_first_shows_the_cluster_and_the_age(agent: FakeAgent, l2sync: Run, tmp_path: Path) -> None:
    file, now = tmp_path / "backup", time.time()
    for created_at, age in [(now - 3 * 86400, "made 3 d"), (0, "of unknown age"), (now + 86400, "dated in the future")]:
        file.write_bytes(encode_backup(Backup(1, "web", 1, Snapshot()), created_at))
        status, out, _ = l2sync("quorum", "restore", file)
        assert status == 64 and f"a backup of the cluster web, {age}" in out
    file.write_bytes(b"something else")
    status, _, error = l2sync("quorum", "restore", file, "--yes")
    assert status == 64 and "not a backup" in error and not agent.asked
