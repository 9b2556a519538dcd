"""What gates do with frames, with a coordinator that says what the test wants."""

from __future__ import annotations

from dataclasses import dataclass, field

from l2sync.base.held_lock import HeldLock
from l2sync.bridge.bridge import Bridge
from l2sync.bridge.coordinator.base import HostRecord, Segment, View
from l2sync.bridge.links import Host
from l2sync.bridge.neighbours import desired_peers
from l2sync.overlay import Reach
from l2sync.overlay.sealed_frame import has_crossed
from l2sync.overlay.segment_port import NO_ADDRESS, PortFrame, Want, parse
from tests.unit.overlay.net import SECOND, a_frame


@dataclass
class Agent:
    """What the agent of a gate has been told."""

    wants: bool = False
    frames: list[PortFrame] = field(default_factory=list)

    def subscribe(self, frames: bool) -> None:
        self.wants = frames

    def send(self, message: bytes) -> None:
        parsed = parse(message)
        assert not isinstance(parsed, Want)
        self.frames.append(parsed)

    def got(self, frame: bytes) -> list[tuple[Reach, bytes]]:
        """How often the frame has come, and for whom. All are marked."""
        assert all(has_crossed(one.frame) for one in self.frames)
        return [(one.reach, one.address) for one in self.frames if one.frame[3:] == frame[3:]]


class Gates:
    """Gates that all have links with each other. The first host of each segment is its bridge."""

    def __init__(self, *records: HostRecord) -> None:
        self.now = SECOND
        self.records = {record.name: record for record in records}
        self.agents = {name: Agent() for name in self.records}
        self.bridges = {
            name: Bridge(record, self.agents[name], Wire(self, name), lambda: self.now)
            for name, record in self.records.items()
        }
        self.waiting: list[tuple[str, str, bytes]] = []
        names = sorted({record.segment for record in records})
        self.segments = []
        for number, name in enumerate(names):
            hosts = tuple(record for record in records if record.segment == name)
            self.segments.append(Segment(name, number, hosts[0].name, number + 1, hosts))
        for name, bridge in self.bridges.items():
            for number, other in enumerate(self.records):
                if other != name:
                    bridge.on_connected(Host(number, other, self.records[other].segment))
            own = next(one for one in self.segments if one.name == self.records[name].segment)
            held = HeldLock(own.token, 1 << 60, self.now) if own.bridge == name else None
            bridge.on_view(View(tuple(self.segments), held))
        self.run()
        self.run()

    def run(self) -> None:
        """Let all packets arrive, and some time pass."""
        while self.waiting:
            sender, receiver, packet = self.waiting.pop(0)
            number = list(self.records).index(sender)
            self.bridges[receiver].on_packet(Host(number, sender, self.records[sender].segment), packet)
        self.now += SECOND
        for bridge in self.bridges.values():
            bridge.handle_timer()

    def say(self, name: str, frame: bytes, reach: Reach = Reach.ALL) -> None:
        """The agent of this host hands over a frame."""
        self.bridges[name].on_frames([PortFrame(reach, b"mac-%02d" % list(self.records).index(name), frame)])
        self.run()


class Wire:
    """The links of one gate."""

    def __init__(self, gates: Gates, name: str) -> None:
        self.gates, self.name = gates, name

    def send(self, link: int, packet: bytes, *, urgent: bool) -> None:
        self.gates.waiting.append((self.name, list(self.gates.records)[link], packet))

    def flush(self) -> None:
        pass


def test_a_frame_reaches_the_other_segments_once() -> None:
    gates = Gates(
        HostRecord("a1", "a"),
        HostRecord("a2", "a"),
        HostRecord("b1", "b"),
        HostRecord("b2", "b"),
        HostRecord("c1", "c"),
    )
    frame = a_frame(1, source=7)
    gates.say("a1", frame)
    assert {name: len(agent.got(frame)) for name, agent in gates.agents.items()} == {
        "a1": 0,
        "a2": 0,
        "b1": 1,
        "b2": 0,
        "c1": 1,
    }
    assert gates.agents["a1"].wants and not gates.agents["a2"].wants


def test_a_host_without_an_interface_is_on_its_segment_all_the_same() -> None:
    """Given a bridge with two such hosts, when one sends, then the segment, the other one and far segments get it."""
    gates = Gates(
        HostRecord("a1", "a"),
        HostRecord("a2", "a", attached=True),
        HostRecord("a3", "a", attached=True),
        HostRecord("b1", "b"),
    )
    frame, answer = a_frame(1, source=2), a_frame(2, source=9, destination=2)
    gates.say("a2", frame)
    assert [len(gates.agents[name].got(frame)) for name in ("a1", "a2", "a3", "b1")] == [1, 0, 1, 1]
    gates.say("b1", answer, Reach.ONE)
    assert [len(gates.agents[name].got(answer)) for name in ("a1", "a2", "a3")] == [0, 1, 0]
    near = a_frame(3, source=1)
    gates.say("a1", near)
    assert [gates.agents[name].got(near) for name in ("a2", "a3", "b1")] == [[(Reach.ALL, NO_ADDRESS)]] * 3
    alone = a_frame(4, source=3, destination=2)
    gates.say("a3", alone, Reach.ONE)
    assert [len(gates.agents[name].got(alone)) for name in ("a1", "a2", "b1")] == [0, 1, 0]


def test_hosts_without_interfaces_can_be_a_segment() -> None:
    gates = Gates(
        HostRecord("a1", "a", attached=True), HostRecord("a2", "a", attached=True), HostRecord("b1", "b", attached=True)
    )
    frame = a_frame(1, source=2)
    gates.say("a2", frame)
    assert [len(gates.agents[name].got(frame)) for name in ("a1", "a2", "b1")] == [1, 0, 1]


def test_a_gate_that_takes_a_false_segment_brings_nothing() -> None:
    """Given a link to a host that the coordinator knows elsewhere, or not at all, then no packet of it counts."""
    gates = Gates(HostRecord("a1", "a"), HostRecord("b1", "b"), HostRecord("c1", "c"))
    packets = list[bytes]()
    gates.bridges["b1"].on_frames([PortFrame(Reach.ALL, b"mac-01", a_frame(1, source=7))])
    packets += [packet for _, receiver, packet in gates.waiting if receiver == "a1"]
    gates.waiting.clear()
    for liar in (Host(8, "c1", "b"), Host(9, "stranger", "b")):
        gates.bridges["a1"].on_connected(liar)
        for packet in packets:
            gates.bridges["a1"].on_packet(liar, packet)
    assert packets and not gates.agents["a1"].frames


def test_few_hosts_of_a_large_segment_keep_links() -> None:
    """Given segments of 30 hosts, then the bridge and three others have links, and the rest only their overlords."""
    segments = []
    for number, name in enumerate("ab"):
        hosts = tuple(HostRecord(f"{name}{n}", name, (f"10.0.0.{n}:1",)) for n in range(30))
        segments.append(Segment(name, number, f"{name}20", 1, hosts))
    view = View(tuple(segments))
    assert [record.name for record in desired_peers(view, HostRecord("a20", "a"))] == ["b0", "b1", "b2", "b20"]
    assert len(desired_peers(view, HostRecord("a2", "a"))) == 4
    assert not desired_peers(view, HostRecord("a3", "a"))
    assert [record.name for record in desired_peers(view, HostRecord("a3", "a", attached=True))] == [
        "a0",
        "a1",
        "a2",
        "a20",
    ]
