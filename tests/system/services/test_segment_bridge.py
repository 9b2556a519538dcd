"""The frames socket between an agent and its gate, on a real segment: what crosses, and what does not."""

from __future__ import annotations

import os
import shutil
import socket
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from l2sync.agent.runtime.segment_bridge import SegmentBridge
from l2sync.base.wakeups import Wake
from l2sync.cli.demo.lab import INTERFACE, Lab
from l2sync.frames import NOID, UNHURRIED, Keyring, Kind, group_address, hand_on
from l2sync.link import GateLink, PacketLink, SegmentTap
from l2sync.overlay import Reach
from l2sync.overlay.sealed_frame import mark_crossed
from l2sync.overlay.segment_port import PortFrame, Want
from tests.rig.agents import PATIENCE_S
from tests.rig.frames_client import FramesClient
from tests.unit.agent.fakes import until

pytestmark = [pytest.mark.root, pytest.mark.slow]
ETHERTYPE = 0x88B5
KEYS = {1: bytes(range(32))}
OURS, OUR_ID, THEIRS, FAR = 0xA1, 7, 0xB2, 0xC3


class Sealer:
    """Seals frames of one session, with rising serials."""

    def __init__(self, session: int, keys: dict[int, bytes] = KEYS) -> None:
        self.session = session
        self.keyring = Keyring("test", keys, next(iter(keys)), lambda: os.urandom(32))
        self.serial = 0

    def frame(self, body: bytes = b"content", kind: int = Kind.DONE, to: int = NOID) -> bytes:
        self.serial += 1
        return self.keyring.seal(kind, self.session & 0xFF, to, self.session, self.serial, body)


def with_wrong_tag(frame: bytes) -> bytes:
    return frame[:-1] + bytes([frame[-1] ^ 1])


class Scene:
    """A host with a bridge, and a neighbour on its segment."""

    def __init__(self, lab: Lab, path: Path, group: int | None = None) -> None:
        self.path = path
        self.tag = Keyring("test", KEYS, 1).tag
        self.link = GateLink(UNHURRIED)
        self.marker = Sealer(0xDD)
        self.bridge = SegmentBridge(
            path, group, [self.tap(lab)], self.link, lambda: Keyring("test", KEYS, 1), lambda: OUR_ID, OURS
        )
        with lab.hosts[1].entered():
            self.neighbour = PacketLink(INTERFACE, ETHERTYPE, self.tag, group_address(self.tag))

    def tap(self, lab: Lab) -> Callable[[], SegmentTap]:
        def opened() -> SegmentTap:
            with lab.hosts[0].entered():
                return SegmentTap(INTERFACE, ETHERTYPE, self.tag, group_address(self.tag), UNHURRIED)

        return opened

    async def client(self) -> FramesClient:
        """A client that gets all frames from now on."""
        client = FramesClient(self.path)
        with trio.fail_after(PATIENCE_S):
            while not client.taken():  # the bridge hears the segment a moment after it was asked to
                self.neighbour.send(self.marker.frame())
                await trio.sleep(0.01)
        await self.crossed(client)
        return client

    async def crossed(self, client: FramesClient) -> list[PortFrame]:
        """All that has come, when all that was sent before must have come."""
        last, found = self.marker.frame(), list[PortFrame]()
        self.neighbour.send(last)
        with trio.fail_after(PATIENCE_S):
            while not any(one.frame == last for one in found):
                found += client.taken()
                await trio.sleep(0.005)
        return [one for one in found if int.from_bytes(one.frame[13:21]) != self.marker.session]

    async def brought(self, client: FramesClient) -> tuple[list[bytes], list[bytes]]:
        """What the neighbour and our node got, when all that the client has brought must have come."""
        last, there, here = self.marker.frame(), list[bytes](), list[bytes]()
        client.bring(last)
        with trio.fail_after(PATIENCE_S):
            while mark_crossed(last) not in there or mark_crossed(last) not in here:
                there += [frame for frame, _ in self.neighbour.receive()]
                here += [frame for frame, _ in self.link.receive() + self.link.receive_unhurried()]
                await trio.sleep(0.005)
        return [one for one in there if one != mark_crossed(last)], [one for one in here if one != mark_crossed(last)]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("namespaces need root and iproute2")
    with Lab(2) as made:
        yield made


