"""Messages between real hosts: clients of the broker, of the API and of the command use the same queues."""

from __future__ import annotations

import itertools
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.gates import Gate
from tests.rig.quorum.faults import await_members, environment, found_quorum, quorum_info, run

from .test_earlier_version import unpack

pytestmark = [pytest.mark.slow, pytest.mark.root]


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    """Three hosts with a quorum. Each test has its own queue."""
    with Cluster(3, Path(tempfile.mkdtemp(prefix="l2s-test-", dir="/dev/shm"))) as cluster:
        found_quorum(cluster, 3)
        yield cluster


@pytest.fixture
def cluster(shared: Cluster) -> Cluster:
    """Given that all three run, and that the first one is the master."""
    shared.start()
    await_members(shared.agents, 3)
    shared.agents.sort(key=lambda agent: quorum_info(agent).role != "master")
    return shared


def post(agent: Agent, url: str, **body: object) -> dict[str, Any]:
    """What this host's gate answers."""
    done = agent.host.run(["curl", "-sS", "-m", "60", "--json", json.dumps(body), url], capture_output=True, text=True)
    answer: dict[str, Any] = json.loads(done.stdout or json.dumps(done.stderr))
    return answer


def broker(agent: Agent, kind: str, **body: object) -> dict[str, Any]:
    """What the broker beside an agent answers."""
    return post(agent, "http://127.0.0.1:8080/", msg_type=f"MSG_{kind}_REQ", **body)


@pytest.mark.extended
def test_all_ways_lead_to_the_same_queues(cluster: Cluster) -> None:
    """Given a message from one host, when another one fails to free it, then the next gets it."""
    first, second, third = cluster.agents
    with Gate(first), Gate(second):
        assert broker(first, "SEND", saddr=1, daddr=100, id=7, payload="h\u00e9llo")["code"] == 200
        got = broker(second, "RECV", saddr=100, daddr=5000)
        assert (got["saddr"], got["daddr"], got["id"], got["payload"]) == (1, 100, 7, "h\u00e9llo")
        assert broker(first, "RECV", saddr=100, daddr=5000)["code"] == 404
        assert broker(first, "GBYE", saddr=100, daddr=5000)["code"] == 200
        script = 'echo "$L2SYNC_MESSAGE_ID $L2SYNC_DELIVERIES $(cat)"; exit 1'
        done = run(third, "queue", "recv", "100", "--wait", "5", "--retry-delay", "0", "--", "sh", "-c", script)
        assert (done.returncode, done.stdout) == (1, "7 2 h\u00e9llo\n"), done.stderr
        api = f"{Gate(first).url}/l2sync/v1/queues"
        assert run(third, "queue", "names", "greetings", "100").returncode == 0
        got = post(first, f"{api}/receive", queue="greetings", wait_s=5)
        assert (got["payload"], got["deliveries"]) == ("h\u00e9llo", 3)
        assert post(second, f"{api}/free", token=got["token"]) == {"text": ""}
        assert run(third, "queue", "recv", "greetings").returncode == 3


def test_a_waiting_client_gets_a_message_of_another_host_at_once(cluster: Cluster) -> None:
    first, second, _ = cluster.agents
    with Gate(first):
        words = [sys.executable, "-m", "l2sync.cli", "queue", "recv", "urgent", "--wait", "100"]
        with subprocess.Popen(words, env=environment(second), stdout=subprocess.PIPE) as waiting:
            time.sleep(2)
            began = time.monotonic()
            assert post(first, f"{Gate(first).url}/l2sync/v1/queues/send", queue="urgent", payload="x") == {"text": ""}
            assert waiting.communicate(timeout=PATIENCE_S)[0] == b"x"
            assert time.monotonic() - began < 15, "a receiver that nobody wakes asks again after 30 s"


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
def test_who_waited_at_a_gate_that_has_ended_takes_no_message(cluster: Cluster, how: int) -> None:
    first, second, _ = cluster.agents
    with Gate(first) as gate:
        wanted = json.dumps({"msg_type": "MSG_RECV_REQ", "saddr": 7, "daddr": 5000, "wait_ms": 60000})
        waiting = first.host.popen(["curl", "-s", "--json", wanted, "http://127.0.0.1:8080/"])
        time.sleep(2)
        assert gate.process is not None
        gate.process.send_signal(how)
        assert waiting.wait(60) != 0
        assert run(second, "queue", "send", "7", "x").returncode == 0
        assert run(second, "queue", "recv", "7", "--wait", "15").stdout == "x", "sooner than a lease would end"


def test_a_long_command_keeps_its_message_over_a_restart_of_the_agent(cluster: Cluster, place: Path) -> None:
    first, second, _ = cluster.agents
    assert run(second, "queue", "send", "jobs", "x").returncode == 0
    begun = place / "begun"
    script = f"touch {begun}; while test -e {begun}; do sleep 0.5; done"
    words = [sys.executable, "-m", "l2sync.cli", "queue", "recv", "jobs", "--lease", "25", "--", "sh", "-c", script]
    with subprocess.Popen(words, env=environment(first), stderr=subprocess.PIPE) as working:
        try:
            assert wait(begun.exists)
            first.end()
            first.start()
            await_members(cluster.agents, 3)
            done = run(second, "queue", "recv", "jobs", "--wait", "30")
        finally:
            begun.unlink(missing_ok=True)
        assert (done.returncode, done.stdout) == (3, "")
        _, errors = working.communicate(timeout=PATIENCE_S)
        assert (working.returncode, errors) == (0, b"")
    assert "0 waiting, 0 held" in run(second, "queue", "stat", "jobs").stdout


