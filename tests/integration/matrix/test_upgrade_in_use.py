"""A cluster of 0.3.0 that has every kind of state is upgraded host by host, while readers and users go on.

The hosts are routed, and talk over UDP. The last one excludes a directory. Each host uses what 0.3.0 has stored as soon
as it is upgraded, so the first does that beside two old agents, and the last beside two new ones.
"""

from __future__ import annotations

import compileall
import contextlib
import itertools
import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import l2sync
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.quorum import SetSettingQuery
from tests.integration import test_rolling_upgrade as rolling
from tests.integration.test_earlier_version import unpack, version
from tests.integration.test_rolling_upgrade import name, stored_settings
from tests.integration.test_stored_state import run
from tests.integration.test_undo import state_of
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import await_members
from tests.rig.routed import routed_cluster, status_of

from .background import Background, Pause
from .judge import differences, refusals
from .readers import Probe, readers
from .sites import HOSTS
from .test_upgrade import RELEASE, Use
from .users import STRANGER

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.extended]

MEDIA = "media"


class Deployments:
    """A bad release by each host, which 0.3.0 logs.

    They have a tree of their own. 0.3.0 records no flushes, so a host's other changes would count as part of them.
    """

    TREE = "apps"
    _GOOD = "echo good $PWD >index.php; echo dropped $PWD >dropped.php; echo key $PWD >key; ln -s index.php link"
    _BAD = "echo bad >next; mv next index.php; rm dropped.php; echo added >added.php; chmod 600 key; ln -sfn key link"

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.roots = [agent.place / self.TREE for agent in cluster.agents]
        for agent, root in zip(cluster.agents, self.roots, strict=True):
            root.mkdir(0o755)
            table = f'[[tree]]\nname = "{self.TREE}"\npath = "{root}"\nsettle_ms = 20\nkeep_versions_days = 30\n'
            agent.config.write_text(agent.config.read_text() + table)
            self._run(f"mkdir {name(agent)}; cd {name(agent)}; {self._GOOD}", self.roots[0])
        self._good = self._states(self.roots[0])
        self._expected = dict(self._good)
        self._before = ""

    def probes(self) -> list[Probe]:
        return [Probe(STRANGER, host, f"{app}/index.php") for host in range(HOSTS) for app in self._good]

    def make(self) -> None:
        self._before = f"@{time.time():.3f}"
        for agent in self._cluster.agents:
            with agent.stopped():
                self._run(self._BAD, self.roots[agent.number] / name(agent))
        self._cluster.flush()
        self._expected = self._states(self.roots[0])
        assert {found["author"] for found in self._list(self._cluster.agents[0])} == set(rolling.HOSTS)

    def undo_on(self, agent: Agent) -> None:
        """Undo the host's deployment by its id, bring it back, and undo it by the time."""
        app, bad = name(agent), self._expected[name(agent)]
        (deployment,) = (found for found in self._list(agent) if found["author"] == app)
        undo = rolling.run_json(agent, "undo", deployment["id"], "--yes")
        self._expect(app, self._good[app])
        run(agent, "undo", undo["deployment"], "--yes")
        self._expect(app, bad)
        run(agent, "restore", f"{self.TREE}:{app}", "--before", self._before, "--yes")
        self._expect(app, self._good[app])

    def check(self) -> None:
        """Each upgraded host lists all three."""
        counts = {"added": 1, "changed": 3, "deleted": 1, "moved": 0}
        for agent in upgraded(self._cluster):
            listed = [found for found in self._list(agent) if found["kind"] == "changes"]
            summaries = [(found["author"], found["directory"], found["counts"]) for found in listed]
            assert sorted(summaries, key=str) == [(host, host, counts) for host in rolling.HOSTS], name(agent)
        assert [self._states(root) for root in self.roots] == [self._expected] * HOSTS

    def _expect(self, app: str, state: object) -> None:
        self._expected[app] = state
        for agent in self._cluster.agents:  # not `settle`: the workload keeps writing to the other tree
            run(agent, "flush")
        assert [self._states(root) for root in self.roots] == [self._expected] * HOSTS

    def _list(self, agent: Agent) -> list[dict[str, Any]]:
        return list(map(json.loads, run(agent, "log", self.TREE, "--deployments", "--json").splitlines()))

    @staticmethod
    def _states(root: Path) -> dict[str, object]:
        return {app: state_of(root / app) for app in rolling.HOSTS}

    @staticmethod
    def _run(script: str, directory: Path) -> None:
        subprocess.run(["sh", "-ec", script], cwd=directory, umask=0o022, check=True)


class Media:
    """The directory that the last host excludes."""

    def __init__(self, cluster: Cluster) -> None:
        *self._wholes, self._partial = cluster.agents
        self._expected: dict[str, bytes] = {}
        (self._wholes[0].tree / MEDIA).mkdir()
        self.add("first", self._wholes[0])

    def probes(self) -> list[Probe]:
        return [Probe(STRANGER, agent.number, f"{MEDIA}/first") for agent in self._wholes]

    def add(self, photo: str, agent: Agent) -> None:
        self._expected[photo] = photo.encode()
        (agent.tree / MEDIA / photo).write_text(photo)

    def check(self) -> None:
        """The whole hosts have all of it, the partial one has none, and nothing else differs."""
        assert not (self._partial.tree / MEDIA).exists()
        for agent in self._wholes:
            assert rolling.contents(agent.tree / MEDIA) == self._expected
            (tree,) = (tree for tree in status_of(agent)["trees"] if tree["name"] == "www")
            assert tree["partial_hosts"] == {name(self._partial): [f"/{MEDIA}/"]}
        assert differences(*self._wholes) + differences(self._wholes[0], self._partial, [MEDIA]) == []