@asynccontextmanager
async def running(lab: Lab, place: Path, group: int | None = None) -> AsyncIterator[Scene]:
    scene = Scene(lab, place / "frames.sock", group)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(scene.bridge.run)
        await until(scene.path.exists)
        yield scene
        nursery.cancel_scope.cancel()
    scene.neighbour.close()
    scene.link.close()


async def test_what_neighbours_send_crosses_with_its_address_and_reach(lab: Lab, tmp_path: Path):
    # given a gate that wants frames
    async with running(lab, tmp_path) as scene:
        gate, near = await scene.client(), Sealer(THEIRS)
        # when a neighbour sends to all, to the group, and to this host for a far node
        ways = [(Reach.ALL, None), (Reach.GROUP, group_address(scene.tag)), (Reach.ONE, scene.link.mac)]
        sent = [(near.frame(), way, address) for way, address in ways]
        for frame, _, address in sent:
            scene.neighbour.send(frame, address)
        # then the gate gets them as they were
        mac = scene.neighbour.mac
        assert await scene.crossed(gate) == [PortFrame(way, mac, frame) for frame, way, _ in sent]


async def test_what_our_node_sends_crosses(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate, own = await scene.client(), Sealer(OURS)
        one, other = own.frame(), own.frame()
        scene.link.send(one)
        scene.link.send(other, scene.link.mac)
        assert await scene.crossed(gate) == [
            PortFrame(Reach.ALL, scene.link.mac, one),
            PortFrame(Reach.ONE, scene.link.mac, other),
        ]


async def test_nothing_else_crosses(lab: Lab, tmp_path: Path):
    # given a neighbour whose frame has crossed
    async with running(lab, tmp_path) as scene:
        gate, near = await scene.client(), Sealer(THEIRS)
        old = near.frame()
        scene.neighbour.send(old)
        assert len(await scene.crossed(gate)) == 1
        # when frames come that a bridge has put there, that are recordings, forged, of a stranger, or for our own node
        scene.neighbour.send(mark_crossed(near.frame()))
        scene.neighbour.send(old)
        scene.neighbour.send(hand_on(old, len(b"content")))
        scene.neighbour.send(with_wrong_tag(near.frame()))
        scene.neighbour.send(Sealer(THEIRS, {1: bytes(32)}).frame())
        scene.neighbour.send(near.frame(to=OUR_ID), scene.link.mac)
        scene.neighbour.send(Sealer(OURS).frame())
        # then none of them crosses
        assert await scene.crossed(gate) == []


async def test_what_follows_a_frame_does_not_cross(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate, near = await scene.client(), Sealer(THEIRS)
        frames = [near.frame() for _ in range(3)]
        for frame in frames:
            scene.neighbour.send(frame + bytes(1000))
        assert [one.frame for one in await scene.crossed(gate)] == frames


async def test_pings_cross_though_nobody_else_wakes_the_agent(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate = await scene.client()
        ping = Sealer(THEIRS).frame(kind=Kind.PING)
        scene.neighbour.send(ping)
        found = await trio.to_thread.run_sync(lambda: gate.wait_for(lambda one: one.frame == ping, PATIENCE_S))
        assert found.reach is Reach.ALL


async def test_frames_of_other_segments_reach_neighbours_and_our_node_marked(lab: Lab, tmp_path: Path):
    # given a gate that brings a far node's frames: to all, to the group, to a neighbour, and to our node
    async with running(lab, tmp_path) as scene:
        gate, far = await scene.client(), Sealer(FAR)
        to_all, to_group, to_neighbour, to_us, ping = (far.frame() for _ in range(5))
        ping = far.frame(kind=Kind.PING)
        # when it brings them, marked or not
        gate.bring(to_all)
        gate.bring(mark_crossed(to_group), Reach.GROUP)
        gate.bring(to_neighbour, Reach.ONE, scene.neighbour.mac)
        gate.bring(to_us, Reach.ONE, scene.link.mac)
        gate.bring(ping)
        # then each gets what is for it, marked
        there, here = await scene.brought(gate)
        assert there == [mark_crossed(one) for one in (to_all, to_group, to_neighbour, ping)]
        assert sorted(here) == sorted(mark_crossed(one) for one in (to_all, to_group, to_us, ping))


async def test_a_gate_can_neither_forge_nor_repeat(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate, far = await scene.client(), Sealer(FAR)
        frame = far.frame()
        for _ in range(2):
            gate.bring(frame)
        gate.bring(with_wrong_tag(far.frame()))
        gate.bring(Sealer(FAR, {1: bytes(32)}).frame())
        gate.tell(b"nonsense")
        there, here = await scene.brought(gate)
        assert there == here == [mark_crossed(frame)]


async def test_a_frame_crosses_one_way_only(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        # given a far node's frame, and a neighbour's
        gate, far, near = await scene.client(), Sealer(FAR).frame(), Sealer(THEIRS).frame()
        gate.bring(far)
        await scene.brought(gate)
        scene.neighbour.send(near)
        await scene.crossed(gate)
        # when somebody takes the mark off the first one, and the second one comes back
        scene.neighbour.send(far)
        gate.bring(near)
        # then neither crosses again
        assert await scene.crossed(gate) == []
        assert await scene.brought(gate) == ([], [])
        # but a neighbour's frame may be sent on to its receiver, whom its sender takes for a far node
        again = Sealer(THEIRS + 256).frame()
        scene.neighbour.send(again, scene.link.mac)
        await scene.crossed(gate)
        gate.bring(again, Reach.ONE, scene.neighbour.mac)
        assert await scene.brought(gate) == ([mark_crossed(again)], [])


async def test_a_copy_of_this_host_on_another_segment_is_found_out(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate, copy = await scene.client(), Sealer(OURS).frame()
        gate.bring(copy)
        assert (await scene.brought(gate))[1] == [mark_crossed(copy)]


async def test_frames_too_long_for_the_segment_reach_our_node_alone(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate, far = await scene.client(), Sealer(FAR)
        long = far.frame(bytes(3000))
        gate.bring(long)
        assert await scene.brought(gate) == ([], [mark_crossed(long)])
        assert scene.bridge.counters["bridge_too_long"] == 1


async def test_the_latest_client_counts(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        first = await scene.client()
        second = await scene.client()
        await until(first.is_cut)
        scene.neighbour.send(frame := Sealer(THEIRS).frame())
        assert [one.frame for one in await scene.crossed(second)] == [frame]


async def test_a_client_that_wants_nothing_gets_and_brings_nothing(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate, own, far = await scene.client(), Sealer(OURS), Sealer(FAR)
        gate.tell(Want(False).pack())
        gate.bring(far.frame())
        await until(lambda: scene.link.hand_over is None)
        scene.link.send(own.frame())
        gate.tell(Want(True).pack())
        await until(lambda: scene.link.hand_over is not None)
        last = own.frame()
        scene.link.send(last)
        await until(lambda: (found := gate.taken()) and found[-1].frame == last)
        assert scene.link.receive() == []


async def test_a_client_that_reads_nothing_holds_up_nothing(lab: Lab, tmp_path: Path):
    # given a gate that has stopped reading
    async with running(lab, tmp_path) as scene:
        gate, own = await scene.client(), Sealer(OURS)
        # when our node sends more than there is room for
        frame = own.frame(bytes(1400))
        while not scene.bridge.counters["bridge_dropped"]:
            assert scene.link.send(frame)
        # then frames are dropped and counted, and the gate can still bring some
        far = Sealer(FAR).frame()
        gate.bring(far)
        assert await scene.brought(gate) == ([mark_crossed(far)], [mark_crossed(far)])


@pytest.fixture
def public() -> Iterator[Path]:
    """A directory that every user can enter, unlike pytest's own."""
    with tempfile.TemporaryDirectory(prefix="l2s-bridge-") as made:
        os.chmod(made, 0o755)
        yield Path(made)


async def test_nobody_else_may_connect(lab: Lab, public: Path):
    # given a socket whose file anybody may use, as after a wrong chmod, and a user without rights
    async with running(lab, public, group=4242) as scene:
        scene.path.chmod(0o666)

        def outcome(group: int, groups: list[int], seconds: float) -> str:
            """What becomes of the connection of a process with these groups within this time."""
            child = os.fork()
            if not child:
                code = 0
                try:
                    os.setgroups(groups)
                    os.setresgid(group, group, group)
                    os.setresuid(65534, 65534, 65534)
                    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as client:
                        client.connect(str(scene.path))
                        client.settimeout(seconds)
                        code = int(client.recv(1) == b"")
                except TimeoutError:
                    code = 2
                finally:
                    os._exit(code)
            return ("failed", "closed", "open")[os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])]

        # then it is refused, but for the group
        assert await trio.to_thread.run_sync(outcome, 65534, [65534], PATIENCE_S) == "closed"
        assert await trio.to_thread.run_sync(outcome, 65534, [4242], 1) == "open"
        assert await trio.to_thread.run_sync(outcome, 4242, [], 1) == "open"


async def test_forged_pings_do_not_make_a_real_one_wait_again_and_again(
    lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """With a pause after each batch, 5,000 of them a second would cut the segment off."""
    pauses, sleep = list[float](), trio.sleep

    def counted(seconds: float) -> Any:
        pauses.append(seconds)
        return sleep(seconds)

    async with running(lab, tmp_path) as scene:
        gate, ping = await scene.client(), Sealer(THEIRS).frame(kind=Kind.PING)
        monkeypatch.setattr(trio, "sleep", counted)
        for _ in range(2000):
            scene.neighbour.send(ping[:-16] + bytes(16))
        scene.neighbour.send(ping)
        await until(gate.taken)
        assert pauses.count(Wake.CROSSING.delay_s) <= 2


async def test_content_is_brought_although_much_later_frames_have_overtaken_it(lab: Lab, tmp_path: Path):
    async with running(lab, tmp_path) as scene:
        gate, far = await scene.client(), Sealer(FAR)
        first, late = far.frame(kind=Kind.DATA), far.frame(kind=Kind.DATA)
        far.serial += 80_000
        for frame in (first, far.frame(), late):
            gate.bring(frame)
        assert mark_crossed(late) in (await scene.brought(gate))[0]


async def test_an_interface_that_stops_sending_holds_up_no_frame_for_our_node(tmp_path: Path):
    with Lab(2) as lab:
        async with running(lab, tmp_path) as scene:
            # given an interface whose queue does not drain
            gate, far, here = await scene.client(), Sealer(FAR), list[bytes]()
            hung = f"qdisc replace dev {INTERFACE} root tbf rate 8bit burst 1600 limit 100mb"
            await trio.run_process(["tc", "-n", lab.hosts[0].namespace, *hung.split()])
            # when the gate brings more than its socket holds, then our node gets all of it
            with trio.fail_after(30):
                for number in range(400):
                    gate.bring(frame := far.frame(bytes(1400)), Reach.GROUP if number % 2 else Reach.ALL)
                    while mark_crossed(frame) not in here:
                        await trio.sleep(0.001)
                        here += [payload for payload, _ in scene.link.receive()]
            assert scene.bridge.counters["bridge_dropped"] > 0
