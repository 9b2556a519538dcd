"""Carries the quorum's messages between the agent and members at URLs."""

from __future__ import annotations

from collections import deque
from urllib.parse import quote

import httpx2
import structlog
import trio

from l2sync.base.error_text import reason_of
from l2sync.client.errors import AgentError, NoAgent, RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.consensus.foreign import is_foreign
from l2sync.consensus.messages import Envelope, Member, pack_message, unpack_message
from l2sync.gate.http.body_limit import MOST_OF_QUORUM
from l2sync.gate.http.settings import GateSettings
from l2sync.schema.gate import CarriedMessage, GateAnswerQuery, GateRequestQuery, GateTakeQuery, MessageToSend

from .codec import BadAnswer, error_text, in_written_protocol, read_answer, rename, write_request
from .foreign_member import ForeignMember
from .routes import UnknownCluster

_TIMEOUT_S = 3.0
"""How long a member may take for an answer (s). The program that speaks the written protocol waits as long."""
_SLOWEST = 50_000
"""The least speed at which a member must take a long message, such as the whole state (bytes per second)."""
_STALE_S = 1.0
"""What has waited for a message that took longer is dropped: the master has sent it again meanwhile."""
_MOST_WAITING = 4
"""The most messages that wait for one member. The master sends again what matters, so the oldest are dropped."""
_AGAIN_S = 1.0


class Unreachable(Exception):
    """A member could not be reached, or is not believed. The text is the reason."""


