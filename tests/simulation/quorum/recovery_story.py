"""A simulated run in which the majority is lost, one member recovers the quorum, and the others return together."""

from __future__ import annotations

from math import inf

from l2sync.consensus.recovery import Backup
from l2sync.quorum.recovery import recovered_state
from l2sync.replicated import GetSetting, ReplicatedState, Setting, pack, result_of
from tests.rig.quorum.linearizable import Operation

from .judge import Broken
from .story import Story
from .users import PATIENCE
from .world import MS, SECOND, Host

WAIT = PATIENCE + SECOND
"""Longer than any lease, and than any request."""
_EPOCH_US = 1_800_000_000 * 10**6


def recover(host: Host, waited: int, backup: Backup | None = None) -> None:
    """Do what `quorum recover` or `quorum restore` does after its wait."""
    wall_time_us = _EPOCH_US + host.world.now // 1000
    host.recover(recovered_state(host.quorum, backup, waited, wall_time_us), wall_time_us)


class RecoveryStory(Story):
    """Locks are judged across the recovery. So are settings, unless the survivor was cut off and has missed writes."""

    def _begin_hosts(self) -> list[Host]:
        self.world.loss, self.world.delay, self.world.jumps = min(self.world.loss, 0.02), 5 * MS, False
        return [self.world.host(f"h{number}") for number in range(self.rng.choice([3, 3, 5]))]

    def _tell(self) -> None:
        world, first = self.world, self.hosts[0]
        world.slow.clear()
        first.bootstrap("quorum")
        for host in self.hosts[1:]:
            first.request(first.quorum.add, host.address, 5 * SECOND, lambda _: None)
        world.run(10 * SECOND, lambda: all(len(one.quorum.status(0).members) == len(self.hosts) for one in self.hosts))
        for host in self.users:
            self._begin_users(host)
        survivor = self.rng.choice(self.hosts)
        lost = [host for host in self.hosts if host is not survivor]
        world.run(world.now + self.rng.randrange(SECOND, 3 * SECOND))
        if self.rng.random() < 0.5:
            world.cut = {
                pair for one in lost for pair in ((one.address, survivor.address), (survivor.address, one.address))
            }
            world.run(world.now + 3 * SECOND)
        for host in lost:
            host.crash()
        world.cut, lost_at = set(), world.now
        world.run(world.now + WAIT)
        if not world.judge.has_all(survivor.quorum.shared.acceptor):
            self._forget_missed_writes(survivor, lost_at)
        self._show_last_decisions(lost)
        recover(survivor, WAIT)
        world.run(world.now + self.rng.randrange(100 * MS, 3 * SECOND))
        for host in lost:
            host.begin()
        if world.run(world.now + 5 * SECOND, lambda: any(map(self._leads_old_log, lost))):
            raise Broken("the former members have formed a second quorum")
        self._heal()
        self._see_that_it_works()
        world.judge.conclude()

    def _show_last_decisions(self, lost: list[Host]) -> None:
        """Judge the decided entries on these disks while the old members count. A crash may have cut a write short."""
        for host in lost:
            if kept := host.disk[-1]:
                self.world.judge.decided(host.address, kept.entries)

    def _leads_old_log(self, host: Host) -> bool:
        return host.quorum.mastership is not None and host.quorum.shared.log.decided < _EPOCH_US

    def _forget_missed_writes(self, survivor: Host, lost_at: int) -> None:
        """Judge the history so far, and begin anew with the survivor's values: the last ones up to its revision."""
        judge, state = self.world.judge, ReplicatedState()
        judge.conclude()
        survivor.quorum.backup(state, with_accepted=True)
        # For the slot of its accepted value, the others may have chosen another one in a later ballot.
        decided = ReplicatedState()
        survivor.quorum.backup(decided, with_accepted=False)
        for name, history in judge.settings.items():
            kept = result_of(state.read(pack(GetSetting(name))))
            assert isinstance(kept, Setting)
            versions = [one.result[2] for one in history if one.result and one.result[2] <= decided.revision]
            if 0 < kept.version < max(versions, default=0):
                raise Broken(f"the survivor has lost a write of {name} that it had")
            history[:] = [one for one in history if one.start > lost_at and one.end == inf]
            if kept.version:
                history.append(Operation(0, 1, ("set", kept.value), (True, b"", kept.version)))
