"""Several links as one, with ports whose other ends are in the test's hands."""

from __future__ import annotations

import select
import socket
from collections.abc import Callable, Collection, Sequence

import pytest

from l2sync.link import FrameTooLong, LinkDown, LinkStatistics, MultiLink, ProvenPing, Received
from l2sync.link.base import SENDS_NOTHING

PING, HELLO, DATA = 8, 1, 12
PEER = b"\x02\x00\x00\x00\x00\x09"
SECOND = 1_000_000_000


def frame(kind: int, number: int) -> bytes:
    return b"L2\x02" + bytes([kind]) + number.to_bytes(4)


class Segment:
    """What one port hears and sends."""

    def __init__(self, number: int) -> None:
        self.mac = bytes([2, 0, 0, 0, 1, number])
        self.mtu = 1500
        self.queue_full = False
        self.down = False
        self.carrier = True
        self.room = 1000
        self.sent: list[tuple[bytes, bytes | None]] = []
        self.apart: list[Received] = []
        self.sessions: Collection[int] = ()
        self.opened = 0
        self._own, self._other = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._own.setblocking(False)

    def open(self) -> Segment:
        self.reopen()
        return self

    def arrives(self, payload: bytes, source: bytes = PEER) -> None:
        if payload[3] == PING:
            self.apart.append((payload, source))
        else:
            self._other.send(source + payload)

    def breaks(self) -> None:
        self.down = True
        self._other.send(b"")  # as the kernel wakes those who wait at an interface that goes down

    # What a port does

    def fileno(self) -> int:
        return self._own.fileno()

    def connected(self) -> bool:
        self._check()
        return self.carrier

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        return self.send_run((payload,), address) == 1

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        self._check()
        taken = payloads[: self.room]
        if any(len(payload) > self.mtu for payload in taken):
            raise FrameTooLong("too long")
        self.room -= len(taken)
        self.sent += [(payload, address) for payload in taken]
        return len(taken)

    def receive(self, limit: int = 64) -> list[Received]:
        found = list[Received]()
        try:
            while len(found) < limit:
                if data := self._own.recv(65536):
                    found.append((data[6:], data[:6]))
        except BlockingIOError:
            pass
        self._check()
        return found

    def receive_unhurried(self, limit: int = 64) -> list[Received]:
        found, self.apart = self.apart[:limit], self.apart[limit:]
        return found

    def receive_strangers(self, limit: int = 64) -> list[Received]:
        return []

    def hear(self, sessions: Collection[int]) -> None:
        self.sessions = sessions

    def refresh(self) -> bool:
        return False

    def reopen(self) -> None:
        self._check()
        self.opened += 1

    def statistics(self) -> LinkStatistics:
        return LinkStatistics(frames_out=len(self.sent), reopened=self.opened - 1)

    def close(self) -> None:
        self._own.close()
        self._other.close()

    def _check(self) -> None:
        if self.down:
            raise LinkDown("port", "the interface is down")


