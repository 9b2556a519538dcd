"""Rights in a cluster of 0.3.0 that is upgraded host by host.

0.3.0 restricts a file to its owner where it takes a directory's opening for a lost conflict. The users here do only
what a cluster of 0.3.0 alone gets right, so each restriction is due to the mix of versions.
"""

from __future__ import annotations

import contextlib
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import l2sync
from tests.integration.test_earlier_version import unpack, version
from tests.rig.agents import Agent, Cluster, wait

from .judge import complaints, logged_errors, refusals, snapshot
from .readers import Probe, readers
from .sites import HOSTS, Site, make_directory, make_file, upload
from .test_joining_host import KEY, PHOTO, create_uploads, modes, warnings
from .trial import initialized_cluster
from .users import WORKER, WWW

pytestmark = [pytest.mark.root, pytest.mark.slow]

RELEASE = "d030b3c9"
SITE = Site(0o750)


@pytest.fixture
def old(place: Path, tmp_path: Path) -> Iterator[Cluster]:
    """Three hosts with 0.3.0, not started yet."""
    code = unpack(RELEASE, tmp_path)
    with initialized_cluster(place) as cluster:
        for agent in cluster.agents:
            agent.code = code
        yield cluster


@contextlib.contextmanager
def upgrading(cluster: Cluster, agent: Agent) -> Iterator[None]:
    """The agent is down in the block, and of this release afterwards."""
    assert version(agent) == f"0.3.0+g{RELEASE}"
    assert agent.end() == 0
    yield
    agent.code = None
    agent.start()
    cluster.flush()
    assert version(agent) == l2sync.__version__


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


class Use:
    """What users do in the site, and the modes that its files may have afterwards."""

    ALBUMS = HOSTS * HOSTS + HOSTS
    """Closed directories: one for each host to open after each upgrade, and one for the time of each upgrade."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        tree = cluster.agents[0].tree
        SITE.create(tree / "site")
        self._albums = [f"site/uploads/album{number}" for number in range(self.ALBUMS)]
        for album in self._albums:
            make_directory(tree / album, 0o750, WWW.uid)
            upload(tree / album, "cover.jpg", 0o640)
        self._modes = {path: {0o640} for path in self._files(tree)}
        self._releases = 0

    def probes(self) -> list[Probe]:
        paths = [*self._modes, "site/current/index.php"]
        later = [f"{album}/of-web{host}.jpg" for album in self._albums for host in range(HOSTS)]
        return [Probe(WORKER, host, path, path in later) for host in range(HOSTS) for path in (*paths, *later)]

    def deploy(self, writer: Agent) -> None:
        """Fill a directory of `mktemp -d`, open it when the others have it, and switch the link."""
        site, self._releases = writer.tree / "site", self._releases + 1
        made = subprocess.run(["mktemp", "-d", "new.XXXXXX"], cwd=site, check=True, capture_output=True, text=True)
        new, release = made.stdout.strip(), f"release{self._releases}"
        make_file(site / new / "index.php", release, 0o640, 0)
        assert wait(lambda: all((one.tree / "site" / new / "index.php").exists() for one in self._cluster.running()))
        script = f"chgrp {WWW.gid} {new}; chmod 750 {new}; mv {new} {release}; ln -s {release} next; mv -T next current"
        subprocess.run(["sh", "-ec", script], cwd=site, check=True)
        self._modes[f"site/{release}/index.php"] = {0o640}
        pages = [agent.tree / "site/current/index.php" for agent in self._cluster.running()]
        assert wait(lambda: all(page.read_text() == release for page in pages))

    def open_album(self, writer: Agent) -> None:
        """Run `chmod -R o+rX`, while each other host gets an upload there that the writer doesn't know."""
        album, others = self._albums.pop(), [agent for agent in self._cluster.agents if agent is not writer]
        with contextlib.ExitStack() as stack:
            for agent in self._cluster.running():
                stack.enter_context(agent.stopped())
            for agent in others:
                upload(agent.tree / album, f"of-web{agent.number}.jpg", 0o640)
                self._modes[f"{album}/of-web{agent.number}.jpg"] = {0o640, 0o644}
            subprocess.run(["chmod", "-R", "o+rX", writer.tree / album], check=True)
        self._modes[f"{album}/cover.jpg"] = {0o644}
        assert wait(lambda: all(mode(agent.tree / album) == 0o755 for agent in self._cluster.running()))

    def check(self) -> None:
        self._cluster.flush()
        self.check_modes()
        assert {top.name for top in self._cluster.agents[0].tree.iterdir()} == {".l2sync", "site"}
        self._cluster.judge()

    def check_modes(self) -> None:
        for agent in self._cluster.agents:
            found = {path: mode(agent.tree / path) for path in self._files(agent.tree)}
            assert found.keys() == self._modes.keys()
            assert {path: oct(bits) for path, bits in found.items() if bits not in self._modes[path]} == {}

    @staticmethod
    def _files(tree: Path) -> list[str]:
        return [f"site/{path}" for path, entry in snapshot(tree / "site").items() if stat.S_ISREG(entry.mode)]


def test_the_mix_of_versions_restricts_no_file(old: Cluster) -> None:
    use = Use(old)
    old.start()
    old.flush()
    with readers([agent.tree for agent in old.agents], use.probes()) as reading:
        for agent in old.agents:
            with upgrading(old, agent):
                writer = old.running()[0]  # of 0.3.0 at the first upgrade, and of this release at the others
                use.deploy(writer)
                use.open_album(writer)
            use.check()
            for writer in old.agents:
                use.deploy(writer)
                use.open_album(writer)
            use.check()
    assert refusals(reading.result) == []
    assert [fault for agent in old.agents for fault in (*complaints(agent), *warnings(agent))] == []
    assert logged_errors(old.agents) == []


def test_status_names_a_file_that_0_3_0_has_restricted_until_it_is_repaired(old: Cluster) -> None:
    *members, joiner = old.agents
    create_uploads(members[0].tree, joiner.tree)
    for agent in members:
        agent.start()
    old.flush()
    joiner.start()
    old.flush()
    assert [modes(agent.tree)[PHOTO] for agent in old.agents] == [0o600] * HOSTS

    for agent in old.agents:
        with upgrading(old, agent):
            pass
    assert wait(lambda: all(any(PHOTO in text and "chmod" in text for text in warnings(one)) for one in old.agents), 20)
    for agent in old.agents:
        assert modes(agent.tree)[PHOTO] == 0o600
        shown = agent.ask("status").stdout
        assert PHOTO in shown and KEY not in shown  # its user has made the key private

    (members[1].tree / PHOTO).chmod(0o640)
    old.flush()
    assert [modes(agent.tree)[PHOTO] for agent in old.agents] == [0o640] * HOSTS
    assert wait(lambda: not any(PHOTO in text for agent in old.agents for text in warnings(agent)), 20)
