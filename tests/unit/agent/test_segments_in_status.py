"""The status names the segments of far nodes, as the gate has told them."""

from __future__ import annotations

from l2sync.agent.control.overlay_requests import SILENT_NS, OverlayRequests
from l2sync.schema.overlay import BridgeInfo, SegmentHost, SegmentInfo, SegmentsInfo, SegmentsQuery, TellSegmentsQuery
from l2sync.schema.shown_segments import shown_segments
from l2sync.schema.status import AttendanceInfo, AwayInfo, PeerInfo, Status
from tests.unit.cli.screens import JOINED


async def test_far_nodes_name_their_segment_and_near_ones_do_not() -> None:
    # given an agent on rack1, whose gate knows all segments
    requests = OverlayRequests(BridgeInfo("", "test", "web1", "rack1"), [bytes(32)], Status, bool, lambda: 0)
    await requests.answer(TellSegmentsQuery(JOINED))
    # when its status is taken
    peers = tuple(PeerInfo(number, name) for number, name in enumerate(("web2", "web4", "stranger")))
    told = requests.completed(Status(peers=peers))
    # then
    assert [peer.segment for peer in told.peers] == ["", "rack2", ""]


async def test_a_segment_is_missed_until_its_nodes_are_forgotten() -> None:
    online, away = tuple(PeerInfo(n, f"web{n}", "online") for n in (2, 3, 4)), [AwayInfo("web7")]
    requests = OverlayRequests(
        BridgeInfo("", "test", "web1", "rack1"),
        [bytes(32)],
        lambda: Status(peers=online, attendance=AttendanceInfo(away=tuple(away))),
        bool,
        lambda: 0,
    )

    async def is_joined(told: SegmentsInfo) -> bool:
        await requests.answer(TellSegmentsQuery(told))
        return shown_segments(await requests.answer(SegmentsQuery())).joined

    assert not await is_joined(JOINED), "whatever the gate says, no node of rack3 is online"
    assert not await is_joined(SegmentsInfo(JOINED.segments[:2]))
    away.clear()
    assert await is_joined(SegmentsInfo(JOINED.segments[:2]))


async def test_a_gate_can_put_neither_escapes_nor_megabytes_into_the_status() -> None:
    requests = OverlayRequests(BridgeInfo("", "test", "web1", "rack1"), [bytes(32)], Status, bool, lambda: 0)
    far = SegmentInfo("\x1b[2J" + "x" * 1_000_000, hosts=(SegmentHost("web2", "bridge"),))
    await requests.answer(TellSegmentsQuery(SegmentsInfo((SegmentInfo("rack1"), far))))
    (peer,) = requests.completed(Status(peers=(PeerInfo(2, "web2"),))).peers
    assert len(peer.segment) < 100 and peer.segment.isprintable()


async def test_a_gate_is_missed_only_if_there_was_one_or_nobody_is_the_bridge() -> None:
    now, hears_far_nodes = 0, False
    requests = OverlayRequests(
        BridgeInfo("", "test", "web1", "rack1"), [bytes(32)], Status, lambda: hears_far_nodes, lambda: now
    )
    now += 2 * SILENT_NS
    assert [*requests.problems()]
    hears_far_nodes = True
    assert not [*requests.problems()]
    await requests.answer(TellSegmentsQuery(JOINED))
    now += 2 * SILENT_NS
    assert [*requests.problems()]


async def test_a_host_that_names_this_segment_but_was_never_heard_is_told() -> None:
    requests = OverlayRequests(
        BridgeInfo("", "test", "web1", "rack1"),
        [bytes(32)],
        lambda: Status(peers=tuple(PeerInfo(n, f"web{n}", "online") for n in (2, 4, 7))),
        bool,
        lambda: 0,
    )
    await requests.answer(TellSegmentsQuery(JOINED))
    told = shown_segments(await requests.answer(SegmentsQuery()))
    assert not told.joined and told.problems[0].startswith("web3: named on this segment, but not heard")
