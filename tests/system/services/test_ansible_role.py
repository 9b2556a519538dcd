"""What the role runs, and in which order. The hosts' programs are stand-ins; `booted/test_automation` has real ones."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow
ROLES = Path(__file__).parents[3] / "ansible/roles"
HOSTS = ("web1", "web2", "web3")
PROGRAMS = {
    "dpkg-deb": "echo 2",
    "dpkg-query": "[ -e $HOST/version ] && echo installed $(cat $HOST/version)",
    "apt-get": 'echo 2 >$HOST/version; echo "${HOST##*/} install" >>$HOST/../log',
    "systemctl": "[ $1 != is-active ] || cat $HOST/state",
    "l2sync": """
        printf '%s\\0' "$@" >>$HOST/arguments
        [ "$(cat $HOST/version)" != 2 ] || fault=$(cat $HOST/fault)
        case "$fault: $1 $2" in
            crashes:*) exit 69 ;;
            "is alone: status --check") echo "L2SYNC WARNING | online=0 away=2" ;;
            *"status --check") echo "L2SYNC OK | online=2 away=0" ;;
            "lags: flush"*) exit 3 ;;
            *flush*) echo "${HOST##*/} flush" >>$HOST/../log ;;
            *"tree list") echo '[{"name": "www", "here": true}]' ;;
        esac
    """,
}


class Hosts:
    """Three hosts that are directories."""

    def __init__(self, place: Path) -> None:
        self.place = place
        (place / "bin").mkdir()
        for name, script in PROGRAMS.items():
            (place / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (place / "bin" / name).chmod(0o755)
        for host in HOSTS:
            (place / host).mkdir()
            self.set(host, version="1", state="active", fault="")
        (place / "new.deb").touch()

    def set(self, host: str, **files: str) -> None:
        for name, text in files.items():
            (self.place / host / name).write_text(text)

    def play(self, tasks: list[str], hosts: str = "all", **variables: object) -> subprocess.CompletedProcess[str]:
        """Run these files of the role's tasks."""
        (self.place / "log").write_text("")
        environment = {"PATH": f"{self.place}/bin:/usr/bin:/bin", "HOST": f"{self.place}/{{{{ inventory_hostname }}}}"}
        imports = [{"import_role": {"name": "l2sync", "tasks_from": name}} for name in tasks]
        play = {"hosts": hosts, "gather_facts": False, "environment": environment, "tasks": imports}
        (self.place / "play.json").write_text(json.dumps([play]))
        variables |= {
            "ansible_python_interpreter": sys.executable,
            "ansible_pipelining": True,
            "l2sync_package": f"{self.place}/new.deb",
            "_l2sync_package_file": f"{self.place}/{{{{ inventory_hostname }}}}/l2sync.deb",
            "_l2sync_attempts": 1,
        }
        (self.place / "variables.json").write_text(json.dumps(variables))
        return subprocess.run(
            ["ansible-playbook", "-c", "local", "-i", ",".join(HOSTS), "-e", "@variables.json", "play.json"],
            cwd=self.place,
            env={"PATH": os.environ["PATH"], "LANG": "C.UTF-8", "HOME": str(self.place), "ANSIBLE_ROLES_PATH": ROLES},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )

    def log(self) -> list[str]:
        return (self.place / "log").read_text().splitlines()


@pytest.fixture
def hosts(tmp_path: Path) -> Hosts:
    return Hosts(tmp_path)


@pytest.mark.extended
def test_each_running_host_is_in_sync_again_before_the_next_is_upgraded(hosts: Hosts) -> None:
    hosts.set("web2", state="inactive", fault="crashes")
    done = hosts.play(["package"])
    assert done.returncode == 0, done.stdout
    steps = ("flush", "install", "flush")
    assert hosts.log() == [*(f"web1 {step}" for step in steps), "web2 install", *(f"web3 {step}" for step in steps)]


@pytest.mark.parametrize(
    "fault", ["crashes", *(pytest.param(one, marks=pytest.mark.extended) for one in ("is alone", "lags"))]
)
def test_a_bad_release_stops_one_agent(hosts: Hosts, fault: str) -> None:
    for host in HOSTS:
        hosts.set(host, fault=fault)
    done = hosts.play(["package"])
    assert done.returncode != 0 and "no further host is upgraded" in done.stdout.rpartition('"stderr"')[2]
    assert hosts.log() == ["web1 flush", "web1 install"]


@pytest.mark.extended
def test_a_repeated_run_stops_at_the_same_host(hosts: Hosts) -> None:
    hosts.set("web1", version="2", state="failed", fault="crashes")
    assert hosts.play(["package"]).returncode != 0 and hosts.log() == []


@pytest.mark.extended
def test_a_first_installation_waits_for_no_agent_and_is_done_once(hosts: Hosts) -> None:
    for host in HOSTS:
        hosts.set(host, state="inactive", fault="crashes")
        (hosts.place / host / "version").unlink()
    assert hosts.play(["package"]).returncode == 0 and hosts.log() == [f"{host} install" for host in HOSTS]
    done = hosts.play(["package"])
    assert done.returncode == 0 and done.stdout.count("changed=0") == len(HOSTS)


def test_values_reach_the_command_as_they_are(hosts: Hosts) -> None:
    www, command = f"{hosts.place}/$HOME it's", 'cd $PWD && echo "${HOME}" `id` *'
    trees = {"www": www, "home": "~/a $HOME"}
    settings = {"hook.mail.command": command, "tree.more.ignore": ["$HOME"]}
    common = {"l2sync_cluster": "web", "l2sync_hosts": ["web1"], "l2sync_settings": settings}
    done = hosts.play(["host"], "web1", l2sync_trees=trees, _l2sync_configured=[], **common)
    assert done.returncode == 0, done.stdout
    assert os.path.isdir(www) and (hosts.place / "a $HOME").is_dir()
    done = hosts.play(["trees"], "web1", l2sync_trees={"more": "/srv/$PWD"}, _l2sync_added_trees=["more"], **common)
    assert done.returncode == 0, done.stdout
    arguments = (hosts.place / "web1/arguments").read_text().split("\0")
    assert {f"www={www}", command, '["$HOME"]', 'ignore=["$HOME"]', "/srv/$PWD"} <= set(arguments)
