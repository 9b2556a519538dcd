"""Work that only wants a thread of its own goes on when the service may start no more."""

from __future__ import annotations

import threading

import pytest

from l2sync.agent.runtime.standby_pings import standby_pings
from l2sync.modtree import Account
from l2sync.store.owners.accounts import Accounts


@pytest.fixture(autouse=True)
def no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    def start(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", start)


def test_a_large_scan_is_judged_and_its_pings_follow() -> None:
    done: list[object] = []
    with standby_pings([["first"], ["second"]], done.append):
        done.append("judged")
    assert done == ["judged", "first", "second"]


def test_an_account_is_looked_up() -> None:
    assert Accounts().id_of(Account("user", b"root")) == 0
