"""The link that sends bulk data from a thread, on real sockets."""

import subprocess
import threading
import time

import pytest

from l2sync.cli.demo.lab import INTERFACE
from l2sync.link import FrameTooLong, LinkDown
from l2sync.link.ethernet import send_thread
from l2sync.link.ethernet.send_thread import ThreadedLink
from l2sync.native.frame_run import LazyRun
from tests.rig.agents import wait

from .harness import ETHERTYPE, GROUP, TAG, UNHURRIED, payload

pytestmark = [pytest.mark.root, pytest.mark.slow]
SIZE, COUNT = 1400, 100


@pytest.fixture
def link(packet_bench, monkeypatch):
    monkeypatch.setattr(send_thread, "MIN_RATE", 0)
    monkeypatch.setattr(send_thread, "RATE_INTERVAL_S", 0)
    with packet_bench.lab.hosts[0].entered():
        made = ThreadedLink(INTERFACE, ETHERTYPE, TAG, GROUP, UNHURRIED, b"")
    yield made
    made.close()


def run_of(first, size=SIZE, on_make=lambda: None):
    def make():
        on_make()
        return b"".join(payload(number, size) for number in range(first, first + COUNT))

    return LazyRun(make, size, COUNT)


def numbers(bench, count):
    return [int.from_bytes(data[8:12]) for data, _ in bench.collect(1, count)]


def test_runs_are_made_in_the_thread_and_no_frame_overtakes_them(packet_bench, link):
    packet_bench.shape(100)
    makers = set()
    for first in range(0, 505, COUNT + 1):
        assert link.send_run(run_of(first, on_make=lambda: makers.add(threading.current_thread().name))) == COUNT
        assert link.send(payload(first + COUNT))
    assert numbers(packet_bench, 505) == list(range(505))
    assert makers == {"l2sync-send"}


def test_a_slow_link_gets_no_queue(packet_bench, link, monkeypatch):
    monkeypatch.setattr(send_thread, "MIN_RATE", 10**12)
    packet_bench.shape(10)
    taken = sum(link.send_run(run_of(0)) for _ in range(6))
    assert taken == link.statistics().frames_out < 6 * COUNT


def test_a_full_queue_refuses(link):
    opened = threading.Event()
    taken = [link.send_run(run_of(0, on_make=lambda: opened.wait(30))) for _ in range(10)]
    is_refused = not link.send(payload(1))
    opened.set()
    assert is_refused and link.queue_full
    assert send_thread.MAX_QUEUED <= sum(taken) * SIZE < send_thread.MAX_QUEUED + COUNT * SIZE


def test_closing_sends_what_is_queued(packet_bench, link):
    link.send_run(run_of(0, on_make=lambda: time.sleep(0.05)))
    link.send(payload(COUNT))
    link.close()
    assert numbers(packet_bench, COUNT + 1) == list(range(COUNT + 1))
    with pytest.raises(LinkDown):
        link.send_run(run_of(0))


def test_an_error_of_the_thread_reaches_the_caller_once(packet_bench, link):
    assert link.send_run(run_of(0, size=2000)) == COUNT
    assert wait(lambda: not link._queue)  # noqa: SLF001
    with pytest.raises(FrameTooLong):
        link.send(payload(1))
    assert link.send(payload(2)) and numbers(packet_bench, 1) == [2]


def test_a_card_that_stops_holds_the_queue_for_a_limited_time(packet_bench, link):
    packet_bench.shape(10)
    where = f"tc -n {packet_bench.lab.hosts[0].namespace} qdisc replace dev {INTERFACE} root"
    subprocess.run(f"{where} tbf rate 8bit burst 3000 limit 10000000".split(), check=True)
    for _ in range(6):
        assert link.send_run(run_of(0)) == COUNT
    assert wait(lambda: not link._queue)  # noqa: SLF001
    assert not link.send(payload(1)), "the caller sees the refusals, and reports the card"