class Bench:
    def __init__(self, ports: int = 2, gate: bool = False, down: Collection[int] = ()) -> None:
        self.ports = [Segment(number) for number in range(ports)]
        for number in down:
            self.ports[number].down = True
        self.gate = Segment(0) if gate else None
        self.now = 0
        self.told: list[tuple[str, str | None]] = []
        self.link = MultiLink(
            {f"eth{number}": port.open for number, port in enumerate(self.ports)},
            bytes([PING, HELLO]),
            self.gate,
            lambda name, reason: self.told.append((name, reason)),
            lambda: self.now,
        )
        self.link.prove = self.prove
        self.link.hear([1])

    @staticmethod
    def prove(payload: bytes) -> ProvenPing | None:
        return ProvenPing(1, int.from_bytes(payload[4:]), False) if payload[3] == PING else None

    def pinged(self, *numbers: int, by: Collection[int]) -> list[Received]:
        """The peer's pings arrive by these ports. Returns what the agent gets of them."""
        for number in numbers:
            for port in by:
                self.ports[port].arrives(frame(PING, number))
        self.now += len(numbers) * SECOND
        return self.link.receive_unhurried()

    def check(self, rounds: int, echo_by: Collection[int], online: bool = True) -> None:
        """For some seconds, the peer pings by all ports, and answers the probes that were sent by some."""

        def ask(session: int, addresses: Sequence[bytes], echoed: Callable[[], None]) -> bool:
            for address in addresses if online else ():
                self.link.send(frame(DATA, 0), address)
            if any((frame(DATA, 0), PEER) in self.ports[port].sent for port in echo_by):
                echoed()
            self.sent()
            return online

        for _ in range(rounds):
            self.pinged(self.now // SECOND + 1, by=range(len(self.ports)))
            self.link.echo_check.handle_timer(self.now, ask)
            self.link.refresh()

    def in_use(self) -> list[int]:
        """How many of two frames, one to all and one to the peer, each port gets."""
        self.link.send(frame(DATA, 1))
        self.link.send(frame(DATA, 2), PEER)
        return [len(frames) for frames in self.sent()]

    def readable(self) -> bool:
        return bool(select.select([self.link], [], [], 0)[0])

    def sent(self) -> list[list[bytes]]:
        """What each port has sent since the last call."""
        taken = [[payload for payload, _ in port.sent] for port in self.ports]
        for port in self.ports:
            port.sent.clear()
        return taken


def test_frames_go_by_one_of_two_links_to_the_same_peer_and_pings_by_both() -> None:
    bench = Bench()
    bench.pinged(1, 2, 3, by=(0, 1))
    for kind in (DATA, PING, HELLO):
        assert bench.link.send(frame(kind, 7))
    assert bench.link.send(frame(DATA, 8), PEER)
    once = [frame(DATA, 7), frame(PING, 7), frame(HELLO, 7), frame(DATA, 8)]
    assert bench.sent() == [once, once[1:3]]


def test_when_the_better_link_goes_silent_the_other_takes_over() -> None:
    bench = Bench()
    bench.pinged(1, 2, 3, by=(0, 1))
    bench.pinged(4, 5, by=(1,))
    bench.link.send(frame(DATA, 1))
    bench.link.send(frame(DATA, 2), PEER)
    assert bench.sent() == [[], [frame(DATA, 1), frame(DATA, 2)]]


def test_a_frame_that_came_by_both_links_is_passed_on_once() -> None:
    bench = Bench()
    assert bench.pinged(1, by=(0, 1)) == [(frame(PING, 1), PEER)]
    for port in bench.ports:
        port.arrives(frame(DATA, 1))
    assert bench.readable()
    assert bench.link.receive() == [(frame(DATA, 1), PEER)]
    assert bench.link.receive() == []
    assert not bench.readable()


def test_what_is_repeated_on_one_link_is_not_hidden() -> None:
    # An attack or a fault of the network is to be seen, as with one link
    bench = Bench()
    bench.ports[0].arrives(frame(DATA, 1))
    bench.ports[0].arrives(frame(DATA, 1))
    assert len(bench.link.receive()) == 2


def test_our_own_frames_are_not_heard_by_our_other_interface() -> None:
    bench = Bench()
    bench.ports[1].arrives(frame(DATA, 1), source=bench.ports[0].mac)
    assert bench.link.receive() == []


def test_a_link_that_is_down_leaves_the_other_working_and_comes_back() -> None:
    bench = Bench()
    bench.pinged(1, 2, 3, by=(0, 1))
    # When the first link goes down
    bench.ports[0].breaks()
    assert bench.readable()
    assert bench.link.receive() == []
    # Then the other one has the traffic, and nobody is woken for the first one
    assert not bench.readable()
    assert bench.link.send(frame(DATA, 1))
    assert bench.sent() == [[], [frame(DATA, 1)]]
    assert bench.link.faults == {"eth0": "the interface is down"}
    # When it is up again
    bench.ports[0].down = False
    bench.link.refresh()
    # Then it is used
    bench.pinged(4, 5, 6, by=(0, 1))
    assert bench.link.send(frame(DATA, 2))
    assert bench.sent() == [[frame(DATA, 2)], []]
    assert bench.told == [("eth0", "the interface is down"), ("eth0", None)]
    assert not bench.link.faults


def test_a_link_that_is_missing_at_the_start_may_come_later() -> None:
    bench = Bench(down=[0])
    assert bench.link.mtu == 1500
    assert bench.link.mac == bench.ports[1].mac
    bench.ports[0].down, bench.ports[0].mtu = False, 1400
    # A smaller MTU is news, because all frames have to fit all links
    assert bench.link.refresh()
    assert bench.link.mtu == 1400
    assert bench.ports[0].sessions == [1]
    assert not bench.link.refresh()


def test_a_pulled_cable_moves_the_traffic_at_once() -> None:
    bench = Bench()
    bench.pinged(1, 2, 3, by=(0, 1))
    bench.ports[0].carrier = False
    bench.link.refresh()
    bench.link.send(frame(DATA, 1))
    assert bench.sent() == [[], [frame(DATA, 1)]]
    assert bench.link.faults == {"eth0": "the interface has no carrier"}


def test_without_any_link_whoever_waits_is_told_wherever_it_was_found_out() -> None:
    bench = Bench()
    bench.ports[0].down = bench.ports[1].down = True
    # When sending finds it out, without a sign at the sockets
    bench.link.send(frame(PING, 1))
    # Then the reader wakes, and gets the reason of each
    assert bench.readable()
    with pytest.raises(LinkDown, match=r"eth0: the interface is down; eth1: the interface is down"):
        bench.link.receive()
    with pytest.raises(LinkDown):
        bench.link.reopen()
    # And one is enough to go on
    bench.ports[1].down = False
    bench.link.reopen()
    assert bench.link.receive() == []
    assert not bench.readable()


def test_no_link_at_all_can_not_be_opened() -> None:
    with pytest.raises(LinkDown, match="eth0: the interface is down"):
        Bench(down=[0, 1])


def test_each_link_gets_each_frame_once_though_one_is_full() -> None:
    bench = Bench()
    bench.ports[1].room = 2
    run = [frame(PING, number) for number in range(5)]
    taken = bench.link.send_run(run)
    assert taken == 2
    assert bench.link.queue_full
    bench.ports[1].room = 10
    assert bench.link.send_run(run[taken:]) == 3
    assert bench.sent() == [run, run]


def test_a_link_that_takes_nothing_does_not_hold_up_the_other() -> None:
    bench = Bench()
    bench.ports[0].room = 0
    assert not bench.link.send(frame(PING, 1))
    bench.now += SECOND
    assert bench.link.send(frame(PING, 1))
    assert bench.link.send(frame(PING, 2))
    assert bench.sent() == [[], [frame(PING, 1), frame(PING, 2)]]


def test_a_frame_that_is_too_long_is_told() -> None:
    bench = Bench()
    with pytest.raises(FrameTooLong):
        bench.link.send(frame(DATA, 1).ljust(1501))


def test_the_gate_gets_what_is_for_all_and_for_peers_beyond_it() -> None:
    bench = Bench(ports=1, gate=True)
    assert bench.gate is not None
    bench.pinged(1, 2, by=[0])
    bench.link.send(frame(DATA, 1))
    bench.link.send(frame(DATA, 2), b"\x03\x4c\x01\x02\x03\x04")
    bench.link.send(frame(DATA, 3), bench.link.mac)
    bench.link.send(frame(DATA, 4), PEER)
    assert [payload for payload, _ in bench.gate.sent] == [frame(DATA, 1), frame(DATA, 2), frame(DATA, 3)]
    assert bench.sent() == [[frame(DATA, 1), frame(DATA, 2), frame(DATA, 4)]]


def test_the_gate_alone_is_a_link_too() -> None:
    bench = Bench(ports=0, gate=True)
    assert bench.gate is not None
    assert bench.link.send(frame(DATA, 1))
    bench.gate.arrives(frame(DATA, 2))
    assert bench.readable()
    assert bench.link.receive() == [(frame(DATA, 2), PEER)]
    assert (bench.link.mac, bench.link.mtu) == (bench.gate.mac, 1500)
    assert not bench.link.refresh()


def test_the_counters_are_sums() -> None:
    bench = Bench()
    bench.link.send(frame(PING, 1))
    assert bench.link.statistics().frames_out == 2


def test_a_closed_link_says_so() -> None:
    bench = Bench()
    bench.link.close()
    bench.link.close()
    for call in (bench.link.receive, bench.link.fileno, bench.link.reopen):
        with pytest.raises(LinkDown):
            call()
    assert bench.link.receive_unhurried() == []


def test_a_link_that_goes_down_while_it_is_opened_is_opened_again(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench(down=[0])
    with monkeypatch.context() as meanwhile:
        meanwhile.setattr(bench.ports[0], "reopen", lambda: None)
        bench.link.refresh()
    bench.link.refresh()
    bench.ports[0].down = False
    bench.link.refresh()
    bench.ports[0].arrives(frame(DATA, 1))
    assert bench.readable() and not bench.link.faults


def test_a_link_that_receives_but_does_not_send_is_avoided_named_and_used_again() -> None:
    bench = Bench()
    bench.check(3, echo_by=(0, 1))
    assert bench.in_use() == [2, 0]
    # When only the second link brings echoes, then it takes over, and later the first is named
    bench.check(4, echo_by=[1])
    assert bench.in_use() == [0, 2] and not bench.link.faults
    bench.check(4, echo_by=[1])
    assert bench.link.faults == {"eth0": SENDS_NOTHING}
    # When the first one works again
    bench.check(2, echo_by=(0, 1))
    assert bench.in_use() == [2, 0]
    assert bench.told == [("eth0", SENDS_NOTHING), ("eth0", None)]


@pytest.mark.parametrize("online", [True, False], ids=["busy", "half registered"])
def test_a_peer_that_answers_by_no_link_gets_frames_by_all_and_no_link_is_blamed(online: bool) -> None:
    bench = Bench()
    bench.check(20, echo_by=(), online=online)
    assert bench.in_use() == [2, 2] and not bench.told
    bench.check(2, echo_by=(0, 1))
    assert bench.in_use() == [2, 0]


def test_a_suspect_link_still_serves_a_peer_that_has_no_other() -> None:
    bench = Bench()
    bench.check(10, echo_by=[1])
    bench.pinged(11, 12, 13, by=[0])
    assert bench.in_use() == [2, 0]


def test_a_link_that_refuses_all_frames_is_named_without_any_peer() -> None:
    bench = Bench()
    for room, faults in ((0, {"eth0": SENDS_NOTHING}), (10, {})):
        bench.ports[0].room = room
        for number in range(5):
            bench.link.send(frame(PING, number))
            bench.now += SECOND
        bench.link.refresh()
        assert bench.link.faults == faults
