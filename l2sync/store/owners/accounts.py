"""This host's users and groups, as far as the name service tells them in time (decision 127)."""

from __future__ import annotations

import threading
import time
from concurrent.futures import Future
from dataclasses import dataclass
from typing import NamedTuple

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.time_units import MS, SECOND
from l2sync.modtree import Account, AccountKind

from . import name_service
from .name_service import AccountId, Answer, Question

TIMEOUT, MIN_TIMEOUT = 250 * MS, 50 * MS
"""How long one operation waits for all its look-ups, and for each further one after that."""
LIFETIME = 60 * SECOND
"""For how long an answer stands in for a newer one that is late, or fails. By then the id may be somebody else's."""
NO_ANSWER = "it does not answer in time"
_REFRESHED = 3600 * SECOND
"""For how long after its last use a slow account is looked up ahead. A transfer may outlast `LIFETIME`."""
_MAX_QUESTIONS = 4096


class Result(NamedTuple):
    """``found``: name and id. If it is None, ``outage`` says why the service can't tell; empty if it has told."""

    found: tuple[bytes, int] | None
    outage: str = ""


@dataclass(slots=True)
class _History:
    """The look-ups of one question. Times are monotonic, in ns."""

    answer: Answer | None = None
    """The last one without an error."""
    error: str = ""
    """That of the last look-up."""
    running: Future[Answer] | None = None
    started_at: int = 0
    used_at: int = 0
    is_slow: bool = False
    """Whether nobody waits for its look-ups, because the last one was late."""


class Lookups:
    """Runs at most one look-up for each question, and keeps its answer however late that comes. Any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._histories = BoundedDict[Question, _History](_MAX_QUESTIONS)

    def ask(self, question: Question, timeout: int) -> Result:
        """A new answer if it comes within the time (ns), else a recent one."""
        with self._lock:
            history = self._history(question)
            history.used_at = time.monotonic_ns()
            self._collect(question, history)
            self._start(question, history)
            awaited = None if history.is_slow else history.running
        if awaited is not None:
            name_service.wait(awaited, timeout)
        with self._lock:
            self._collect(question, history)
            history.is_slow |= history.running is not None
            if history.answer is not None and time.monotonic_ns() - history.answer.at < LIFETIME:
                return Result(history.answer.found)
            return Result(None, history.error or NO_ANSWER)

    def refresh(self) -> None:
        """Renew the answers of slow accounts that are in use, before they expire. Call it every few seconds."""
        now = time.monotonic_ns()
        with self._lock:
            for question, history in list(self._histories.items()):
                if history.is_slow and now - history.used_at < _REFRESHED:
                    self._collect(question, history)
                    if history.answer is not None and history.answer.found and now - history.answer.at > LIFETIME // 2:
                        self._start(question, history)

    def _history(self, question: Question) -> _History:
        history = self._histories[question] = self._histories.get(question) or _History()
        return history

    def _start(self, question: Question, history: _History) -> None:
        if history.running is None:
            history.started_at = time.monotonic_ns()
            history.running = name_service.start(question)

    def _collect(self, question: Question, history: _History) -> None:
        if history.running is None or not history.running.done():
            return
        answer, history.running = history.running.result(), None
        history.error, history.is_slow = answer.error, answer.at - history.started_at > TIMEOUT
        if answer.error:
            return
        history.answer = answer
        if answer.found is not None and isinstance(question, AccountId):  # that look-up has asked for the name, too
            by_name = self._history(Account(question.kind, answer.found[0]))
            if by_name.answer is None or by_name.answer.at < answer.at:
                by_name.answer = answer


class Accounts:
    """The accounts as one operation sees them: each result stays as it is. One thread at a time uses it."""

    def __init__(self, lookups: Lookups | None = None) -> None:
        self._lookups = lookups or Lookups()
        self._results: dict[Question, Result] = {}
        self._waited = 0

    def id_of(self, account: Account) -> int | None:
        """The uid or gid of an account; None if there is no such account, or the service can't tell."""
        return None if (found := self.result(account).found) is None else found[1]

    def name_of(self, kind: AccountKind, number: int) -> bytes | None:
        """The name of a uid or gid; None if it has none, if that name means another id, or the service can't tell."""
        return None if (found := self.result(AccountId(kind, number)).found) is None else found[0]

    def result(self, question: Question) -> Result:
        """All that is known about a question."""
        if (result := self._results.get(question)) is None:
            began = time.monotonic_ns()
            result = self._results[question] = self._lookups.ask(question, max(MIN_TIMEOUT, TIMEOUT - self._waited))
            self._waited += time.monotonic_ns() - began
            if result.found is not None and isinstance(question, AccountId):
                self._results.setdefault(Account(question.kind, result.found[0]), result)
        return result