@pytest.mark.extended
def test_a_message_outlives_its_sender_and_its_receiver(cluster: Cluster, place: Path) -> None:
    """Given the master, when it dies while it works on a message, then another host gets that."""
    first, second, _ = cluster.agents
    assert run(first, "queue", "send", "tasks", "x").returncode == 0
    script = f"touch {place}/begun; exec sleep 100"
    words = [sys.executable, "-m", "l2sync.cli", "queue", "recv", "tasks", "--lease", "15", "--", "sh", "-c", script]
    with subprocess.Popen(words, env=environment(first), stderr=subprocess.PIPE) as receiver:
        assert wait((place / "begun").exists)
        assert run(second, "queue", "recv", "tasks").returncode == 3
        first.end(signal.SIGKILL)
        done = run(second, "queue", "recv", "tasks", "--wait", "100", "--json")
        assert (json.loads(done.stdout)["payload"], json.loads(done.stdout)["deliveries"]) == ("x", 2)
        assert receiver.wait(PATIENCE_S) == 1


def test_a_program_of_another_host_can_wait_for_a_tree_to_change(cluster: Cluster) -> None:
    cluster.settle()
    first, second, third = cluster.agents
    with open(first.config, "a") as config:
        config.write('\n[[queue.feed]]\nqueue = "changed"\non = ["batch"]\n')
    assert run(first, "reload").returncode == 0
    assert run(first, "flush", "--timeout", "100").returncode == 0
    time.sleep(1)  # the feed begins with the events to come
    (second.tree / "index.html").write_text("new")
    got = run(third, "queue", "recv", "changed", "--wait", "100")
    told = json.loads(got.stdout or json.dumps(got.stderr))
    assert (told["kind"], told["paths"]) == ("batch", ["index.html"])
    assert (status := first.status()) is not None and told["node"] == status["node"]["name"]


@pytest.mark.deep
def test_an_outage_of_15_s_makes_no_dead_letters(cluster: Cluster, place: Path) -> None:
    """Given workers with the default delay, when their command fails for 15 s, then each message is done once."""
    texts = [f"m{number}" for number in range(8)]
    for text in texts:
        assert run(cluster.agents[0], "queue", "send", "outage", text).returncode == 0
    done = place / "done"
    done.touch()
    script = f"test $(date +%s) -ge {int(time.time()) + 16} && echo $(cat) >> {done}"
    deadline = time.monotonic() + 200
    for agent in itertools.cycle(cluster.agents):
        run(agent, "queue", "recv", "outage", "--wait", "3", "--max-deliveries", "5", "--", "sh", "-c", script)
        if len(done.read_text().split()) >= len(texts) or time.monotonic() > deadline:
            break
    assert sorted(done.read_text().split()) == texts
    assert run(cluster.agents[0], "queue", "stat", "outage").stdout == "0 waiting, 0 held, 0 dead\n"


def test_dead_letters_are_a_warning_until_they_are_sent_again(cluster: Cluster) -> None:
    first, second, _ = cluster.agents
    assert run(first, "queue", "send", "mail", "x").returncode == 0
    assert run(second, "queue", "recv", "mail", "--wait", "30", "--max-deliveries", "1", "--", "false").returncode == 1
    assert wait(lambda: "1 dead letter in mail" in run(first, "status", "--check").stdout)
    with Gate(first) as gate:
        assert post(first, f"{gate.url}/l2sync/v1/queues/redrive", queue="mail") == {"count": 1, "left": 0}
    assert run(second, "queue", "redrive").stdout == "0 dead letters sent again\n"
    assert wait(lambda: "dead letter" not in run(first, "status", "--check").stdout)
    assert run(second, "queue", "clear", "mail").stdout == "1 message deleted\n"


@pytest.mark.deep
@pytest.mark.parametrize("earlier", [0, 1], ids=["master", "follower"])
def test_delays_begin_when_the_last_member_of_e8db0998_is_upgraded(place: Path, tmp_path: Path, earlier: int) -> None:
    with Cluster(2, place) as made:
        old, new = made.agents[earlier], made.agents[1 - earlier]
        old.code = unpack("e8db0998", tmp_path)
        found_quorum(made, 2)
        fail = ("queue", "recv", "jobs", "--wait", "30", "--max-deliveries", "2", "--retry-delay", "1h", "--", "false")
        for text in ("dead", "cleared"):
            assert run(new, "queue", "send", "jobs", text).returncode == 0
        assert [run(new, *fail).returncode for _ in range(2)] == [1, 1]
        assert "upgraded" in run(new, "queue", "redrive").stderr
        assert run(old, "queue", "clear", "jobs").stdout == "1 message deleted\n"
        assert run(new, "queue", "send", "jobs", "cleared").returncode == 0
        assert run(new, "queue", "clear", "jobs").stdout == "1 message deleted\n"
        old.end()
        old.code = None
        old.start()
        await_members(made.agents, 2)
        assert wait(lambda: run(new, "queue", "redrive").stdout == "1 dead letter sent again\n")
        assert run(old, *fail).returncode == 1
        assert json.loads(run(new, "queue", "stat", "--json").stdout)["delayed"] == 1
