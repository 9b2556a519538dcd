"""Look-ups in a name service that is slow, fails or hangs."""

import threading
import time
from concurrent.futures import Future

import pytest

from l2sync.base.time_units import SECOND
from l2sync.modtree import Account
from l2sync.store.owners import accounts, name_service
from l2sync.store.owners.accounts import LIFETIME, NO_ANSWER, Accounts, Lookups
from l2sync.store.owners.name_service import AccountId, Answer

ANN, STAFF = Account("user", b"ann"), Account("group", b"staff")


class Service:
    """Answers at once, except for the questions in ``slow``. It has the clock."""

    def __init__(self):
        self.now, self.error, self.slow, self.open = 0, "", set(), []
        self.known = {ANN: (b"ann", 1001), STAFF: (b"staff", 50), AccountId("group", 50): (b"staff", 50)}

    def start(self, question):
        self.open.append((question, future := Future()))
        if question not in self.slow:
            self.answer(*self.open.pop())
        return future

    def answer(self, question, future):
        future.set_result(Answer(None if self.error else self.known.get(question), self.error, self.now))

    def wait(self, future, timeout):
        self.now += 0 if future.done() else timeout

    def answer_after(self, seconds):
        self.now += seconds * SECOND
        while self.open:
            self.answer(*self.open.pop())


@pytest.fixture
def service(monkeypatch):
    made = Service()
    monkeypatch.setattr(name_service, "start", made.start)
    monkeypatch.setattr(name_service, "wait", made.wait)
    monkeypatch.setattr(accounts, "time", type("Clock", (), {"monotonic_ns": lambda: made.now}))
    return made


def test_a_late_answer_counts_and_only_its_account_waits(service):
    lookups, service.slow = Lookups(), {STAFF}
    first = Accounts(lookups)
    assert first.result(STAFF) == (None, NO_ANSWER) and first.id_of(ANN) == 1001
    waited = service.now
    assert Accounts(lookups).id_of(STAFF) is None and len(service.open) == 1 and service.now == waited
    service.answer_after(3)
    waited = service.now
    assert first.id_of(STAFF) is None, "one operation sees one state"
    assert Accounts(lookups).id_of(STAFF) == 50 and service.now == waited


def test_a_late_name_tells_its_id_too(service):
    lookups, service.slow = Lookups(), {STAFF, AccountId("group", 50)}
    assert Accounts(lookups).name_of("group", 50) is None
    service.answer_after(3)
    assert Accounts(lookups).name_of("group", 50) == b"staff" and Accounts(lookups).id_of(STAFF) == 50


def test_an_answer_outlasts_a_short_outage_but_not_the_account_s_removal(service):
    lookups = Lookups()
    assert Accounts(lookups).id_of(ANN) == 1001
    service.error = "Connection refused"
    assert Accounts(lookups).id_of(ANN) == 1001
    service.now += LIFETIME
    assert Accounts(lookups).result(ANN) == (None, "Connection refused")
    service.error = ""
    assert Accounts(lookups).id_of(ANN) == 1001
    del service.known[ANN]
    assert Accounts(lookups).result(ANN) == (None, "")


def test_a_slow_account_is_still_known_after_a_long_transfer(service):
    lookups, service.slow = Lookups(), {STAFF}
    Accounts(lookups).id_of(STAFF)
    for _ in range(100):
        service.answer_after(5)
        lookups.refresh()
    assert Accounts(lookups).id_of(STAFF) == 50
    service.answer_after(4000)
    service.now += LIFETIME
    lookups.refresh()
    assert not service.open, "an account that is not used is not looked up for ever"


def test_look_ups_that_hang_take_a_limited_number_of_threads(monkeypatch):
    released, before = threading.Event(), set(threading.enumerate())

    def look_up(question):
        released.wait()
        return Answer((b"late", question.number), "", time.monotonic_ns())

    monkeypatch.setattr(name_service, "look_up", look_up)
    lookups, questions = Lookups(), [AccountId("user", number) for number in range(1, 200)]
    try:
        assert {lookups.ask(question, 0) for question in questions} == {(None, NO_ANSWER)}
        threads = set(threading.enumerate()) - before
        assert len(threads) == name_service.MAX_THREADS
    finally:
        released.set()
    for thread in threads:
        thread.join()
    assert lookups.ask(questions[-1], 60 * SECOND).found == (b"late", 199)


@pytest.mark.parametrize("kind", ["user", "group"])
def test_libc_is_asked(kind):
    for question in (Account(kind, b"root"), AccountId(kind, 0)):
        assert name_service.look_up(question)[:2] == ((b"root", 0), "")
    for question in (Account(kind, b"no such \xff"), AccountId(kind, 0xFFFFFFF0)):
        assert name_service.look_up(question).found is None
