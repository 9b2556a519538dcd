"""Delays the start of a service while something that it needs may still come."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from typing import TypeAlias, TypeVar

import structlog
import trio
from outcome import Error, Outcome, capture

from l2sync.agent.log.logging import set_up_logs
from l2sync.system.late import log_wait, may_pass, waiting_text

from .coalesced_timers import CoalescedTimers
from .systemd import Notifier

_T = TypeVar("_T")
_Announce: TypeAlias = Callable[[str], Awaitable[None]]
RETRY_S = 1.0
"""The time between two attempts."""


def start_when_possible(prepare: Callable[[], _T], announce: _Announce | None = None) -> _T:
    """Call ``prepare`` until it raises no error that may pass, and return its result. Other errors are raised.

    SIGTERM and SIGINT end the wait by SystemExit(0). ``announce`` runs with the status line as long as that holds.
    """
    try:
        return prepare()
    except Exception as error:
        if not may_pass(error):
            raise
        reason = str(error)
    if not structlog.is_configured():
        set_up_logs()
    # systemd may reload a service that is ready. Each attempt reads the settings anyway.
    signal.signal(signal.SIGHUP, lambda *_: None)
    return trio.run(_wait, reason, prepare, announce).unwrap()


async def _wait(reason: str, prepare: Callable[[], _T], announce: _Announce | None) -> Outcome[_T]:
    notifier = Notifier()
    result: Outcome[_T] = Error(SystemExit(0))

    async def retry() -> None:
        nonlocal reason, result
        while True:
            log_wait(reason)
            latest = await _next_outcome(reason, prepare, announce)
            if not (isinstance(latest, Error) and may_pass(latest.error)):
                break
            reason = str(latest.error)
        result = latest
        nursery.cancel_scope.cancel()

    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(retry)
            nursery.start_soon(notifier.keep_alive, lambda: waiting_text(reason), CoalescedTimers())
            notifier.ready()  # this may take days: neither the boot nor the unit's start time-out must depend on it
            async for number in signals:
                structlog.get_logger().info("stopping", signal=signal.Signals(number).name)
                notifier.stopping()
                result = Error(SystemExit(0))
                nursery.cancel_scope.cancel()
    return result


async def _next_outcome(reason: str, prepare: Callable[[], _T], announce: _Announce | None) -> Outcome[_T]:
    """Repeat the attempt until it does something else than to fail for this reason."""
    async with trio.open_nursery() as nursery:
        if announce is not None:
            nursery.start_soon(announce, waiting_text(reason))
        while True:
            await trio.sleep(RETRY_S)
            # In a thread, because a file server or a name service may hang.
            latest = await trio.to_thread.run_sync(lambda: capture(prepare), abandon_on_cancel=True)
            if not (isinstance(latest, Error) and str(latest.error) == reason):
                break
        nursery.cancel_scope.cancel()
    return latest
