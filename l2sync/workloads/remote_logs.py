"""Fetches a workload's output from another host. It goes by a setting, because only the quorum reaches every gate."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Callable

import msgspec
import trio
from msgspec.structs import replace

from l2sync.client.errors import AgentError, RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.quorum import SetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status
from l2sync.schema.workload_logs import PREFIX, LogTransfer, decode_transfer

MAX_OUTPUT = 32 << 10
"""The most bytes that are fetched. In Base64, they must fit into a setting."""
MAX_TRANSFERS = 16
"""The most at a time. They share the quorum's room for settings with the records that fail-over needs."""
TIMEOUT_S = 20.0
_EXPIRY_S = 60.0
"""A setting that is still there after this time was left by a client that was killed."""
_RETRY_DELAY_S = 5.0
_CLEANUP_TIMEOUT_S = 5.0


async def fetch_log(agent: TrioClient, workload: str, host: str, timeout_s: float = TIMEOUT_S) -> str:
    """The end of what a workload has written on a host. Raises NoAgent, and RequestFailed, as with ``not_here``."""
    status = await agent.ask(StatusQuery(), Status)
    if host not in {status.node.name, *(peer.name for peer in status.peers if peer.state == "online")}:
        raise RequestFailed("not_here", f"the output of {workload} is on {host}, which is not online")
    if len((await agent.ask(SettingsQuery(PREFIX), SettingsInfo)).settings) >= MAX_TRANSFERS:
        raise RequestFailed("busy", f"{MAX_TRANSFERS} logs are being fetched already: try again")
    name, revision = PREFIX + uuid.uuid4().hex, None
    try:
        with trio.move_on_after(timeout_s):
            await agent.ask(SetSettingQuery(name, msgspec.json.encode(LogTransfer(workload, host))), SettingInfo)
            while True:
                found = await agent.ask(SettingsQuery(name, revision, timeout_s), SettingsInfo)
                revision = found.revision
                for transfer in filter(None, map(_transfer, found.settings)):
                    if transfer.output is not None:
                        return transfer.output.decode(errors="ignore")  # it may begin within a character
    finally:
        with trio.move_on_after(_CLEANUP_TIMEOUT_S, shield=True), contextlib.suppress(AgentError):
            await agent.ask(SetSettingQuery(name, None), SettingInfo)
    why = "it does not run, runs no workloads, or is of an earlier release"
    raise RequestFailed("not_here", f"the output of {workload} is on {host}, whose gate does not answer: {why}")


async def serve_logs(agent: TrioClient, output: Callable[[str], str | None]) -> None:
    """Reply to the requests for this host until cancelled. ``output``: what a workload has written here."""
    revision, seen_at = None, dict[str, float]()
    while True:
        try:
            found = await agent.ask(SettingsQuery(PREFIX, revision, _EXPIRY_S), SettingsInfo)
            now = trio.current_time()
            seen_at = {one.name: seen_at.get(one.name, now) for one in found.settings}
            for setting in found.settings:
                if now - seen_at[setting.name] >= _EXPIRY_S:
                    await _replace(agent, setting, None)
                elif (request := _transfer(setting)) and request.output is None and request.host == await _host(agent):
                    tail = (output(request.workload) or "").encode()[-MAX_OUTPUT:]
                    await _replace(agent, setting, msgspec.json.encode(replace(request, output=tail)))
            revision = found.revision
        except AgentError:
            await trio.sleep(_RETRY_DELAY_S)


async def _host(agent: TrioClient) -> str:
    return (await agent.ask(StatusQuery(), Status)).node.name


async def _replace(agent: TrioClient, setting: SettingInfo, value: bytes | None) -> None:
    try:
        await agent.ask(SetSettingQuery(setting.name, value, setting.version), SettingInfo)
    except RequestFailed as error:
        if error.code != "changed":  # as when the client has given up
            raise


def _transfer(setting: SettingInfo) -> LogTransfer | None:
    try:
        return decode_transfer(setting.value)
    except msgspec.DecodeError:
        return None
