"""This node's keys: those of the key file, after the steps that the file's mark or settings of the quorum order."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import structlog
import trio
from msgspec.structs import replace

from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.host.key_steps import KeySteps, check_of
from l2sync.frames import NOID
from l2sync.node.node import Node
from l2sync.node.peers.key_rotation import objections

_AGAIN_S = 10.0


class KeyRotation:
    """Takes a step when it cuts off no online node, and tries again until then.

    ``save`` makes steps durable. ``away`` names the nodes that are expected and offline.
    ``renewed`` is called with the keys when they have changed, the one in use first.
    """

    def __init__(
        self,
        node: Node,
        in_file: Mapping[int, bytes],
        steps: KeySteps,
        save: Callable[[KeySteps], None],
        away: Callable[[], Sequence[str]],
        renewed: Callable[[dict[int, bytes]], None],
        coalesced_timers: CoalescedTimers,
    ) -> None:
        self._node = node
        self._in_file = in_file
        self._steps = steps
        self._save = save
        self._away = away
        self._renewed = renewed
        self._coalesced_timers = coalesced_timers
        self._use: str | None = None
        self._drop: str | None = None
        self._new: int | None = None
        self._ordered = False
        """Whether settings have been heard. Before that, the steps stay as they were saved."""
        self._news = trio.Event()

    @property
    def keys(self) -> dict[int, bytes]:
        """The keys, the one in use first."""
        return self._steps.apply(self._in_file)

    def objections(self, in_file: Mapping[int, bytes]) -> list[str]:
        """The reasons why a key file with these keys would cut off an online node."""
        return self._against(self._steps.apply(in_file))

    def renew(self, in_file: Mapping[int, bytes]) -> None:
        """Take the keys of a new key file, without a new session."""
        self._in_file = in_file
        self._apply()
        self._news.set()

    def switch_to(self, new: int | None) -> None:
        """Use the key with this id, which the file marks as new, once all hosts have it. It overrides `order`."""
        self._new = new
        self._news.set()

    def order(self, use: str | None, drop: str | None) -> None:
        """Use one key (None: the first of the file), and drop another one. Dropped keys stay dropped.

        They are named by `check_of`: an order may outlast its key, and a later key may get the same id.
        """
        self._use, self._drop, self._ordered = use, drop, True
        self._news.set()

    def choose(self, name: str, drop: bool) -> str:
        """The check of the key with this id, or this check, for `order` on all hosts.

        Raises ValueError: the reason why the hosts can't use this key now, or drop it.
        """
        keys = self._steps.apply(self._in_file)
        key_id = next((number for number, key in keys.items() if name in (str(number), check_of(key))), None)
        if key_id is None:
            raise ValueError(f"this host has no key {name}; its keys: {', '.join(map(str, keys))}")
        if drop and key_id == next(iter(keys)):
            raise ValueError(f"key {key_id} is in use: first use another one, with l2sync setting set l2sync/key/use")
        first = {} if drop else {key_id: keys[key_id]}
        others = {number: key for number, key in keys.items() if number != key_id}
        if reasons := self._against(first | others):
            raise ValueError("; ".join(reasons))
        return check_of(keys[key_id])

    async def run(self) -> None:
        """Take the steps that are due, until cancelled."""
        log, told = structlog.get_logger(), list[str]()
        while True:
            await self._news.wait()
            self._news = trio.Event()
            while (steps := self._due()) != self._steps:
                reasons = self._reasons_to_wait(steps)
                if not reasons:
                    try:
                        await trio.to_thread.run_sync(self._save, steps)
                    except OSError as error:
                        reasons = [f"the state directory can't be written: {error}"]
                if not reasons:
                    self._steps, told = steps, []
                    log.info("keys_changed", keys=list(self._apply()))
                    continue
                if reasons != told:
                    log.warning("keys_not_changed", reason="; ".join(reasons), again_s=_AGAIN_S)
                    told = reasons
                await self._coalesced_timers.sleep(_AGAIN_S)

    def _due(self) -> KeySteps:
        """The steps after the next one, or the same ones if nothing is due."""
        if self._new in self._steps.apply(self._in_file):
            use, by_file = check_of(self._in_file[self._new]), True
        elif self._ordered or self._steps.by_file:
            use, by_file = (
                next((check for check in map(check_of, self._in_file.values()) if check == self._use), ""),
                False,
            )
        else:
            return self._steps
        if (use, by_file) != (self._steps.use, self._steps.by_file):
            return replace(self._steps, use=use, by_file=by_file)
        checks = list(map(check_of, self._steps.apply(self._in_file).values()))
        if self._drop not in checks or self._drop == checks[0]:
            return self._steps
        # A file whose keys were all dropped still has them.
        return replace(self._steps, dropped=tuple(dict.fromkeys((*self._steps.dropped, self._drop))))

    def _reasons_to_wait(self, steps: KeySteps) -> list[str]:
        if self._node.cluster.id == NOID:
            return ["this host has not joined the cluster yet, so it does not know the keys of the others"]
        reasons = self._against(steps.apply(self._in_file))
        if steps.dropped != self._steps.dropped:
            reasons += [f"{name} is away, and may still use the old key" for name in self._away()]
        elif steps.by_file and not self._is_used(steps.use):
            reasons += [f"{name} is away, and may lack the new key" for name in self._away()]
        return reasons

    def _is_used(self, check: str) -> bool:
        """Whether the key file or an online host already encrypts with a key. Waiting then protects nobody."""
        used = [peer.keys[0].check.hex() for peer in self._node.ctx.online() if peer.keys]
        return check in (check_of(next(iter(self._in_file.values()))), *used)

    def _against(self, keys: Mapping[int, bytes]) -> list[str]:
        return objections(self._node.ctx.online(), keys, next(iter(keys)))

    def _apply(self) -> dict[int, bytes]:
        keys = self._steps.apply(self._in_file)
        self._node.keyring.renew(keys, next(iter(keys)))
        self._node.keys_changed()
        self._renewed(keys)
        return keys
