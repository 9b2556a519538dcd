"""Events of real agents: every change is told once, whenever an agent is killed."""

from __future__ import annotations

import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable

import msgspec
import pytest

from l2sync.client.blocking import Client
from l2sync.schema.events import Event, EventsTold, SubscribeQuery
from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
KILLS = 8


def events(agent: Agent, after: int = 0) -> list[Event]:
    """All events of a host."""
    found = list[Event]()
    with Client(agent.socket) as client:
        while (told := client.ask(SubscribeQuery(after), EventsTold)).events:
            found += told.events
            after = told.last
    return found


@pytest.mark.extended
def test_every_file_is_told_once_on_each_host_whenever_agents_are_killed(cluster: Make) -> None:
    # Given two hosts on which files are made all the time, each by one rename
    made = cluster(2)
    made.start()
    made.settle()
    rng, ended, names = random.Random(1), threading.Event(), list[str]()
    aside = made.place / "aside"

    def work() -> None:
        while not ended.is_set():
            name = f"f{len(names):05}"
            aside.write_text(name)
            aside.rename(made.agents[len(names) % 2].tree / name)
            names.append(name)
            time.sleep(0.02)

    writer = threading.Thread(target=work)
    writer.start()
    try:
        # When their agents are killed at any moment
        for _ in range(KILLS):
            agent = rng.choice(made.agents)
            time.sleep(rng.uniform(0, 1.5))
            agent.end(signal.SIGKILL)
            time.sleep(rng.uniform(0, 0.3))
            agent.start()
            assert wait(agent.answers)
    finally:
        ended.set()
        writer.join()
    made.flush()
    # Then the events of each host name each file once
    for agent in made.agents:

        def told(agent: Agent = agent) -> Counter[str]:
            found = events(agent)
            assert [one.number for one in found] == sorted({one.number for one in found})
            assert not any(one.all_paths for one in found)
            return Counter(path.decode() for one in found for path in one.paths if path)

        assert wait(lambda told=told: len(told()) == len(names)), set(names) ^ told().keys()
        assert {name for name, times in told().items() if times > 1} == set()


def test_who_waits_hears_of_a_change_at_once_and_of_all_after_a_restart(cluster: Make) -> None:
    made = cluster(2)
    (made.agents[0].tree / "old").write_text("old")
    made.start()
    made.settle()
    here, there = made.agents
    assert wait(lambda: b"old" in _paths(events(there)))
    for how in (signal.SIGTERM, signal.SIGKILL):
        with Client(there.socket) as client:
            last = client.ask(SubscribeQuery(), EventsTold).last
            client.send(SubscribeQuery(last, kinds=("batch",), tree="www", wait_s=60))
            (made.place / "new").write_text(str(how))
            (made.place / "new").rename(here.tree / "nginx.conf")  # a write in place may be two batches
            (event,) = msgspec.json.decode(client.receive().data, type=EventsTold).events
        assert event.paths == (b"nginx.conf",) and event.text == "www: nginx.conf has changed"
        there.end(how)
        (there.tree / f"made while down {how}").write_text("")
        there.start()
        assert wait(there.answers)
        made_then = f"made while down {how}".encode()
        assert wait(lambda path=made_then, after=last: path in _paths(events(there, after)))
    # What the first scan of a tree has found was changed by nobody
    assert b"old" not in _paths(events(here)) and b"old" in _paths(events(there))


def _paths(found: list[Event]) -> list[bytes]:
    return [path for one in found for path in one.paths]