class HttpTransport:
    """Posts the requests of the agent's member, one after the other to each URL, and brings back the answers.

    What can't be delivered is lost, as on the segment.
    """

    def __init__(self, agent: TrioClient, settings: GateSettings) -> None:
        self._agent = agent
        self._settings = settings
        self._token = settings.token()
        self._tls = settings.client_tls()
        self._foreign: dict[str, ForeignMember] = {}
        self._waiting: dict[str, deque[MessageToSend]] = {}
        """The messages to each URL for which `_deliver` runs."""
        self._problems: dict[str, str] = {}
        """Why members could not be reached. The agent is told with the next request."""
        self._log = structlog.get_logger()

    async def run(self) -> None:
        """Carry messages until cancelled. While the agent is away, try again each second."""
        # `exchange` has the time-outs.
        client = httpx2.AsyncClient(verify=self._tls, timeout=None, trust_env=False)
        away = False
        async with client, trio.open_nursery() as nursery:
            while True:
                problems, self._problems = self._problems, {}
                try:
                    messages = await self._agent.ask(GateTakeQuery(problems=problems), list[MessageToSend])
                except AgentError as error:
                    if not away:
                        self._log.warning("gate_without_agent", reason=str(error), again_s=_AGAIN_S)
                    away = True
                    await trio.sleep(_AGAIN_S)
                    continue
                if away:
                    self._log.info("gate_with_agent")
                away = False
                for message in messages:
                    if message.url not in self._waiting:
                        self._waiting[message.url] = deque(maxlen=_MOST_WAITING)
                        nursery.start_soon(self._deliver, client, message.url)
                    self._waiting[message.url].append(message)

    async def _deliver(self, client: httpx2.AsyncClient, url: str) -> None:
        """Post what waits for one URL."""
        waiting = self._waiting[url]
        try:
            while waiting:
                message, began = waiting.popleft(), trio.current_time()
                try:
                    await self._post(client, message)
                except (Unreachable, BadAnswer) as error:
                    self._problems[url] = str(error)
                except trio.TooSlowError:
                    self._problems[url] = f"it has not answered for {_TIMEOUT_S:.0f} s"
                except (httpx2.HTTPError, httpx2.InvalidURL) as error:
                    self._problems[url] = f"it can't be reached: {reason_of(error)}"
                except AgentError as error:
                    self._log.debug("answer_not_passed_on", url=url, reason=str(error))
                except Exception as error:  # in one message, and the others go on
                    self._log.error("message_failed", url=url, reason=str(error), exc_info=error)
                if trio.current_time() > began + _STALE_S:
                    waiting.clear()
        finally:
            del self._waiting[url]

    async def _post(self, client: httpx2.AsyncClient, message: MessageToSend) -> None:
        """Post a request, and pass on the answer. Raises Unreachable, BadAnswer and the errors of the client."""
        url, told = message.url, message.message
        if objection := self._settings.objection(url):
            raise Unreachable(objection)
        asked = Envelope(told.group, Member(told.address, told.incarnation), unpack_message(told.content))

        async def post(request: Envelope) -> tuple[Envelope, str]:
            return await self._ask(client, url, message.cluster, request)

        if url not in self._settings.foreign:
            (group, sender, answered), _ = await post(asked)
        elif in_written_protocol(asked.message):
            member = self._foreign.setdefault(url, ForeignMember())
            group, sender, answered = await member.ask(rename(asked, self._settings.members), post)
        else:
            return
        packed = CarriedMessage(group, *sender, pack_message(answered))
        await self._agent.ask(GateAnswerQuery(message.number, packed), type(None))

    async def _ask(self, client: httpx2.AsyncClient, url: str, cluster: str, asked: Envelope) -> tuple[Envelope, str]:
        """Post one request; returns the answer, and the text of its error."""
        foreign = url in self._settings.foreign
        verb, body = write_request(asked)
        headers = {"Content-Type": "application/json", "Accept-Encoding": "identity"}
        if self._token and not foreign:
            headers["Authorization"] = f"Bearer {self._token}"
        status, answer = await exchange(client, f"{url}/_clusterc/{quote(cluster, safe='')}/{verb}", body, headers)
        if status in _MEANINGS:
            raise Unreachable(_MEANINGS[status].format(cluster))
        answered = read_answer(asked, url, status, answer)
        if is_foreign(answered.sender) and not foreign:
            raise Unreachable("it is not l2sync; if it is to be a member, name it in foreign, in [gate]")
        if not is_foreign(answered.sender) and foreign:
            raise Unreachable("it is l2sync, so it must not be in foreign, in [gate]")
        return answered, error_text(answer)

    async def answer(self, cluster: str, envelope: Envelope) -> Envelope | None:
        """Have the agent's member answer a request; None: it doesn't. Raises UnknownCluster."""
        group, sender, message = envelope
        query = GateRequestQuery(cluster, CarriedMessage(group, *sender, pack_message(message)))
        try:
            answers = await self._agent.ask(query, list[CarriedMessage])
        except RequestFailed as error:
            if error.code == "unknown_cluster":
                raise UnknownCluster(str(error)) from None
            self._log.warning("request_refused", sender=sender.address or "a foreign member", reason=str(error))
            return None
        except NoAgent:
            return None
        for told in answers:
            return Envelope(told.group, Member(told.address, told.incarnation), unpack_message(told.content))
        return None


_MEANINGS = {
    401: "it does not know this host: both need the same token, or certificates of the same CA",
    403: "it does not believe this host",
    404: "it is in no cluster named {}",
}


async def exchange(client: httpx2.AsyncClient, url: str, body: bytes, headers: dict[str, str]) -> tuple[int, bytes]:
    """Post a body; returns the status and the answer. Raises BadAnswer if that is too long, and trio.TooSlowError."""
    answer = bytearray()
    with trio.fail_after(_TIMEOUT_S + len(body) / _SLOWEST) as patience:
        async with client.stream("POST", url, content=body, headers=headers) as response:
            async for part in response.aiter_raw():
                patience.deadline = max(patience.deadline, trio.current_time() + _TIMEOUT_S)
                answer += part
                if len(answer) > MOST_OF_QUORUM:
                    raise BadAnswer("its answer is too long")
    return response.status_code, bytes(answer)
