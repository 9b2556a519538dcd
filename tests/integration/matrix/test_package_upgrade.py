"""dpkg upgrades a package on all hosts, whose `/etc/nginx` is the tree. Each host has a root and a database of its own.

Each step of the upgrade reaches the other hosts before they take it, which is the worst order of close upgrades.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

from . import judge
from .readers import Probe, readers
from .sites import HOSTS
from .trial import CONVERGENCE_S
from .users import WWW

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")]

CONFFILES = ("nginx.conf", "mime.types", "snippets/ssl.conf")
PLAIN = "modules/list"
EDITED = "mime.types"
DATABASE = "var/lib/dpkg/status"
CONTROL = "Package: web-server\nVersion: {}\nArchitecture: all\nMaintainer: nobody\nDescription: a test\n"


def build(place: Path, version: int) -> Path:
    top = place / f"package{version}"
    files = {f"etc/nginx/{path}": f"{path} of version {version}\n" for path in (*CONFFILES, PLAIN)}
    files["DEBIAN/control"] = CONTROL.format(version)
    files["DEBIAN/conffiles"] = "".join(f"/etc/nginx/{path}\n" for path in CONFFILES)
    for path, text in files.items():
        (top / path).parent.mkdir(parents=True, exist_ok=True)
        (top / path).write_text(text)
        os.utime(top / path, (1_600_000_000 + version,) * 2)
    subprocess.run(["chmod", "-R", "u=rwX,go=rX", top], check=True)
    subprocess.run(["dpkg-deb", "-Znone", "--build", top, f"{top}.deb"], check=True, capture_output=True)
    return Path(f"{top}.deb")


def dpkg(root: Path, *words: str | Path) -> None:
    """Run dpkg on a root, with the database and the log in there."""
    places = [f"--root={root}", f"--admindir={root}/var/lib/dpkg", f"--log={root}/log"]
    variables = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C"}
    command = ["dpkg", *places, "--force-unsafe-io", *words]
    done = subprocess.run(command, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, umask=0o022)
    assert done.returncode == 0 and "warning" not in done.stderr, done.stdout + done.stderr


@pytest.fixture
def roots(place: Path) -> list[Path]:
    """The roots of the hosts, and last that of the unsynced control, each with version 1."""
    found, package = [place / f"root{number}" for number in range(HOSTS + 1)], build(place, 1)
    for root in found:
        (root / "var/lib/dpkg").mkdir(parents=True)
        dpkg(root, "--install", package)
    return found


@pytest.fixture
def hosts(place: Path, roots: list[Path]) -> Iterator[Cluster]:
    with Cluster(HOSTS, place / "cluster", [root / "etc/nginx" for root in roots[:HOSTS]]) as cluster:
        for agent in cluster.agents:
            agent.init()
        cluster.start()
        cluster.settle()
        yield cluster


def faults(agents: list[Agent], expected: judge.Expected) -> list[str]:
    found = [fault for agent in agents for fault in (*judge.complaints(agent), *judge.deviations(agent, expected))]
    return [*found, *judge.logged_errors(agents)]


@pytest.mark.parametrize("choice", ["confold", pytest.param("confnew", marks=pytest.mark.extended)])
def test_dpkg_upgrades_each_host_as_if_it_were_alone(
    place: Path, roots: list[Path], hosts: Cluster, choice: str
) -> None:
    *synced, control = roots
    for root in (synced[0], control):
        (root / "etc/nginx" / EDITED).write_text("the administrator's own\n")
    hosts.flush()
    steps = [("--unpack", build(place, 2)), (f"--force-{choice}", "--configure", "web-server")]
    for step in steps:
        dpkg(control, *step)
    expected = {path: {entry} for path, entry in judge.snapshot(control / "etc/nginx").items()}

    probes = [Probe(WWW, host, path) for host in range(HOSTS) for path in (*CONFFILES, PLAIN)]
    with readers([agent.tree for agent in hosts.agents], probes) as reading:
        for step in steps:
            for root in synced:
                dpkg(root, *step)
                hosts.flush()
    wait(lambda: not faults(hosts.agents, expected), CONVERGENCE_S)
    assert not [*judge.refusals(reading.result), *faults(hosts.agents, expected)]
    # Without its `.dpkg-new`, dpkg keeps the old checksum, and at the next upgrade takes the file for an edited one.
    assert {(root / DATABASE).read_text() for root in synced} == {(control / DATABASE).read_text()}

    # A forgotten work file does not keep a deleted directory.
    (hosts.agents[1].tree / "snippets/ssl.conf.dpkg-dist").write_text("the package's")
    hosts.flush()
    shutil.rmtree(hosts.agents[0].tree / "snippets")
    hosts.flush()
    assert not [path for agent in hosts.agents for path in agent.tree.glob("snippets")]
