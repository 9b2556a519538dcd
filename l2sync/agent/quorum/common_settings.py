"""Settings of the quorum that all agents of the cluster obey. Their names begin with ``l2sync/``."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Set
from shlex import quote

import msgspec
import structlog

from l2sync.base.ban_order import BY_SETTING
from l2sync.base.values import parse_rate
from l2sync.consensus import Envelope, Fault, Quorum, Send
from l2sync.consensus.messages import Submitted
from l2sync.replicated import ListSettings, ReplicatedState, Setting, Settings, pack, result_of
from l2sync.schema import batu_settings as group
from l2sync.schema import dimint_settings as foreign
from l2sync.schema import periodic_runs, segment_locks, workload_logs, workloads

PREFIX = "l2sync/"
MAX_RATE = f"{PREFIX}max_rate"
BAN = f"{BY_SETTING}/"
"""Begins the names of settings that ban a node. The value is the reason, for people."""
USE_KEY = f"{PREFIX}key/use"
DROP_KEY = f"{PREFIX}key/drop"
"""This setting and the last one name a key by its check, which no later key has. Users may name it by its id."""
_CHECK = re.compile(rb"[0-9a-f]{8}")
_KEY = re.compile(rb"[0-9a-f]{8}|[01]?\d?\d|2[0-4]\d|25[0-5]")
_OBEYED = (MAX_RATE, USE_KEY, DROP_KEY)
_LONGEST = 64
"""No value of these that means anything has more bytes. Longer ones are not sent to all hosts again and again."""
_LONGEST_NAME = 255
_AGAIN = 10 * 1_000_000_000
"""The master tells them at this interval (ns), because a host may have missed them."""
_HOLDS = 3 * _AGAIN
"""A version that is not told again for so long (ns) no longer rules out others: a liar may have made it up."""


def objection(name: str, value: bytes | None) -> str | None:
    """Why agents could not obey this setting; None: they can, or it is none of theirs. No ``value``: it is deleted."""
    if not name.startswith(PREFIX) or value is None:
        return None
    if name.startswith((workloads.DECLARED, workloads.LAST_RUN, workloads.OFFER)):
        return workloads.objection_to(name, value) or None
    if name.startswith(periodic_runs.PREFIX):
        return periodic_runs.objection_to(name, value) or None
    if name.startswith(workload_logs.PREFIX):
        return workload_logs.objection_to(value) or None
    if name.startswith(workloads.DRAINED):
        return None
    if name.startswith(group.PREFIXES):
        return group.objection_to(name, value) or None
    if name == segment_locks.NUMBERS:
        return segment_locks.objection_to(value) or None
    if name.startswith(foreign.PREFIX):
        return foreign.objection_to(name, value) or None
    if name.startswith(BAN):
        return None if value.strip() else "say why the node is banned, such as 'its disk is broken'"
    if name in (USE_KEY, DROP_KEY):
        told = "is not the id of a key, such as 2: see l2sync status"
        return None if _KEY.fullmatch(value) else f"{value.decode(errors='backslashreplace')!r} {told}"
    if name != MAX_RATE:
        obeyed = f"{MAX_RATE}, {BAN}NODE, {USE_KEY}, {DROP_KEY}"
        known = f"{obeyed}, those of the gate, and those of l2sync workload"
        return f"names that begin with {PREFIX} are for settings that agents obey, and there are only {known}"
    try:
        parse_rate(value.decode(errors="backslashreplace"))
    except ValueError as error:
        return str(error)
    return None


def rate_of(value: bytes) -> int | None:
    """The rate (bytes per second) that a value means; None: it is none that an agent takes."""
    try:
        return parse_rate(value.decode(errors="replace"))
    except ValueError:
        return None


def key_of(value: bytes) -> str | None:
    """The check of the key that a value means; None: it means none."""
    return value.decode() if _CHECK.fullmatch(value) else None


class CommonSettings:
    """These settings as this host knows them.

    A member reads them from its own copy of the state when one changes. The master tells all hosts then, and every ten
    seconds. A member does not believe what it is told: anybody with the cluster's key could say it. ``obey`` is called
    with all of them but bans when one has changed here, and when they are first known.

    Bans reach all hosts by themselves, so only the master orders them, at the same times: ``ban`` is called with the
    names of all nodes that settings ban. Members of the quorum are left out. Without them there may be no majority that
    could lift a ban.
    """

    def __init__(self, obey: Callable[[Mapping[str, bytes]], None], ban: Callable[[frozenset[str]], None]) -> None:
        self._obey, self._ban = obey, ban
        self._known: dict[str, bytes] | None = None
        self._latest = 0, 0
        """The number of the quorum, and the version, that they are of."""
        self._holds_until = 0
        self._own = False
        """Whether they are from this member's own copy."""
        self._teller, self._told_at = "", 0
        """The master that has told them last, and when."""
        self._due = 0
        self._spared: Set[str] = frozenset()
        """The members that a setting would ban, as last logged."""

    def read(self, quorum: Quorum, state: ReplicatedState, news: Iterable[object], now: int) -> None:
        """Take them from this member's state, if the news are about them."""
        if any(isinstance(one, Setting) and one.name.startswith(PREFIX) for one in news):
            self._due = 0
            obeyed = _obeyed(state)
            if obeyed.settings or self._known is not None:  # a member that has just started may not know them yet
                self._take_own(quorum.identity[0], obeyed, now)

    def hear(self, group: int, answer: Submitted, now: int, own: ReplicatedState | None) -> bool:
        """Take them from the master. Returns whether the message is about them: an answer that nobody has asked for.

        ``own``: this member's copy of the state; None: this host is no member.
        """
        if answer.client or answer.number or not answer.result:
            return False
        try:
            told = result_of(answer.result)
        except msgspec.DecodeError:
            return False
        if not isinstance(told, Settings):
            return False
        self._teller, self._told_at = answer.master[:_LONGEST_NAME], now
        if own is None:
            self._own = False
            self._take(group, told, now)
        elif not self._own and told.version <= own.revision:  # so our copy is not behind, and is all there is to know
            self._take_own(group, _obeyed(own), now)
        return True

    def master(self, now: int) -> str | None:
        """The master, as it says itself to hosts that are no members. None: none was heard lately."""
        return self._teller if self._teller and now < self._told_at + _HOLDS else None

    def _take_own(self, group: int, obeyed: Settings, now: int) -> None:
        self._own, self._holds_until = True, 0
        self._take(group, obeyed, now)

    def _take(self, group: int, told: Settings, now: int) -> None:
        before, version = self._latest
        if now < self._holds_until and (group != before or told.version < version):
            return  # it was overtaken, or is of a quorum that this host does not know
        self._latest, self._holds_until = (group, told.version), now + _HOLDS
        known = {one.name: one.value for one in told.settings}
        if known != self._known:
            self._known = known
            self._obey(known)

    def spread(
        self, quorum: Quorum, state: ReplicatedState, peers: Callable[[], Iterable[str]], now: int
    ) -> list[Send]:
        """Order the bans if this host is the master. Returns what it sends now to all peers."""
        if now < self._due or not quorum.leads:
            return []
        self._due = now + _AGAIN
        group, me = quorum.identity
        obeyed = _obeyed(state)
        self._take_own(group, obeyed, now)
        notice = Submitted(0, 0, pack(obeyed), Fault.NONE, me.address)
        members = {one.address for one in quorum.status(now).members}
        self._order_bans({one.name.removeprefix(BAN) for one in _listed(state, BAN).settings}, members)
        return [Send(name, Envelope(group, me, notice)) for name in peers()]

    def _order_bans(self, names: Set[str], members: Set[str]) -> None:
        if (spared := names & members) != self._spared:
            self._spared = spared
            for name in sorted(spared):
                remedy = f"first run l2sync quorum remove {quote(name)}"
                structlog.get_logger().warning("member_not_banned", node=name, setting=BAN + name, remedy=remedy)
        self._ban(frozenset(names - members))


def _obeyed(state: ReplicatedState) -> Settings:
    """The settings that each host obeys by itself: all but bans."""
    found = _listed(state, PREFIX)
    obeyed = (one for one in found.settings if one.name in _OBEYED and len(one.value) <= _LONGEST)
    return Settings(tuple(obeyed), found.version)


def _listed(state: ReplicatedState, prefix: str) -> Settings:
    found = result_of(state.read(pack(ListSettings(prefix))))
    assert isinstance(found, Settings)
    return found
