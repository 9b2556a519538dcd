"""A workload's output, fetched from another host."""

from __future__ import annotations

import pytest
import trio

from l2sync.client.errors import RequestFailed
from l2sync.schema.quorum import SetSettingQuery, SettingsQuery
from l2sync.schema.workload_logs import PREFIX
from l2sync.workloads.remote_logs import MAX_OUTPUT, fetch_log, serve_logs
from tests.unit.workloads.quorum_settings import QuorumSettings


async def test_only_the_end_is_fetched_and_no_setting_stays(autojump_clock: trio.abc.Clock) -> None:
    link = QuorumSettings()
    link.answer(SetSettingQuery(f"{PREFIX}abandoned", b'{"workload":"shop","host":"web2"}'))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve_logs, link, {"shop": "é" * 100_000 + "end"}.get)
        assert await fetch_log(link, "shop", "web1") == "é" * (MAX_OUTPUT // 2 - 2) + "end"
        await trio.sleep(61)
        nursery.cancel_scope.cancel()
    assert not link.answer(SettingsQuery(PREFIX)).settings


@pytest.mark.parametrize(("host", "reason"), [("web2", "whose gate does not answer"), ("web3", "is not online")])
async def test_a_host_that_does_not_answer_is_named(autojump_clock: trio.abc.Clock, host: str, reason: str) -> None:
    link = QuorumSettings()
    with pytest.raises(RequestFailed, match=f"on {host}, .*{reason}"):
        await fetch_log(link, "shop", host, 1)
    assert not link.answer(SettingsQuery(PREFIX)).settings
