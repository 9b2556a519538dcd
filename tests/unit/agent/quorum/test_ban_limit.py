"""A ban that the master could not apply is refused, and not stored."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.agent.control import quorum_requests
from l2sync.agent.control.path_names import Refusal
from l2sync.agent.quorum.common_settings import BAN
from l2sync.schema.quorum import SetSettingQuery
from tests.rig.agent_parts import quorum_requests_of

from .network import three


async def test_one_ban_too_many_is_refused(
    autojump_clock: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quorum_requests, "MAX_BANS_BY_ONE", 2)
    async with three(tmp_path, 1) as hosts:
        requests = quorum_requests_of(hosts[0].client)
        for name in ("a", "b", "b"):
            await requests.answer(SetSettingQuery(BAN + name, b"broken"))
        with pytest.raises(Refusal, match="can ban 2 nodes at most"):
            await requests.answer(SetSettingQuery(BAN + "c", b"broken"))
        await requests.answer(SetSettingQuery(BAN + "a", None))
        await requests.answer(SetSettingQuery(BAN + "c", b"broken"))
