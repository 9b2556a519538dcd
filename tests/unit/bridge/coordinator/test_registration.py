"""What a host reports of its coordinator, with a registry in memory."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, nullcontext

import pytest
import trio

from l2sync.bridge.coordinator import registration
from l2sync.bridge.coordinator.base import HostRecord, View
from l2sync.bridge.coordinator.registry import Candidate, Snapshot, Unavailable
from l2sync.client import trio_lease

HERE = HostRecord("web1", "rack")
TOKEN = 7


class Failing:
    """A registry that grants the lock of the bridge, and answers nothing after that."""

    host_ttl_s, bridge_ttl_s = 10, 3

    def __init__(self, candidates: tuple[Candidate, ...]) -> None:
        self._candidates = candidates
        self._away = False

    def _answer(self) -> None:
        if self._away:
            raise Unavailable("away")

    def session(self) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def poll(self, segment: str) -> Snapshot:
        self._answer()
        return Snapshot((HERE.segment,), (HERE,), self._candidates)

    async def register(self, here: HostRecord) -> int:
        return 1

    async def campaign(self, here: HostRecord) -> int:
        return TOKEN

    async def renew(self, token: int, wait_s: float, within_s: float) -> bool | None:
        self._answer()
        self._away = token == TOKEN
        return True

    async def release(self, token: int) -> None:
        self._answer()


@pytest.mark.parametrize("former", [(), (Candidate("rack", "web0", 3, True),)])
async def test_a_bridge_stays_in_its_own_view_if_the_coordinator_fails_before_the_next_look(
    former: tuple[Candidate, ...], autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A view that named the former bridge again would fence the new one, and cut the segment off."""
    for module in (registration, trio_lease):
        monkeypatch.setattr(module, "boot_time", lambda: int(trio.current_time() * registration.SECOND))
    views = list[View]()
    with trio.move_on_after(10):
        await registration.RegistryCoordinator(Failing(former)).run(HERE, views.append)
    assert any(view.held for view in views)
    (own,) = views[-1].segments
    assert (own.bridge, own.token, views[-1].held, views[-1].problem) == (HERE.name, TOKEN, None, "away")