def upgraded(cluster: Cluster) -> list[Agent]:
    return [agent for agent in cluster.agents if agent.code is None]


def write_settings(agents: Sequence[Agent], pause: Pause) -> dict[str, str]:
    """Set new settings through each host in turn. Returns those that were acknowledged; the value names the host."""
    acknowledged = {}
    for number, agent in enumerate(itertools.cycle(agents)):
        if not pause(0.2):
            break
        with contextlib.suppress(NoAgent, RequestFailed):  # the host is down, or the master has changed
            agent.request(SetSettingQuery(f"steady/{number}", name(agent).encode()))
            acknowledged[f"steady/{number}"] = name(agent)
    return acknowledged


def leave_only_learned_peers(cluster: Cluster, down: Agent) -> None:
    """Give a host an address that no other knows, and no `peers`. It can only return by calling those it has stored."""
    cluster.lab.renumber(down.host, 77)
    down.configure(peers=None)


def check_peers(cluster: Cluster) -> None:
    """Each host reaches each other one directly, at its present address."""

    def addresses(agent: Agent) -> dict[str, str]:
        return {peer["name"]: peer["address"] for peer in status_of(agent)["peers"]}

    for agent in upgraded(cluster):  # 0.3.0 shows no addresses
        expected = {name(other): f"{other.host.address}:5560" for other in cluster.agents if other is not agent}
        assert wait(lambda agent=agent, expected=expected: addresses(agent) == expected), addresses(agent)


@pytest.fixture
def site(place: Path, tmp_path: Path) -> Iterator[rolling.Site]:
    """Three hosts with 0.3.0, not started yet. A failed test shows the ends of their logs."""
    old = unpack(RELEASE, tmp_path)
    compileall.compile_dir(old, quiet=1)  # else each of its commands may have to
    with routed_cluster(HOSTS, place) as cluster:
        for agent in cluster.agents:
            exclude = f'exclude = ["/{MEDIA}/"]\n' * (agent is cluster.agents[-1])
            agent.config.write_text(agent.config.read_text() + exclude + rolling.CONFIG)
            agent.code = old
            agent.tree.chmod(0o755)
        yield rolling.Site(cluster, skipped=("site", MEDIA), replicas=rolling.HOSTS[:-1])
        rolling.print_logs(cluster)


def test_a_cluster_of_0_3_0_is_upgraded_host_by_host_while_in_use(site: rolling.Site) -> None:
    cluster = site.cluster
    first, second, partial_host = cluster.agents
    use, deployments, media = Use(cluster), Deployments(cluster), Media(cluster)

    def check() -> None:
        with site.workload.paused():
            site.files.check()
            media.check()
            site.workload.check_records()
        site.files.check_attributes()
        use.check_modes()
        deployments.check()
        site.kept.check_listed()
        site.data.check_settings()
        site.workload.check_runs_once()
        check_peers(cluster)

    cluster.start()
    cluster.settle()
    cluster.flush()
    site.kept.make("--local")
    site.make_conflicts(HOSTS)
    cluster.flush()
    deployments.make()
    site.services.found_quorum()
    site.begin_use(first)
    assert {version(agent) for agent in cluster.agents} == {f"0.3.0+g{RELEASE}"}

    probes = [*use.probes(), *media.probes(), *(Probe(STRANGER, host, "kept/replaced") for host in range(HOSTS))]
    with (
        readers([agent.tree for agent in cluster.agents], probes) as reading,
        readers(deployments.roots, deployments.probes()) as reading_apps,
        Background(partial(write_settings, cluster.agents)) as writing,
    ):
        # The workload moves from 0.3.0 to 0.3.0 at the first upgrade, and to this release at the last.
        for agent in (first, partial_host, second):
            with site.upgrading(agent):
                leave_only_learned_peers(cluster, agent)
                writer = second if agent is first else first
                use.deploy(writer)
                use.open_album(writer)
                media.add(f"without-{name(agent)}", writer)
            assert version(agent) == l2sync.__version__
            use.deploy(agent)
            site.files.keep_oldest_copy(agent)
            site.kept.restore_on(agent)
            deployments.undo_on(agent)
            check()
        site.files.resolve_conflicts()
        check()

    assert refusals(reading.result) + refusals(reading_apps.result) == []
    assert set(writing.result.values()) == set(rolling.HOSTS)
    await_members(cluster.agents, HOSTS)
    for agent in cluster.agents:
        assert writing.result.items() <= stored_settings(agent, "steady/").items(), name(agent)
    site.data.check()
    site.kept.check_rights()
    with site.workload.paused():
        cluster.flush()
        site.services.check()
    trees = [tree for agent in cluster.agents for tree in status_of(agent)["trees"]]
    assert [fault for tree in trees for fault in (*tree["warnings"], *tree["failing"])] == []
