"""Settings and locks, as users of one quorum see them."""

from __future__ import annotations

from random import Random

import msgspec
import pytest

from l2sync.consensus import StateMachine
from l2sync.frames import MAX_MESSAGE
from l2sync.replicated import (
    AcquireLock,
    DeleteSetting,
    GetSetting,
    HeldLock,
    ListLocks,
    ListSettings,
    LockState,
    LockStates,
    Refused,
    ReleaseLock,
    RenewLock,
    ReplicatedState,
    Resource,
    Result,
    SetSetting,
    Setting,
    Settings,
    pack,
    result_of,
)

SECOND = 1_000_000_000


class User:
    """Speaks to a state without a quorum."""

    def __init__(self) -> None:
        self.state = ReplicatedState()

    def do(self, change: object) -> Result:
        return result_of(self.state.apply(pack(change)))

    def see(self, question: object) -> Result:
        return result_of(self.state.read(pack(question)))


def claim(*paths: str, holder: str = "me", wait: bool = True, space: str = "tree:home") -> AcquireLock:
    return AcquireLock(holder, tuple(Resource(space, path.encode()) for path in paths), 10 * SECOND, wait)


def test_it_implements_the_quorums_interface() -> None:
    machine: StateMachine = ReplicatedState()
    assert machine.leases() == {}


# --- settings --------------------------------------------------------------------------------------


def test_compare_and_set() -> None:
    user = User()
    assert user.do(SetSetting("rate", b"1", version=0)) == Setting("rate", b"", 1)
    assert user.do(SetSetting("rate", b"2", version=0)) == Setting("rate", b"", 1, done=False)
    assert user.see(GetSetting("rate")) == Setting("rate", b"1", 1)
    assert user.do(SetSetting("rate", b"3", version=1)) == Setting("rate", b"", 3)


def test_a_version_never_comes_back() -> None:
    user = User()
    user.do(SetSetting("rate", b"1"))
    assert user.do(DeleteSetting("rate", version=1)) == Setting("rate")
    assert user.do(SetSetting("rate", b"1")) == Setting("rate", b"", 3)


def test_settings_are_listed_by_prefix() -> None:
    user = User()
    for name in ("ban/b", "ban/a", "rate"):
        user.do(SetSetting(name, b"1"))
    seen = user.see(ListSettings("ban/"))
    assert isinstance(seen, Settings) and [one.name for one in seen.settings] == ["ban/a", "ban/b"]


@pytest.mark.parametrize(
    "change",
    [
        SetSetting("", b""),
        SetSetting("x" * 1025, b""),
        SetSetting("x", b"1" * 65537),
        AcquireLock("me", (), SECOND),
        AcquireLock("me", (Resource("name", b"x"),) * 1025, SECOND),
        AcquireLock("x" * 257, (Resource("name", b"x"),), SECOND),
        AcquireLock("é" * 129, (Resource("name", b"x"),), SECOND),
        SetSetting("é" * 513, b""),
        DeleteSetting("x" * 1025),
        {"type": "nonsense"},
        7,
    ],
)
def test_an_impossible_change_is_refused(change: object) -> None:
    user = User()
    assert isinstance(user.do(change), Refused)
    assert user.see(ListLocks()) == LockStates(()) and user.see(ListSettings()) == Settings((), 1)


def test_a_change_that_is_nested_too_deeply_ends_no_member() -> None:
    """It is in the log, so each member would read it again after each start."""
    nested = b"\x82\xa4type\xa3set\xa3new" + b"\x91" * 100_000 + b"\x90"
    assert isinstance(result_of(ReplicatedState().apply(nested)), Refused)


def test_all_settings_and_all_locks_have_bounds() -> None:
    user = User()
    for number in range(63):
        assert isinstance(user.do(SetSetting(f"{number:03}", b"1" * 65536)), Setting)
    assert isinstance(user.do(SetSetting("more", b"1" * 65536)), Refused)
    user.do(DeleteSetting("000"))
    assert isinstance(user.do(SetSetting("more", b"1" * 65536)), Setting)
    big = claim("x" * (2 << 20), space="name")
    assert isinstance(user.do(big), Refused)
    half = claim("x" * (1 << 20), space="name")
    first = user.do(half)
    assert isinstance(first, LockState) and isinstance(user.do(half), Refused)
    user.do(ReleaseLock(first.token))
    assert isinstance(user.do(half), LockState)


def test_a_lock_on_a_very_deep_path_is_refused_also_in_a_snapshot() -> None:
    """Given a path with more parts than any file system has, then no member keeps all the paths above it."""
    user, deep = User(), claim("/".join("a" * 50_000))
    assert isinstance(user.do(deep), Refused)
    with pytest.raises(msgspec.DecodeError):
        user.state.install(pack((1, {}, {1: deep})))
    assert isinstance(user.do(claim("/".join("a" * 2000))), LockState)


