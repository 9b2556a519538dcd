"""What becomes of the entries that a commit has not applied: their back-off, and when they leave the pending set."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache

from l2sync.base.backoff import Backoff
from l2sync.base.commit_outcome import Outcome
from l2sync.base.time_units import MS, SECOND
from l2sync.modtree import TreePath
from l2sync.node.base.context import Context
from l2sync.node.tree.pending_set import FAULTS, RETRIED, Reason, Record, Wait
from l2sync.node.tree.shared_tree import SharedTree

from .local_facts import incomplete_peer

MAX_PENDING, MAX_CHUNK_BYTES = 50_000, 32 << 20
"""Limits of a tree's pending entries, and of their chunk lists. Faults are exempt, or they'd be fetched for ever."""
_FIRST_RETRY = 100 * MS
"""The time for the scan of a path that a user has changed."""
_BRIEF_ATTEMPTS = 2
"""A path that is found changed more often may never rest, so pointers no longer wait for it."""
_STALE_PING = 2 * SECOND
"""A ping may be read this long after it has arrived."""


def candidates_of(ctx: Context, shared: SharedTree) -> list[Record]:
    """The waiting records that the planner may take. The others wait for their back-off, or to be sent again."""
    is_incomplete = cache(lambda source: incomplete_peer(ctx, shared, source.session, source.batch) is not None)

    def is_candidate(record: Record, wait: Wait) -> bool:
        if wait.reason is Reason.HELD:
            return not shared.found  # the end of a hold puts its changes there
        if wait.reason not in RETRIED:
            return wait.reason is not Reason.CATCH_UP or not is_incomplete(record.source)
        if wait.reason is Reason.REFUSED or not wait.is_due(ctx.now):
            return False
        return wait.reason is Reason.CHANGED or record.has_content(shared.tree)

    return [record for record, wait in shared.pending.waiting() if is_candidate(record, wait)]


def make_wait(ctx: Context, shared: SharedTree, waits: Mapping[Record, Wait]) -> None:
    """Give records their reasons, and start what ends those: a catch-up, or a request for content."""
    pending, lacking = shared.pending, list[Record]()
    early = {record.source for record, wait in waits.items() if wait.reason is Reason.CATCH_UP}
    for source in sorted(early, key=lambda source: source.arrival):
        if (peer := incomplete_peer(ctx, shared, source.session, None)) is not None:
            shared.caught_up.defer(peer, 0, ctx.now)
    for record, wait in waits.items():
        pending.set_wait(record, wait)
        if wait.reason is Reason.CONTENT and not record.was_missed:
            record.was_missed = True
            lacking.append(record)
        if not wait.error and (len(pending) > MAX_PENDING or pending.chunk_bytes > MAX_CHUNK_BYTES):
            pending.remove(record)
            if wait.is_brief:  # no other holds up all pointers
                shared.caught_up.missed(ctx.now)
    if lacking:
        shared.caught_up.missed(ctx.now)
        request(ctx, shared, lacking)


def note_outcomes(
    ctx: Context, shared: SharedTree, outcomes: Mapping[Record, Outcome], errors: Mapping[TreePath, str]
) -> None:
    """A commit has not applied these records. ``errors``: the text of each failure."""
    # What was skipped is planned again at once. That needs a cause which is not, or the same commit would recur.
    has_cause = any(outcome is not Outcome.SKIPPED for outcome in outcomes.values())
    waits = dict[Record, Wait]()
    for record, outcome in outcomes.items():
        record.is_staged &= outcome not in (Outcome.FAILED, Outcome.NO_CONTENT)
        if outcome is Outcome.FAILED:
            waits[record] = failure(ctx, record, Wait(Reason.FAILED, error=errors[record.path]))
        elif outcome is Outcome.IN_USE:
            waits[record] = Wait(Reason.IN_USE, error=Reason.IN_USE.value)
        elif outcome is Outcome.NO_CONTENT and record.needs_content(shared.tree):
            waits[record] = Wait(Reason.CONTENT)
        elif outcome is Outcome.SKIPPED and has_cause:
            waits[record] = Wait(Reason.NEXT_COMMIT, is_brief=True)
        else:
            record.attempts += 1
            retry_at = ctx.now + Backoff(_FIRST_RETRY, ctx.settings.retry_most).delay(record.attempts)
            waits[record] = Wait(Reason.CHANGED, is_brief=record.attempts <= _BRIEF_ATTEMPTS, retry_at=retry_at)
    make_wait(ctx, shared, waits)
    shared.pending.changes += bool(waits)


def failure(ctx: Context, record: Record, wait: Wait) -> Wait:
    """Count a failure of a record. Returns the wait with the time of the next attempt: that delay doubles each time."""
    record.failures += 1
    return wait._replace(
        retry_at=ctx.now + Backoff(ctx.settings.retry_first, ctx.settings.retry_most).delay(record.failures)
    )


def request(ctx: Context, shared: SharedTree, records: Iterable[Record]) -> None:
    """Ask the sources of these records to send their paths again. If one is gone, anti-entropy finds another."""
    by_session = dict[int, set[TreePath]]()
    for record in records:
        by_session.setdefault(record.source.session, set()).add(record.path)
    for peer, _ in ctx.sharing(shared) if by_session else ():
        ctx.ask_for(shared, ((path, False) for path in sorted(by_session.get(peer.session, ()))), ctx.now, peer.id)


def request_due(ctx: Context, shared: SharedTree, now: int) -> None:
    """Fetch the content of the failed files whose back-off has ended."""
    due = shared.pending.take_due(now)
    failed = (record for record in due if record.reason in (Reason.FAILED, Reason.IN_USE))
    request(ctx, shared, [record for record in failed if not record.has_content(shared.tree)])


def drop_lost(ctx: Context, shared: SharedTree, now: int) -> None:
    """Drop what waits for a session that no longer syncs the tree. Faults stay, as users have to see them."""
    if lost := {session for session in shared.pending.sessions if not ctx.is_syncing_with(shared, session)}:
        waiting = ((record, wait) for record, wait in shared.pending.waiting() if record.source.session in lost)
        _drop(shared, [record for record, wait in waiting if wait.reason not in FAULTS], now)


def drop_unwanted(shared: SharedTree, now: int) -> None:
    """All digests are equal, so no node has a version that is missing here. But their pings may be older than one."""
    _drop(
        shared, [record for record, _ in shared.pending.waiting() if now - record.source.arrived_at > _STALE_PING], now
    )


def _drop(shared: SharedTree, records: list[Record], now: int) -> None:
    for record in records:
        shared.pending.remove(record)
    if records:
        shared.caught_up.missed(now)
