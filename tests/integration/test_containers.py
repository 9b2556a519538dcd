"""A real agent in a user namespace, as in LXC: it shows CAP_LEASE, and gets no lease on other users' files."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = pytest.mark.root

USER = 1000
SERVICE = "-all,+chown,+dac_override,+dac_read_search,+fowner,+fsetid,+setfcap,+lease,+net_raw,+net_admin"
"""The capabilities of l2sync.service."""
WRITER = "exec 3>>log; echo opened; read go; echo next line >&3"


@contextmanager
def container(agent: Agent, capabilities: str) -> Iterator[Callable[[Sequence[str]], list[str]]]:
    """Start the agent in new user, PID, mount and network namespaces with 65,536 ids, and move its interface there.

    Yields a function that makes a command run in them.
    """
    first = ["unshare", "--user", "--net", "--mount", "--pid", "--kill-child", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(first, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None and holder.stdout.readline()
        for ids in ("uid_map", "gid_map"):
            Path(f"/proc/{holder.pid}/{ids}").write_text("0 0 65536")
        agent.host.run(["ip", "link", "set", agent.host.interface, "netns", str(holder.pid)], check=True)

        def inside(command: Sequence[str]) -> list[str]:
            pid = f"--pid=/proc/{holder.pid}/ns/pid_for_children"
            return ["nsenter", f"--target={holder.pid}", "--user", "--net", "--mount", pid, *command]

        boot = f"mount -t proc proc /proc && mount -t sysfs sysfs /sys && ip link set {agent.host.interface} up"
        subprocess.run(inside(["sh", "-ec", boot]), check=True)
        run = [sys.executable, "-m", "l2sync.cli", "run", "--config", str(agent.config)]
        with open(agent.place / "log", "ab") as log:
            command = inside(["setpriv", f"--bounding-set={capabilities}", *run])
            agent.process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)
        yield inside  # all processes end with the first one, when its input is closed


@pytest.mark.parametrize(
    "capabilities",
    ["+all", f"{SERVICE},+setuid", f"{SERVICE},+sys_ptrace"],
    ids=["root", "service with CAP_SETUID", "service with CAP_SYS_PTRACE"],
)
def test_the_next_line_of_another_users_writer_is_kept(cluster: Callable[[int], Cluster], capabilities: str) -> None:
    hosts = cluster(2)
    a, b = hosts.agents
    (a.tree / "log").write_text("first line\n")
    os.chown(a.tree / "log", USER, USER)
    a.start()
    with container(b, capabilities) as inside:
        assert wait((b.tree / "log").exists)
        hosts.settle()
        user = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "sh", "-c", WRITER]
        command = inside(["env", f"--chdir={b.tree}", *user])
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
            assert writer.stdout is not None and writer.stdout.readline() == "opened\n"
            (a.tree / "log").write_text("theirs\n")
            waits = "open for writing here, so changes wait: log"
            assert wait(lambda: waits in str(b.status()) or (b.tree / "log").read_text() == "theirs\n")
            writer.communicate("\n")
        hosts.flush()
        for agent in (a, b):
            assert sorted(file.read_text() for file in agent.tree.glob("log*")) == [
                "first line\nnext line\n",
                "theirs\n",
            ]
        # By /proc, an agent can't see the processes outside of its container.
        assert b.ask("status", "--check").returncode == ("ptrace" in capabilities)


def test_an_agent_that_has_no_way_to_test_warns_everywhere(cluster: Callable[[int], Cluster]) -> None:
    hosts = cluster(2)
    a, b = hosts.agents
    a.start()
    with container(b, SERVICE) as inside:
        hosts.settle()
        (problem,) = json.loads(b.ask("status", "--json").stdout)["problems"]
        assert (problem["code"], problem["tree"]) == ("leases", "www")
        assert "CapabilityBoundingSet=CAP_SETUID" in problem["text"]
        assert "CAP_SETUID" in b.ask("status").stdout
        monitored = b.ask("status", "--check")
        assert monitored.returncode == 1 and problem["text"] in monitored.stdout
        assert wait(lambda: "CAP_SETUID" in (b.place / "log").read_text())

        before = sorted(b.tree.rglob("*")), b.tree.stat().st_ctime_ns
        check = [sys.executable, "-m", "l2sync.cli", "check", "--config", str(b.config)]
        for capabilities, warns in ((SERVICE, True), (f"{SERVICE},+setuid", False)):
            command = inside(["setpriv", f"--bounding-set={capabilities}", *check])
            checked = subprocess.run(command, capture_output=True, text=True, check=True)
            assert ("CAP_SETUID" in checked.stderr) == warns, checked.stderr
        assert (sorted(b.tree.rglob("*")), b.tree.stat().st_ctime_ns) == before
        assert a.ask("status", "--check").returncode == 0


HIDEPID = """mount -t proc -o hidepid=%s,gid=12345 proc /proc; shift
setpriv --bounding-set=-sys_ptrace "$@"; exit"""
SYSTEM_CONTAINER = 'mount --bind "$0/volume" "$1"; printf systemd >/proc/1/comm; shift; "$@"; exit'


@pytest.mark.parametrize(
    ("namespaces", "setup", "warning"),
    [
        ([], 'mount --bind "$0/volume" "$1"', None),
        (["--pid", "--fork", "--mount-proc"], 'mount -t tmpfs tmpfs "$1"', None),
        (["--pid", "--fork", "--mount-proc"], 'mount --bind "$0/volume" "$1"', "hostPID"),
        (["--pid", "--fork", "--mount-proc"], SYSTEM_CONTAINER, "never single files"),
        (["--pid", "--fork"], HIDEPID % "invisible", "hidepid"),
        (["--pid", "--fork"], HIDEPID % "noaccess", "hidepid"),
    ],
    ids=[
        "host's processes",
        "own file system",
        "volume",
        "system container",
        "invisible processes",
        "inaccessible processes",
    ],
)
def test_an_agent_that_cannot_see_all_mounts_warns_once(
    cluster: Callable[[int], Cluster], namespaces: list[str], setup: str, warning: str | None
) -> None:
    (agent,) = cluster(1).agents
    (agent.place / "volume").mkdir()
    inside = ["unshare", "--mount", *namespaces, "sh", "-ec", f'{setup}; shift; exec "$@"', agent.place, agent.tree]
    l2sync = [*inside, sys.executable, "-m", "l2sync.cli"]
    (second := agent.place / "second").mkdir()
    with open(agent.config, "a") as config:
        config.write(f'\n[[tree]]\nname = "second"\npath = "{second}"\n')
    checked = agent.host.run([*l2sync, "check", "--config", agent.config], capture_output=True, text=True, check=True)
    assert checked.stderr.count("its writes are lost") == bool(warning) and (warning or "") in checked.stderr
    assert ("hostPID" in checked.stderr) == (warning == "hostPID")
    if warning:
        l2sync.insert(1, "--kill-child")
        with open(agent.place / "log", "ab") as log:
            process = agent.host.popen([*l2sync, "run", "--config", agent.config], stdout=log, stderr=log)
        assert wait(lambda: warning in (agent.place / "log").read_text())
        assert wait(lambda: "second" in agent.ask("status").stdout)
        assert "its writes are lost" not in agent.ask("status").stdout
        process.kill()
