"""A deployment on hosts with unusual conditions: a root on FUSE, Samba's ACLs, a user's lease, a user's socket."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from l2sync.cli.demo.lab import Lab
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.fuse_disk import fuse_disk
from tests.rig.lease_holder import write_lease

from . import judge
from .trial import ARRIVAL_S, CONVERGENCE_S
from .users import STRANGER

pytestmark = [pytest.mark.root, pytest.mark.slow]

DEPLOY = "mkdir site; for n in $(seq 200); do echo page $n >site/$n.html; done"
AS_STRANGER = ["setpriv", f"--reuid={STRANGER.uid}", f"--regid={STRANGER.uid}", "--clear-groups"]
LISTEN = """
import socket, sys
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
try:
    udp.bind(("", 5560))
except OSError as error:
    print(error.strerror)
print(flush=True)
sys.stdin.read()
"""


@contextmanager
def two_hosts(place: Path, *options: str, trees: Sequence[Path] = ()) -> Iterator[Cluster]:
    """Two hosts with the settings of `l2sync init` and these options, not started yet."""
    with Cluster(2, place / "cluster", trees, lab=Lab(2, addresses=True)) as cluster:
        for agent in cluster.agents:
            agent.tree.chmod(0o755)
            agent.init(*options)
        yield cluster


def start_by(agent: Agent, *wrapper: str) -> None:
    """Start an agent by a program that ends in exec(2)."""
    command = [*wrapper, sys.executable, "-m", "l2sync.cli", "run", "--config", agent.config]
    with open(agent.place / "log", "ab") as log:
        agent.process = agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT)


def run_job(agent: Agent, script: str) -> judge.Expected:
    """Returns what all hosts are to have afterwards."""
    subprocess.run(["sh", "-ec", script], cwd=agent.tree, umask=0o022, check=True)
    return {path: {entry} for path, entry in judge.snapshot(agent.tree).items()}


def assert_converges(cluster: Cluster, expected: judge.Expected) -> None:
    def faults() -> list[str]:
        complaints = [fault for agent in cluster.agents for fault in judge.complaints(agent)]
        return complaints + [fault for agent in cluster.agents for fault in judge.deviations(agent, expected)]

    assert wait(lambda: not faults(), CONVERGENCE_S), judge.report(faults())
    assert judge.logged_errors(cluster.agents) == []


@pytest.mark.extended
def test_a_receiver_on_fuse_loses_power_after_a_flush(place: Path) -> None:
    with fuse_disk(place / "disk") as disk, two_hosts(place, trees=[place / "www", disk.top / "www"]) as cluster:
        writer, receiver = cluster.agents
        cluster.start()
        cluster.settle()
        expected = run_job(writer, DEPLOY)
        assert writer.ask("flush").returncode == 0
        receiver.end(signal.SIGKILL)
        disk.commit_journal()
        disk.cut_power()
        disk.boot()
        receiver.start()
        cluster.flush()
        assert_converges(cluster, expected)


def test_a_file_with_sambas_acl_waits_for_the_capability(place: Path) -> None:
    def failing() -> dict[str, str]:
        return {one["path"]: one["reason"] for tree in (receiver.status() or {})["trees"] for one in tree["failing"]}

    with two_hosts(place) as cluster:
        writer, receiver = cluster.agents
        for agent in cluster.agents:
            start_by(agent, "setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin")
        cluster.settle()
        with writer.stopped():
            expected = run_job(writer, f"{DEPLOY}; echo wages >secret; setfattr -n security.NTACL -v 0x0400 secret")
        assert wait(lambda: "privileged.conf" in failing().get("secret", ""), ARRIVAL_S)
        public = {path: entries for path, entries in expected.items() if path != "secret"}
        assert wait(lambda: not judge.deviations(receiver, public), ARRIVAL_S)
        assert receiver.ask("status", "--check").returncode != 0
        receiver.end()
        receiver.start()
        assert_converges(cluster, expected)


@pytest.mark.extended
def test_a_users_lease_on_his_ignore_file_delays_no_other_directory(place: Path) -> None:
    with two_hosts(place) as cluster:
        writer, receiver = cluster.agents
        run_job(writer, f"mkdir home; echo '*.o' >home/.l2syncignore; chown -R {STRANGER.uid} home")
        cluster.start()
        cluster.flush()
        with write_lease(writer.tree / "home/.l2syncignore"):
            subprocess.run(["sh", "-ec", f"touch -h home/.l2syncignore; {DEPLOY}"], cwd=writer.tree, check=True)
            assert wait(lambda: len(os.listdir(receiver.tree / "site")) == 200, ARRIVAL_S)
        assert_converges(cluster, run_job(writer, "true"))


def test_a_user_cannot_take_the_port_that_systemd_has_passed(place: Path) -> None:
    with two_hosts(place, "--udp") as cluster:
        writer, receiver = cluster.agents
        start_by(receiver, "systemd-socket-activate", "--datagram", "--listen=5560", "--setenv=PATH")
        with receiver.host.entered(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            assert wait(lambda: udp.sendto(b"start", ("127.0.0.1", 5560)) > 0 and receiver.answers())
        writer.start()
        cluster.settle()
        command = [*AS_STRANGER, "/usr/bin/python3", "-c", LISTEN]
        with receiver.host.popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd="/") as listener:
            assert listener.stdout is not None and listener.stdout.readline() == b"Address already in use\n"
            assert_converges(cluster, run_job(writer, DEPLOY))


def test_the_daemon_sets_pod_is_ready_only_while_its_agent_answers(place: Path) -> None:
    *_, daemon_set = yaml.safe_load_all((Path(__file__).parents[3] / "docs/containers/daemonset.yaml").read_text())
    program, *probe = daemon_set["spec"]["template"]["spec"]["containers"][0]["readinessProbe"]["exec"]["command"]
    with Cluster(1, place) as cluster:
        (agent,) = cluster.agents
        assert program == "l2sync" and agent.ask(*probe).returncode != 0
        agent.start()
        assert wait(lambda: agent.ask(*probe).returncode == 0), "the first node of a cluster is alone"