@pytest.mark.system
@pytest.mark.parametrize("name", ["", "\U0001f600" * 240], ids=["short names", "long names"])
def test_the_whole_state_fits_into_a_message(name: str) -> None:
    """And leaves room for the client sessions."""
    user = User()
    number = 0
    while isinstance(user.do(SetSetting(f"{name}{number}", b"1" * 58)), Setting):
        number += 1
    while isinstance(user.do(claim(*(f"{name}{number}/{one}" for one in range(5)), space="name")), LockState):
        number += 1
    assert 6_000_000 < len(user.state.snapshot()) < MAX_MESSAGE - (3 << 19)


def test_news_have_each_change_also_those_in_a_snapshot() -> None:
    user, other = User(), User()
    for one in (user, other):
        one.do(SetSetting("a", b"1"))
        one.do(SetSetting("b", b"1"))
        one.do(claim("x"))
    assert [news.version for news in user.state.take_news() if isinstance(news, Setting)] == [1, 2]
    other.do(DeleteSetting("a"))
    other.do(SetSetting("c", b"3"))
    other.do(ReleaseLock(3))
    other.do(claim("y"))
    user.state.install(other.state.snapshot())
    news = user.state.take_news()
    told = [(one.name, one.version) for one in news if isinstance(one, Setting)]
    assert sorted(told) == [("a", 0), ("c", 5)]
    assert [(one.token, one.held) for one in news if isinstance(one, LockState)] == [(3, False), (7, True)]


# --- locks -----------------------------------------------------------------------------------------


def test_locks_are_held_one_after_the_other_with_growing_tokens() -> None:
    user = User()
    first = user.do(claim("docs", holder="ann"))
    second = user.do(claim("docs/plan.txt", holder="bob"))
    assert isinstance(first, LockState) and first.held
    assert isinstance(second, LockState) and (second.held, second.waits_for) == (False, "ann")
    user.do(ReleaseLock(first.token))
    now = user.see(RenewLock(second.token))
    assert isinstance(now, LockState) and now.held and now.token > first.token


def test_a_refused_lock_names_its_holder() -> None:
    user = User()
    user.do(claim("x", holder="ann"))
    assert user.do(claim("x", wait=False)) == LockState(0, False, "ann")
    assert user.do(ReleaseLock(99)) == LockState(0)


def test_names_do_not_contain_each_other() -> None:
    user = User()
    for space, name in [("name", "a"), ("name", "a/b"), ("lead", "a"), ("tree:a", "a"), ("tree:b", "a")]:
        standing = user.do(claim(name, space=space))
        assert isinstance(standing, LockState) and standing.held


def overlap(one: AcquireLock, other: AcquireLock) -> bool:
    """The same as the state's rule, in the simplest words."""
    return any(
        a.space == b.space
        and (a.path == b.path or f"{a.path!r}"[:-1].startswith(f"{b.path!r}"[:-1] + "/") or not b.path)
        for x, y in ((one, other), (other, one))
        for a in x.resources
        for b in y.resources
    )


def test_any_locks_are_held_in_the_order_in_which_they_came() -> None:
    rng = Random(1)
    user = User()
    there: dict[int, AcquireLock] = {}
    for _ in range(150):
        if there and rng.random() < len(there) / 30:
            token = rng.choice(list(there))
            del there[token]
            user.do(ReleaseLock(token))
        else:
            paths = ["/".join(rng.choices("ab", k=rng.randint(0, 4))) for _ in range(rng.randint(1, 3))]
            wanted = claim(*paths)
            standing = user.do(wanted)
            assert isinstance(standing, LockState)
            there[standing.token] = wanted
        seen = user.see(ListLocks())
        assert isinstance(seen, LockStates)
        held = {
            token for token, one in there.items() if not any(a < token and overlap(one, b) for a, b in there.items())
        }
        assert {one.token for one in seen.locks if one.held} == held
    again = ReplicatedState()
    again.install(user.state.snapshot())
    assert again.read(pack(ListLocks())) == user.state.read(pack(ListLocks()))


def test_a_holder_renews_in_time_and_stops_before_others_may_begin() -> None:
    holding = HeldLock(7, time=9 * SECOND, asked_at=100)
    holding.renewed(50)
    assert holding.renew_at == 100 + 3 * SECOND
    assert holding.stop_at(2 * SECOND) == 100 + 7 * SECOND < holding.ends_at == 100 + 9 * SECOND
    holding.renewed(3 * SECOND)
    assert holding.ends_at == 12 * SECOND


def test_locks_are_listed_by_name_and_only_if_they_have_changed() -> None:
    user = User()
    user.do(claim("backup", space="name"))
    user.do(claim("segment/a", space="name"))
    user.do(claim("segment/b", space="lead"))
    first = user.see(ListLocks("segment/"))
    assert isinstance(first, LockStates) and [lock.resources for lock in first.locks] == [(("name", b"segment/a"),)]
    assert user.see(ListLocks("segment/", first.digest)) == LockStates((), first.digest)
    user.do(claim("segment/a", space="name"))
    second = user.see(ListLocks("segment/", first.digest))
    assert isinstance(second, LockStates) and len(second.locks) == 2
    # It is also a change if one ends, and another one is held now
    user.do(ReleaseLock(first.locks[0].token))
    third = user.see(ListLocks("segment/", second.digest))
    assert isinstance(third, LockStates) and [lock.held for lock in third.locks] == [True]
