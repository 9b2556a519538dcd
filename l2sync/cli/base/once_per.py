"""Elects the one host that runs a periodic job, by compare-and-set on a setting of the quorum."""

from __future__ import annotations

import contextlib
import time
from shlex import quote

import msgspec

from l2sync.base.values import DAY_S
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError, RequestFailed
from l2sync.schema.periodic_runs import PREFIX, PeriodicRun, objection_to
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo
from l2sync.schema.wording import moment, span

from .exit_codes import Failure

MAX_SPREAD_S = 30
"""Starts that are closer together are the same run, even if a period begins between them."""
_MAX_SKEW_S = 300
_FIRST_MONDAY_S = 4 * DAY_S


def period_of(run: PeriodicRun, period_s: float) -> int:
    """The number of the period in which a run was started.

    cron starts a job by its host's clock, so all hosts get the same number, however their clocks differ. Days are
    local ones: when daylight saving time begins, two daily runs can fall into one day of UTC.
    """
    if period_s % DAY_S:
        return int(run.at // period_s)
    return int((run.at + run.utc_offset_s - _FIRST_MONDAY_S) // period_s)


def is_due(run: PeriodicRun, last: PeriodicRun, period_s: float) -> bool:
    """Whether ``run`` is the first of its period."""
    is_apart = run.at - last.at >= min(MAX_SPREAD_S, period_s / 4)
    return is_apart and period_of(run, period_s) > period_of(last, period_s)


class PeriodClaim:
    """This host's bid for the current period of a job."""

    def __init__(self, name: str, period_s: float, run: PeriodicRun) -> None:
        self._setting, self._period_s, self._run = PREFIX + name, period_s, run
        self._undo: SetSettingQuery | None = None

    def acquire(self, client: Client) -> PeriodicRun | None:
        """Claim the period. Returns the run that has it already, or None. Raises Failure, RequestFailed, NoAgent."""
        while True:
            found = client.ask(GetSettingQuery(self._setting), SettingInfo)
            if found.version and not is_due(self._run, last := self._decode(found.value), self._period_s):
                return last
            query = SetSettingQuery(self._setting, msgspec.json.encode(self._run), found.version)
            try:
                version = client.ask(query, SettingInfo).version
            except RequestFailed as error:
                if error.code != "changed":
                    raise
            else:
                self._undo = SetSettingQuery(self._setting, found.value if found.version else None, version)
                return None

    def commit(self) -> None:
        """The job starts, so the period is used up, however the job ends."""
        self._undo = None

    def roll_back(self, client: Client) -> None:
        """Free the period for a later attempt, unless the job was started."""
        if self._undo is not None:
            # A new connection, since the wait may have outlasted the agent. The caller reports why nothing has run.
            with contextlib.suppress(AgentError), client.another() as other:
                other.request(self._undo)

    def _decode(self, value: bytes) -> PeriodicRun:
        """The last run. Raises Failure for a record that would keep the job from running without a word."""
        remedy = f"l2sync setting unset {quote(self._setting)}"
        if reason := objection_to(self._setting, value):
            raise Failure(f"{reason}; to start afresh: {remedy}")
        last = msgspec.json.decode(value, type=PeriodicRun)
        if (ahead := last.at - time.time()) > _MAX_SKEW_S:
            reason = f"the last run, on {last.host} at {moment(last.at)}, is {span(ahead)} ahead of this host's clock"
            raise Failure(f"{reason}; set the clocks, and if that of {last.host} was wrong, run: {remedy}")
        return last
