"""Nodes on two segments: at each, all nodes of the other come from the address of one bridge."""

from __future__ import annotations

import pytest

from l2sync.cluster import ClusterSettings
from l2sync.frames import NOID, Header

from .test_cluster import MS, SECOND, Segment

FEW = ClusterSettings(most_names_per_address=2, new_names_per_address=2)


class TwoSegments(Segment):
    """Nodes whose names begin with "far" are on the second segment."""

    bridge = b"bridge"
    liar = b"liar"

    def address(self, header: Header) -> bytes:
        if any(node.session == header.session for name, node in self.nodes.items() if name.startswith("liar")):
            return self.liar
        return self.bridge if header.crossed else header.session.to_bytes(8)[:6]

    def _spread(self, sender: str, header: Header, body: bytes) -> None:
        """A liar is near, and marks its frames as a bridge would."""
        nodes = self.nodes
        if sender.startswith("liar"):
            return super()._spread(sender, header._replace(crossed=True), body)
        for far in (False, True):
            self.nodes = {name: node for name, node in nodes.items() if name.startswith("far") is far or name == sender}
            super()._spread(sender, header._replace(crossed=sender.startswith("far") is not far), body)
        self.nodes = nodes
        return None


def joined_by_a_bridge(*names: str) -> TwoSegments:
    segment = TwoSegments(0)
    for name in names:
        segment.add(name, FEW)
    segment.run(5 * SECOND)
    for node in segment.nodes.values():
        assert len(node.cluster_state.online()) == len(names) - 1
        assert not node.cluster_state.violations
    return segment


def test_a_bridge_may_bring_more_names_than_one_host_may_have() -> None:
    joined_by_a_bridge("near", "beside", *(f"far{number}" for number in range(6)))


def test_frames_for_far_nodes_go_to_the_new_bridge_after_its_first_pings() -> None:
    segment = joined_by_a_bridge("near", "beside", "far")
    segment.bridge = b"second"
    segment.run(1200 * MS)
    known = {peer.name: peer.address for peer in segment.nodes["near"].cluster_state.online()}
    assert known["far"] == b"second" != known["beside"]


def test_marked_copies_of_what_a_node_has_missed_lead_no_frame_for_its_neighbour_astray() -> None:
    # given two neighbours
    segment = joined_by_a_bridge("near", "beside", "far")
    near, beside = segment.nodes["near"], segment.nodes["beside"]
    address = near.cluster_state.sessions[beside.session].address
    # when one misses frames of the other, and somebody on the segment sends copies that are marked as a bridge's
    segment.deaf.add(("beside", "near"))
    copies = 0
    for _ in range(20):
        seen = len(segment.frames)
        segment.run(100 * MS)
        for name, header, body in segment.frames[seen:]:
            if name == "beside" and header.dst == NOID:
                near.receive(header._replace(crossed=True), body, segment.now, b"attack")
                copies += 1
    assert copies >= 2
    # then it still sends to the true address
    peer = near.cluster_state.sessions[beside.session]
    assert (peer.address, peer.far) == (address, False)


def test_a_node_that_has_moved_to_another_segment_is_far_soon() -> None:
    segment = joined_by_a_bridge("near", "beside", "far")
    near, beside = segment.nodes["near"], segment.nodes["beside"]
    segment.nodes = {"near": near, "far": segment.nodes["far"], "far moved": beside}
    segment.told["far moved"] = []
    segment.run(4 * SECOND)
    peer = near.cluster_state.sessions[beside.session]
    assert (peer.address, peer.far) == (segment.bridge, True)


@pytest.mark.system
def test_a_mark_lets_no_host_have_more_names_than_it_may_while_there_is_a_bridge() -> None:
    segment = joined_by_a_bridge("near", "beside", *(f"far{number}" for number in range(4)))
    for number in range(5):
        segment.add(f"liar{number}", FEW)
    segment.run(5 * SECOND)
    online = segment.nodes["near"].cluster_state.online()
    assert sum(peer.name.startswith("liar") for peer in online) == FEW.most_names_per_address
    assert sum(peer.name.startswith("far") for peer in online) == 4
