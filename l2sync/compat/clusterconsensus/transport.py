"""HTTP transport for the quorum: relays messages between the agent and members that are addressed by URL."""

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

from .codec import BadReply, decode_reply, encode_request, error_text, is_standard_request, with_urls
from .foreign_member import ForeignMember
from .routes import UnknownCluster

_TIMEOUT_S = 3.0
"""Reply timeout. clusterconsensus uses the same."""
_MIN_BYTES_PER_S = 50_000
"""The slowest upload that is tolerated. It extends the timeout for long messages, such as snapshots."""
_STALE_S = 1.0
"""Messages queued behind a request that took longer are dropped: the master has retransmitted them by then."""
_MAX_PENDING = 4
"""Queue length per member. The oldest messages are dropped, because the master retransmits."""
_RETRY_DELAY_S = 1.0


class Unreachable(Exception):
    """A member is unreachable or not trusted. The text is the reason."""


class HttpTransport:
    """Posts the agent's quorum requests, one at a time per URL, and returns the replies to the agent.

    Delivery is unreliable, as on the segment.
    """

    def __init__(self, agent: TrioClient, settings: GateSettings) -> None:
        self._agent = agent
        self._settings = settings
        self._token = settings.token()
        self._tls = settings.client_tls()
        self._foreign: dict[str, ForeignMember] = {}
        self._queues: dict[str, deque[MessageToSend]] = {}
        """The messages to each URL for which `_deliver` runs."""
        self._problems: dict[str, str] = {}
        """Why members were unreachable, by URL. Reported to the agent with the next poll."""
        self._log = structlog.get_logger()

    async def run(self) -> None:
        """Carry messages until cancelled. While the agent is away, try again each second."""
        # `http_post` has the time-outs.
        client = httpx2.AsyncClient(verify=self._tls, timeout=None, trust_env=False)
        away = False
        async with client, trio.open_nursery() as nursery:
            while True:
                problems, self._problems = self._problems, {}
                try:
                    messages = await self._agent.ask(GateTakeQuery(problems=problems), list[MessageToSend])
                except AgentError as error:
                    if not away:
                        self._log.warning("gate_without_agent", reason=str(error), again_s=_RETRY_DELAY_S)
                    away = True
                    await trio.sleep(_RETRY_DELAY_S)
                    continue
                if away:
                    self._log.info("gate_with_agent")
                away = False
                for message in messages:
                    if message.url not in self._queues:
                        self._queues[message.url] = deque(maxlen=_MAX_PENDING)
                        nursery.start_soon(self._deliver, client, message.url)
                    self._queues[message.url].append(message)

    async def _deliver(self, client: httpx2.AsyncClient, url: str) -> None:
        """Drain the queue of one URL."""
        queue = self._queues[url]
        try:
            while queue:
                message, started_at = queue.popleft(), trio.current_time()
                try:
                    await self._post(client, message)
                except (Unreachable, BadReply) as error:
                    self._problems[url] = str(error)
                except trio.TooSlowError:
                    self._problems[url] = f"it has not answered for {_TIMEOUT_S:.0f} s"
                except (httpx2.HTTPError, httpx2.InvalidURL) as error:
                    self._problems[url] = f"it can't be reached: {reason_of(error)}"
                except AgentError as error:
                    self._log.debug("answer_not_passed_on", url=url, reason=str(error))
                except Exception as error:  # in one message, and the others go on
                    self._log.error("message_failed", url=url, reason=str(error), exc_info=error)
                if trio.current_time() > started_at + _STALE_S:
                    queue.clear()
        finally:
            del self._queues[url]

    async def _post(self, client: httpx2.AsyncClient, message: MessageToSend) -> None:
        """Post a request and forward the reply. Raises Unreachable, BadReply and httpx errors."""
        url, carried = message.url, message.message
        if objection := self._settings.objection(url):
            raise Unreachable(objection)
        request = Envelope(carried.group, Member(carried.address, carried.incarnation), unpack_message(carried.content))

        async def post(envelope: Envelope) -> tuple[Envelope, str]:
            return await self._round_trip(client, url, message.cluster, envelope)

        if url not in self._settings.foreign:
            (group, sender, reply), _ = await post(request)
        elif is_standard_request(request.message):
            member = self._foreign.setdefault(url, ForeignMember())
            group, sender, reply = await member.request(with_urls(request, self._settings.members), post)
        else:
            return
        packed = CarriedMessage(group, *sender, pack_message(reply))
        await self._agent.ask(GateAnswerQuery(message.number, packed), type(None))

    async def _round_trip(
        self, client: httpx2.AsyncClient, url: str, cluster: str, request: Envelope
    ) -> tuple[Envelope, str]:
        """Post one request; returns the reply and its error text."""
        foreign = url in self._settings.foreign
        verb, body = encode_request(request)
        headers = {"Content-Type": "application/json", "Accept-Encoding": "identity"}
        if self._token and not foreign:
            headers["Authorization"] = f"Bearer {self._token}"
        status, content = await http_post(client, f"{url}/_clusterc/{quote(cluster, safe='')}/{verb}", body, headers)
        if status in _STATUS_REASONS:
            raise Unreachable(_STATUS_REASONS[status].format(cluster))
        reply = decode_reply(request, url, status, content)
        if is_foreign(reply.sender) and not foreign:
            raise Unreachable("it is not l2sync; if it is to be a member, name it in foreign, in [gate]")
        if not is_foreign(reply.sender) and foreign:
            raise Unreachable("it is l2sync, so it must not be in foreign, in [gate]")
        return reply, error_text(content)

    async def handle_request(self, cluster: str, envelope: Envelope) -> Envelope | None:
        """Forward an incoming request to the agent; returns its reply, if any. Raises UnknownCluster."""
        group, sender, message = envelope
        query = GateRequestQuery(cluster, CarriedMessage(group, *sender, pack_message(message)))
        try:
            replies = await self._agent.ask(query, list[CarriedMessage])
        except RequestFailed as error:
            if error.code == "unknown_cluster":
                raise UnknownCluster(str(error)) from None
            self._log.warning("request_refused", sender=sender.address or "a foreign member", reason=str(error))
            return None
        except NoAgent:
            return None
        for carried in replies:
            return Envelope(
                carried.group, Member(carried.address, carried.incarnation), unpack_message(carried.content)
            )
        return None


_STATUS_REASONS = {
    401: "it does not know this host: both need the same token, or certificates of the same CA",
    403: "it denies this host access: check its token and its settings under [gate]",
    404: "it is not in the cluster {}",
}


async def http_post(client: httpx2.AsyncClient, url: str, body: bytes, headers: dict[str, str]) -> tuple[int, bytes]:
    """POST a body; returns the status and the response body. Raises BadReply if that is too long, and TooSlowError."""
    content = bytearray()
    with trio.fail_after(_TIMEOUT_S + len(body) / _MIN_BYTES_PER_S) as timeout:
        async with client.stream("POST", url, content=body, headers=headers) as response:
            async for part in response.aiter_raw():
                timeout.deadline = max(timeout.deadline, trio.current_time() + _TIMEOUT_S)
                content += part
                if len(content) > MOST_OF_QUORUM:
                    raise BadReply("its answer is too long")
    return response.status_code, bytes(content)
