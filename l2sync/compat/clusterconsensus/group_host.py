"""The I/O driver of `MixedGroup`: timers, outgoing HTTP requests, and callers that await replies."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from urllib.parse import quote

import httpx2
import structlog
import trio

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.error_text import reason_of
from l2sync.base.time_units import SECOND
from l2sync.consensus.messages import Fault, Submitted
from l2sync.gate.http.settings import GateSettings

from .codec import BadReply
from .group_messages import decode_group_reply, encode_group_request
from .mixed_group import GroupReply, GroupRequest, KeyValues, MixedGroup, SendRequest
from .schema import GroupInfo
from .transport import Unreachable, http_post

_TIMEOUT_S = 3.0
_SUBMIT_TIMEOUT_S = 5
"""Timeout of a change from a user of this host."""
_MAX_PENDING = 256
_MAX_PROBLEMS = 64


class GroupHost:
    """Runs this host's member of one mixed group. It contacts only configured URLs, whatever a master sends it."""

    def __init__(self, name: str, settings: GateSettings) -> None:
        self.name = name
        self._settings = settings
        self._token = settings.token()
        self._events: list[Callable[[MixedGroup, int], None]] = []
        """Inputs that the state machine has not got yet."""
        self._waiting: dict[int, Callable[[GroupReply | None], None]] = {}
        self._number = 0
        self._wake = trio.Event()
        self._problems: BoundedDict[str, str] = BoundedDict(_MAX_PROBLEMS)
        self._master = ""
        self._log = structlog.get_logger()
        self._reset()

    def _reset(self) -> None:
        """Start with an empty state. The master adds this host again."""
        self._state = KeyValues()
        self._machine = MixedGroup(self.name, self._state, Random(), self._now())

    def _now(self) -> int:
        return int(trio.current_time() * SECOND)

    # --- requests --------------------------------------------------------------------------------

    async def handle_request(self, sender: str, request: GroupRequest) -> GroupReply | None:
        """Reply to another member's request; None: too many are pending, or the member has failed."""
        return await self._request(lambda number, machine, now: machine.handle_request(number, sender, request, now))

    async def change(self, change: bytes) -> Fault:
        """Submit a change for a user of this host."""
        reply = await self._request(
            lambda number, machine, now: machine.submit(number, (change,), now, _SUBMIT_TIMEOUT_S * SECOND)
        )
        return reply.fault if isinstance(reply, Submitted) else Fault.MAJORITY

    async def _request(self, submit: Callable[[int, MixedGroup, int], None]) -> GroupReply | None:
        if len(self._waiting) >= _MAX_PENDING:
            return None
        self._number += 1
        number, answered = self._number, trio.Event()
        replies: list[GroupReply | None] = []

        def resolve(reply: GroupReply | None) -> None:
            replies.append(reply)
            answered.set()

        self._waiting[number] = resolve
        try:
            self._enqueue(partial(submit, number))
            await answered.wait()
        finally:
            self._waiting.pop(number, None)
        return replies[0]

    def _enqueue(self, event: Callable[[MixedGroup, int], None]) -> None:
        self._events.append(event)
        self._wake.set()

    @property
    def address(self) -> str:
        """The URL at which the others know this host."""
        return self._machine.status().address

    def info(self) -> GroupInfo:
        """The group as this host sees it."""
        status = self._machine.status()
        values = {_text(key): _text(value) for key, value in sorted(self._state.values.items())}
        problems = {url: reason for url, reason in self._problems.items() if url in status.members}
        return GroupInfo(
            self.name,
            status.role,
            status.address,
            status.instance,
            status.master,
            status.members,
            status.behind,
            problems,
            values,
        )

    # --- the loop --------------------------------------------------------------------------------

    async def run(self) -> None:
        """Drive the member until cancelled. An error in it only resets its state."""
        client = httpx2.AsyncClient(verify=self._settings.client_tls(), timeout=_TIMEOUT_S, trust_env=False)
        async with client, trio.open_nursery() as nursery:
            while True:
                self._wake = trio.Event()
                try:
                    calls = self._step()
                except Exception as error:
                    self._log.error("group_failed", group=self.name, reason=str(error), exc_info=error)
                    self._reset()
                    for resolve in list(self._waiting.values()):
                        resolve(None)
                    continue
                for call in calls:
                    nursery.start_soon(self._call, client, self._machine, call)
                self._log_master_change()
                deadline = self._machine.next_deadline()
                timeout_s = float("inf") if deadline is None else max(0.0, (deadline - self._now()) / SECOND)
                with trio.move_on_after(timeout_s):
                    await self._wake.wait()
                await trio.lowlevel.checkpoint()

    def _step(self) -> list[SendRequest]:
        """Feed the queued inputs to the state machine and deliver its replies; returns its outgoing requests."""
        events, self._events = self._events, []
        for event in events:
            event(self._machine, self._now())
        deadline = self._machine.next_deadline()
        if deadline is not None and deadline <= self._now():
            self._machine.handle_timer(self._now())
        calls = []
        for effect in self._machine.take_effects():
            if isinstance(effect, SendRequest):
                calls.append(effect)
            elif resolve := self._waiting.get(effect.number):
                resolve(effect.reply)
        return calls

    def _log_master_change(self) -> None:
        status = self._machine.status()
        if status.master != self._master:
            self._master = status.master
            if self._master:
                self._log.info("group_master", group=self.name, master=self._master)
            else:
                self._log.warning("group_no_master", group=self.name)

    async def _call(self, client: httpx2.AsyncClient, machine: MixedGroup, call: SendRequest) -> None:
        reply: GroupReply | None = None
        try:
            with trio.fail_after(_TIMEOUT_S):
                reply = await self.post(client, call.address, call.request)
            self._problems.pop(call.address, None)
        except (Unreachable, BadReply) as error:
            self._problems[call.address] = str(error)
        except trio.TooSlowError:
            self._problems[call.address] = f"it has not answered for {_TIMEOUT_S:.0f} s"
        except (httpx2.HTTPError, httpx2.InvalidURL) as error:
            self._problems[call.address] = f"it can't be reached: {reason_of(error)}"
        if machine is self._machine:
            self._enqueue(lambda machine, now: machine.handle_reply(call.number, reply, now))

    async def post(self, client: httpx2.AsyncClient, url: str, request: GroupRequest) -> GroupReply:
        """Post a request to a member. Raises Unreachable, BadReply and httpx errors."""
        headers = {"Content-Type": "application/json", "Accept-Encoding": "identity"}
        if url in self._settings.members.values():
            if objection := self._settings.objection(url):
                raise Unreachable(objection)
            if self._token:
                headers["Authorization"] = f"Bearer {self._token}"
        elif url not in self._settings.foreign:
            raise Unreachable("[gate] does not name it: add it to foreign, or to members if it is l2sync")
        verb, body = encode_group_request(self.address, request)
        endpoint = f"{url}/_clusterc/{quote(self.name, safe='')}/{verb}"
        status, content = await http_post(client, endpoint, body, headers)
        return decode_group_reply(request, url, status, content)


def _text(data: bytes) -> str:
    return data.decode(errors="backslashreplace")
