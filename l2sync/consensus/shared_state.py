"""The state that all parts of a member share."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

from .acceptor import Acceptor
from .api import Effect, QuorumSettings, Send
from .change_probes import ChangeProbes
from .foreign import is_foreign
from .log import Log
from .messages import Accept, Envelope, Member, Message


@dataclass(slots=True)
class SharedState:
    """The acceptor, the log and the outgoing messages. ``heard``: when each address was heard last (ns)."""

    acceptor: Acceptor
    log: Log
    settings: QuorumSettings
    rng: Random
    heard: dict[str, int] = field(default_factory=dict)
    here_by_master: tuple[str, ...] = ()
    """The addresses of the members that the master hears, as it has told; empty: it does not say."""
    before_persist: list[Effect] = field(default_factory=list)
    """Messages that are sent, and answers that are given, before the next `Persist`."""
    after_persist: list[Effect] = field(default_factory=list)
    to_self: list[Message] = field(default_factory=list)
    """The master's answers to requests of this host."""
    probes: ChangeProbes = field(init=False)

    def __post_init__(self) -> None:
        self.probes = ChangeProbes(self.settings.retry_interval)

    @property
    def me(self) -> Member:
        return self.acceptor.me

    def send(self, address: str, message: Message, is_result: bool = False) -> None:
        """Send a message. ``is_result``: it tells the result of a change that is decided.

        An accept goes before the `Persist` of its value, so that all disks write at the same time. A result does not
        wait for the next value either. But none of them may call an entry decided that relies on our own vote before
        that vote is on the disk.
        """
        if address == self.me.address:
            self.to_self.append(message)
            return
        is_first = self.is_sure and (is_result or isinstance(message, Accept))
        effect = Send(address, Envelope(self.acceptor.group, self.me, message))
        (self.before_persist if is_first else self.after_persist).append(effect)

    @property
    def is_sure(self) -> bool:
        """Whether the votes by which all known entries were decided are on the disks, our own included."""
        return self.log.decided <= self.acceptor.durable

    def others(self) -> list[Member]:
        """The members without this one."""
        return [member for member in self.log.members if member != self.me]

    def here(self, now: int) -> tuple[str, ...]:
        """The addresses of members that were heard lately and can acknowledge entries, this one included."""
        return tuple(
            m.address for m in self._heard_lately(now) if not is_foreign(m) or self.probes.has_passed(m.address)
        )

    def incompatible(self, now: int) -> tuple[str, ...]:
        """The addresses of foreign members that were heard lately, but can't decode changes."""
        return tuple(m.address for m in self._heard_lately(now) if is_foreign(m) and self.probes.has_failed(m.address))

    def _heard_lately(self, now: int) -> list[Member]:
        since = now - 2 * self.settings.election_timeout
        return [m for m in self.log.members if m == self.me or self.heard.get(m.address, since) > since]
