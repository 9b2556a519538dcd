"""Workloads as units of systemd, set up as docs/workloads.md says."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from .conftest import Hosts
from .machine import Machine

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
ENABLE = "l2sync service enable workloads --engine systemd"
ADD = "l2sync workload add"
OLD_STYLE = """#!/bin/sh
id -un >user; pwd >place; echo x >>runs; echo "token $L2SYNC_TOKEN"
[ "$(wc -l <runs)" -gt 1 ] || (trap '' TERM; exec sleep 1000) &
exec sleep 1000
"""
IMPOSTOR = """
import json, os, socket, subprocess
listener = socket.socket(socket.AF_UNIX)
listener.bind("/run/l2sync-gate/command@fake")
listener.listen()
subprocess.run(["systemctl", "restart", "l2sync-command@fake"], check=True)
workload = {"name": "fake", "engine": "systemd", "user": "www-data", "command": ["touch", "fake"]}
order = json.dumps({"workload": workload, "token": 1, "directory": "/srv/www"}).encode() + b"\\n"
connection, pairs = listener.accept()[0], [socket.socketpair() for _ in range(3)]
socket.send_fds(connection, [order], [pair[1].fileno() for pair in pairs])
os.execvp("sleep", ["sleep", "1000"])
"""


def set_up(machines: Sequence[Machine]) -> None:
    """Form a cluster with a quorum and two trees of www-data, whose hosts all have the engine systemd."""
    first = machines[0]
    for host in machines:
        host.do("install -d -o www-data -g www-data /srv/www /home/site && usermod -aG audio www-data")
    first.do("l2sync init --cluster apps --tree www=/srv/www --tree site=/home/site --start")
    invitation = first.do("l2sync invite")
    for host in machines[1:]:
        host.do(f"printf %s {shlex.quote(invitation)} | l2sync init --invite - --start")
    for host in machines:
        host.do(ENABLE)
    first.until("l2sync status", f"IN SYNC on {len(machines)}")
    first.do("l2sync quorum start")
    for host in machines:
        host.until("l2sync workload list", "there are no workloads")


@pytest.fixture(scope="module")
def cluster(hosts: Hosts) -> Iterator[list[Machine]]:
    machines = [hosts.add(f"app{number}") for number in (1, 2, 3)]
    set_up(machines)
    yield machines
    for host in machines:
        host.halt()


def listed(host: Machine, name: str) -> dict[str, Any]:
    return next(one for one in json.loads(host.do("l2sync workload list --json")) if one["workload"]["name"] == name)


def add(host: Machine, name: str, options: str, script: str) -> None:
    """Run a shell script on this host."""
    line = f"{ADD} {name} --engine systemd --host {host.name} {options} -- sh -c {shlex.quote(script)}"
    assert host.do(line) == f"{name} runs on {host.name}\n"


def test_a_command_runs_as_its_user_with_limits_and_without_privileges(cluster: list[Machine]) -> None:
    web = cluster[0]
    script = (
        "id -un; id -Gn; pwd; echo token $L2SYNC_TOKEN; grep -E '^(CapPrm|CapAmb|NoNewPrivs)' /proc/self/status; "
        "echo sockets $(ls -l /proc/$$/fd | grep -c socket); kill -STOP $PPID; touch written /home/site/other; "
        "echo end >/dev/stderr; exec sleep 1000"
    )
    add(web, "shop", "--tree www --user www-data --memory 200M", script)
    web.until("l2sync workload logs shop", "end\n")
    log = web.do("l2sync workload logs shop")
    assert log.startswith("www-data\nwww-data audio\n/srv/www\ntoken ") and "token \n" not in log
    assert log.count("0000000000000000") == 2 and "sockets 0\n" in log
    assert "Operation not permitted" in log, "its guard is out of reach"
    assert "/home/site/other': Read-only file system" in log
    web.until("journalctl -u l2sync-command@shop", "www-data audio")
    cluster[1].until("stat -c %U /srv/www/written", "www-data")
    assert web.do("systemctl show l2sync-command@shop --property=MemoryMax") == f"MemoryMax={200 << 20}\n"
    assert "www-data" in web.do("l2sync workload list") and listed(web, "shop")["workload"]["user"] == "www-data"
    web.do("l2sync workload stop shop && l2sync workload remove shop")
    assert web.run("systemctl start l2sync-command@shop").returncode != 0


def test_a_tree_in_a_home_is_writable_and_the_default_user_is_nobody(cluster: list[Machine]) -> None:
    web = cluster[0]
    web.do("install -d -o nobody -g nogroup /home/beside /home/site/open")
    add(web, "Сайт-для-всех-нас", "--tree site", "id -un >open/user; touch /home/beside/file; exec sleep 1000")
    web.until("l2sync workload logs Сайт-для-всех-нас", "/home/beside/file': Read-only file system")
    assert web.do("cat /home/site/open/user") == "nobody\n"
    web.do("l2sync workload remove Сайт-для-всех-нас")


@pytest.mark.extended
def test_what_cannot_run_is_reported_with_its_reason(cluster: list[Machine]) -> None:
    web = cluster[0]
    done = web.run(f"{ADD} typo --engine systemd -- /no/such/program")
    assert done.returncode == 1 and "/no/such/program: No such file or directory" in done.stderr, done.stderr
    web.do("l2sync workload remove typo")
    done = web.run(f"{ADD} game --engine systemd --user games -- sleep 1000")
    assert (
        done.returncode == 3 and f"does not allow the user games: there, run {ENABLE} --allow-user games" in done.stderr
    )
    cluster[1].do(f"{ENABLE} --allow-user games")
    web.poll("l2sync workload list --json", lambda done: '"running"' in done.stdout)
    game = listed(web, "game")
    assert game["host"] == cluster[1].name and game["refusals"].keys() == {web.name, cluster[2].name}
    # The launcher goes by the file, whatever the gate believes
    cluster[1].until("systemctl show --property=ActiveState l2sync-command@game", "=active")
    cluster[1].do("""sed -i 's/"games"/"man"/' /etc/l2sync/l2sync.toml""")
    web.do("l2sync workload restart game --no-wait")
    cluster[1].until("l2sync workload logs game", "this host does not allow the user games")
    web.do("l2sync workload remove game")


@pytest.mark.extended
def test_the_stop_timeout_is_waited_for_and_enforced(cluster: list[Machine]) -> None:
    web = cluster[0]
    # Longer than the default, and than a lease
    add(web, "slow", "--stop-timeout 60s", "trap 'sleep 11; echo saved; exit' TERM; echo up; sleep 1000 & wait")
    add(web, "deaf", "--stop-timeout 1s", "trap '' TERM; echo up; exec sleep 1000")
    for name in ("slow", "deaf"):
        web.until(f"l2sync workload logs {name}", "up")
    assert web.do("l2sync workload stop slow") == "slow is stopped\n"
    assert web.do("l2sync workload logs slow").endswith("saved\n")
    done = web.run("l2sync workload stop deaf")
    assert done.returncode == 1 and "did not stop within its stop timeout of 1" in done.stderr, done.stderr
    web.do("l2sync workload remove slow && l2sync workload remove deaf")


@pytest.mark.extended
def test_a_health_check_runs_in_the_unit_as_its_user(cluster: list[Machine]) -> None:
    web = cluster[0]
    check = shlex.quote("id -un >checked; test -e /tmp/up || exit; test ! -e sick || { echo ill; exit 3; }")
    options = f"--tree www --user www-data --health-check {check} --health-interval 0.5s --health-retries 2"
    add(web, "ward", options, "rm -f sick; touch /tmp/up; exec sleep 1000")
    web.until("cat /srv/www/checked", "www-data")
    web.do("rm /srv/www/checked")
    web.until("cat /srv/www/checked", "www-data")
    web.do("runuser -u www-data touch /srv/www/sick")
    web.until("l2sync workload list --json", "failed its health check (ended with status 3: ill)")
    web.do("l2sync workload remove ward")
    options = "--health-check 'sleep 1000' --health-timeout 1s --health-start-period 0s --health-interval 0.5s"
    web.do(f"{ADD} hung --engine systemd {options} --no-wait -- sleep 1000")
    web.until("l2sync workload list --json", "failed its health check (no result within 1")
    web.do("l2sync workload remove hung")


@pytest.mark.extended
def test_a_unit_without_a_command_runs_as_its_drop_in_says(cluster: list[Machine]) -> None:
    web = cluster[0]
    script = web.root / "usr/local/lib/l2sync/workloads/old"
    script.parent.mkdir(parents=True)
    script.write_text(OLD_STYLE)
    script.chmod(0o755)
    drop_in = web.root / "etc/systemd/system/l2sync-workload@old.service.d/user.conf"
    drop_in.parent.mkdir()
    drop_in.write_text("[Service]\nDynamicUser=no\nUser=www-data\n")
    web.do("systemctl daemon-reload")
    assert web.do(f"{ADD} old --tree www --engine systemd --host {web.name}") == f"old runs on {web.name}\n"
    web.until("journalctl -u l2sync-workload@old", "token ")
    assert web.do("cat /srv/www/user /srv/www/place") == "www-data\n/srv/www\n"
    # If its guard is killed, what ignores SIGTERM does not stay either, and it starts again
    web.do("systemctl kill --signal=KILL --kill-who=main l2sync-workload@old")
    web.until("wc -l </srv/www/runs", "2")
    assert web.do("l2sync workload stop old") == "old is stopped\n"
    assert web.run("systemctl start l2sync-workload@old").returncode != 0
    web.do("l2sync workload remove old")


def test_a_process_has_its_limits_and_cannot_order_a_command(cluster: list[Machine]) -> None:
    web = cluster[0]
    web.do("l2sync service enable workloads --engine process")
    web.do(f"{ADD} small --cpu 1 --memory 100M -- sh -c 'ulimit -d; nproc; id -un; exec sleep 1000'")
    web.until("l2sync workload logs small", "102400\n1\nl2sync-gate\n")
    web.do(f"{ADD} impostor --no-wait -- python3 -c {shlex.quote(IMPOSTOR)}")
    web.until("journalctl -u l2sync-command@fake", "only the main process of l2sync-gate.service")
    assert web.run("test -e /srv/www/fake").returncode == 1
    web.do("l2sync workload remove small && l2sync workload remove impostor")


def test_a_command_fails_over_and_never_runs_twice(cluster: list[Machine]) -> None:
    def await_replicas(host: Machine, count: int) -> None:
        host.poll("l2sync workload list --json", lambda _: len(listed(host, "clock")["lag_s"]) >= count)

    def await_successor(observer: Machine, candidates: list[Machine]) -> Machine:
        names = {one.name: one for one in candidates}
        observer.poll("cat /srv/www/starts", lambda done: done.stdout.split()[-1] in names)
        return names[observer.do("cat /srv/www/starts").split()[-1]]

    # All machines have one clock. Each host notes in its own journal when the command was alive.
    script = "trap '' TERM; uname -n >>starts; while :; do echo tick $L2SYNC_TOKEN $(date +%s%N); sleep 0.2; done"
    first, *others = cluster
    add(first, "clock", "--tree www --user www-data", script)
    await_replicas(first, 2)
    others[0].until("cat /srv/www/starts", first.name)
    first.do("systemctl kill --signal=STOP --kill-who=main l2sync-gate")
    second = await_successor(others[0], others)
    first.do("systemctl kill --signal=KILL l2sync-gate")
    await_replicas(second, 2)
    second.do("systemctl kill --signal=KILL l2sync-gate && systemctl stop l2sync-gate")
    third = await_successor(second, [one for one in cluster if one is not second])
    third.until("journalctl -u l2sync-command@clock --since=-2s", "tick")
    third.do("l2sync workload remove clock")
    lines = "".join(host.do("journalctl -u l2sync-command@clock -o cat") for host in cluster).splitlines()
    ticks = sorted((int(line.split()[2]), int(line.split()[1])) for line in lines if line.startswith("tick "))
    tokens = [token for _, token in ticks]
    assert tokens == sorted(tokens) and len(set(tokens)) >= 3


def shut_down_with_a_workload(host: Machine) -> None:
    host.do(f"l2sync init --cluster halted --tree www=/srv/www --start && {ENABLE} && l2sync quorum start")
    host.until("l2sync workload list", "there are no workloads")
    add(host, "halted", "", "exec sleep 1000")
    drop_in = host.root / "etc/systemd/system/l2sync-gate.service.d/result.conf"
    drop_in.parent.mkdir(exist_ok=True)
    drop_in.write_text("[Service]\nExecStopPost=+/bin/sh -c 'printenv SERVICE_RESULT >/etc/gate-result'\n")
    host.do("systemctl daemon-reload")
    host.halt()
    assert (host.root / "etc/gate-result").read_text() == "success\n"


@pytest.mark.extended
def test_a_gate_with_a_workload_stops_at_shutdown(hosts: Hosts) -> None:
    """Without D-Bus, it would wait for the unit's end, and keep the lock, until the machine is killed."""
    host = hosts.add("halted")
    try:
        shut_down_with_a_workload(host)
    finally:
        host.halt()
