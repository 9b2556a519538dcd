"""A witness behind HTTP."""

from __future__ import annotations

from pathlib import Path

import httpx2

from l2sync.compat.clusterconsensus.codec import decode_reply, encode_request
from l2sync.consensus import Envelope, Fault, Member
from l2sync.consensus.messages import Accept, Accepted, Prepare, Promise, Start
from l2sync.witness.service import Witness
from l2sync.witness.settings import WitnessSettings

WEB1, FOREIGN = Member("web1", 5), Member("http://10.0.0.8:9000")
URL = "http://witness:10000"


async def say(witness: Witness, envelope: Envelope, cluster: str = "web") -> Envelope:
    verb, body = encode_request(envelope)
    transport = httpx2.ASGITransport(witness.app, client=("127.0.0.1", 40000))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1:10000") as client:
        answer = await client.post(f"/_clusterc/{cluster}/{verb}", content=body)
    return decode_reply(envelope, URL, answer.status_code, answer.content)


async def test_a_witness_joins_and_votes_over_http(tmp_path: Path) -> None:
    witness = Witness(WitnessSettings(cluster="web", state_dir=str(tmp_path)))
    assert "is no member yet" in witness.describe()
    refused = await say(witness, Envelope(7, WEB1, Accept(1, 1)))
    assert isinstance(refused.message, Accepted) and refused.message.fault is Fault.STATE
    start = Start(1, 2, "web", refused.sender, (WEB1, refused.sender), b"")
    started = (await say(witness, Envelope(7, WEB1, start))).message
    assert isinstance(started, Accepted) and started.accepted
    promise = (await say(witness, Envelope(7, WEB1, Prepare(2, 3)))).message
    assert isinstance(promise, Promise) and promise.accepted == 2
    assert witness.describe() == "votes with web1; the master is web1"


async def test_a_witness_has_no_vote_for_other_programs(tmp_path: Path) -> None:
    witness = Witness(WitnessSettings(cluster="web", state_dir=str(tmp_path)))
    promise = (await say(witness, Envelope(0, FOREIGN, Prepare(2)))).message
    assert isinstance(promise, Promise) and promise.accepted > 2
