"""What becomes of the entries that a commit has not applied: their back-off, and when they leave the pending set."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache

from l2sync.base.backoff import Backoff
from l2sync.base.commit_outcome import Outcome
from l2sync.base.time_units import MS, SECOND
from l2sync.modtree import Kind, TreePath
from l2sync.node.base.context import Context
from l2sync.node.tree.pending_set import FAULTS, RETRIED, PendingSet, Reason, Record, Source, Wait
from l2sync.node.tree.shared_tree import SharedTree

from .local_facts import incomplete_peer

MAX_PENDING, MAX_CHUNK_BYTES = 50_000, 32 << 20
"""Limits of a tree's pending entries, and of their chunk lists. Faults are exempt, or they'd be fetched for ever."""
_FIRST_RETRY = 100 * MS
"""The time for the scan of a path that a user has changed."""
_BRIEF_ATTEMPTS = 2
"""A path that is found changed more often may never rest, so pointers no longer wait for it."""
_LIFETIME = 900 * SECOND
"""Peers repeat a missing version at least every five minutes. After this long, none has it: it was lost with a disk."""
_STALE_PING = 2 * SECOND
"""A ping may be read this long after it has arrived."""


def candidates_of(ctx: Context, shared: SharedTree, with_faults: bool) -> list[Record]:
    """The waiting records that the planner may take. The others wait for a fault or a back-off, or to be sent again.

    ``with_faults``: whether faults are among them, once their back-off has ended.
    """
    pending = shared.pending
    is_incomplete = cache(lambda source: incomplete_peer(ctx, shared, source.session, source.batch) is not None)

    def is_retried(record: Record, wait: Wait) -> bool:
        if wait.reason is Reason.REFUSED or not wait.is_due(ctx.now) or (wait.reason in FAULTS and not with_faults):
            return False
        return wait.reason is Reason.CHANGED or record.has_content(shared.tree)

    @cache
    def is_stuck(wait: Wait) -> bool:
        """Whether a fault is retried without this dependent. Only a renamed directory needs its content with it."""
        if (fault := _fault_behind(pending, wait)) is None:
            return False
        entry = fault[0].entry
        return not (entry.kind is Kind.DIR and entry.is_pointer and is_retried(*fault))

    def is_candidate(record: Record, wait: Wait) -> bool:
        if wait.reason in RETRIED:
            return is_retried(record, wait)
        if wait.reason is Reason.HELD:
            return not shared.found  # the end of a hold puts its changes there
        return not (is_incomplete(record.source) if wait.reason is Reason.CATCH_UP else is_stuck(wait))

    return [record for record, wait in pending.waiting() if is_candidate(record, wait)]


def _fault_behind(pending: PendingSet, wait: Wait) -> tuple[Record, Wait] | None:
    """The fault at the end of a wait's chain of blockers; None if there is none, or it was retried since."""
    passed, failure = set[TreePath](), (wait.error, wait.retry_at)
    while wait.error and (path := wait.blocker) is not None and path not in passed:
        passed.add(path)
        blockers = ((record, record.wait) for record in pending.at(path) if record.wait is not None)
        if (blocker := next((pair for pair in blockers if (pair[1].error, pair[1].retry_at) == failure), None)) is None:
            return None
        if (wait := blocker[1]).reason in FAULTS:
            return blocker
    return None


def make_wait(ctx: Context, shared: SharedTree, waits: Mapping[Record, Wait]) -> None:
    """Give records their reasons, and start what ends those: a catch-up, or a request for content."""
    pending, lacking = shared.pending, list[Record]()
    early = {record.source for record, wait in waits.items() if wait.reason is Reason.CATCH_UP}
    for source in sorted(early, key=lambda source: source.arrival):
        if (peer := incomplete_peer(ctx, shared, source.session, None)) is not None:
            shared.caught_up.defer(peer, 0, ctx.now)
    for record, wait in waits.items():
        if wait.reason is Reason.CONTENT:
            lacking.append(record)
        pending.set_wait(record, failure(ctx, record, Wait(Reason.CONTENT)) if wait.reason is Reason.CONTENT else wait)
    if not all(record.was_missed for record in lacking):
        shared.caught_up.missed(ctx.now)
    for record in lacking:
        record.was_missed = True
    request(ctx, shared, lacking)
    if waits and (len(pending) > MAX_PENDING or pending.chunk_bytes > MAX_CHUNK_BYTES):
        _drop_overflow(shared, waits, ctx.now)


def _drop_overflow(shared: SharedTree, newest: Mapping[Record, Wait], now: int) -> None:
    """Drop the newest waits if those without a fault exceed a limit."""
    if not (dropped := {record: wait for record, wait in newest.items() if not wait.error}):
        return
    counted = [record for record, wait in shared.pending.waiting() if not wait.error]
    if len(counted) > MAX_PENDING or sum(len(record.entry.chunks) for record in counted) > MAX_CHUNK_BYTES:
        for record in dropped:
            shared.pending.remove(record)
        if any(wait.is_brief for wait in dropped.values()):  # else a catch-up that overflows would never end
            shared.caught_up.missed(now)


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
    """Fetch the content of the files whose back-off has ended."""
    due = shared.pending.take_due(now)
    failed = (record for record in due if record.reason in (Reason.FAILED, Reason.IN_USE, Reason.CONTENT))
    request(ctx, shared, [record for record in failed if not record.has_content(shared.tree)])


def drop_abandoned(shared: SharedTree, now: int) -> None:
    """Drop the failed versions that no peer sends any more. Else what depends on them would wait for ever."""
    failed = (record for record in shared.pending if record.reason in (Reason.FAILED, Reason.CONTENT))
    _drop(shared, [record for record in failed if now - record.source.arrived_at > _LIFETIME], now)


def drop_ignored(shared: SharedTree) -> None:
    """Forget the waiting records that a rule has come to cover. No peer need send them again."""
    pending, ignored = shared.pending, shared.ignored
    for path in ignored.rules.candidates(list(pending.by_path)) if ignored.rules else ():
        for record in pending.at(path):
            if record.wait is not None and ignored.ignores(record.entry):
                pending.remove(record)


def drop_replayed(ctx: Context, shared: SharedTree) -> None:
    """Drop what came too early from a peer with which this node has caught up since, if the tree has that version.

    The peer sends again only what differs. A lingering directory doesn't differ from its tombstone, so it would wait
    for ever, and hold up its content.
    """

    @cache
    def is_replayed(source: Source) -> bool:
        was_early = incomplete_peer(ctx, shared, source.session, source.batch) is not None
        return was_early and incomplete_peer(ctx, shared, source.session, None) is None

    deferred = [record for record in shared.pending if record.reason is Reason.CATCH_UP]
    for record in deferred:
        mine = shared.tree.get(record.path)
        if mine is not None and mine.version.covers(record.entry.version) and is_replayed(record.source):
            shared.pending.remove(record)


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
