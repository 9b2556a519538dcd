"""A host joins with `uploads` at 750, which is 755 in the cluster. Its files lose only what that had withheld."""

from __future__ import annotations

import json
import stat
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integration.test_preview import preview
from tests.integration.test_tree_command import l2sync
from tests.rig.agents import Agent, Cluster, wait

from .judge import admitted, complaints, refusals
from .readers import Probe, readers
from .sites import make_directory, make_file
from .trial import initialized_cluster
from .users import DEPLOY, STRANGER, WORKER, WWW

pytestmark = [pytest.mark.root, pytest.mark.slow]

COMMON, PHOTO, REPORT, KEY = "uploads/common.jpg", "uploads/photo.jpg", "uploads/report.pdf", "uploads/key.pem"
BROUGHT = {PHOTO: 0o644, REPORT: 0o640, KEY: 0o600}
"""The files that only the joining host has."""
JOINED = {"uploads": 0o755, COMMON: 0o644, PHOTO: 0o640, REPORT: 0o640, KEY: 0o600}


def create_uploads(founder: Path, joiner: Path) -> None:
    for root, mode, files in ((founder, 0o755, {COMMON: 0o644}), (joiner, 0o750, BROUGHT)):
        make_directory(root / "uploads", mode, 0)
        root.chmod(0o755)
        for path, bits in files.items():
            make_file(root / path, path, bits, DEPLOY.uid)


def modes(root: Path) -> dict[str, int]:
    return {path: stat.S_IMODE((root / path).stat().st_mode) for path in JOINED}


def warnings(agent: Agent) -> list[str]:
    assert wait(agent.answers)
    return [warning for tree in (agent.status() or {})["trees"] for warning in tree["warnings"]]


def named(text: str) -> list[str]:
    return [path for path in BROUGHT if path in text]


@pytest.fixture
def three(place: Path) -> Iterator[Cluster]:
    with initialized_cluster(place) as cluster:
        yield cluster


def check_join(cluster: Cluster, roots: list[Path], join: Callable[[], object]) -> None:
    """Join the last host. The web server reads its uploads wherever they are, and no stranger does."""

    def has_arrived() -> bool:
        assert not [root for root in roots for user, _ in admitted(root, BROUGHT) if user == STRANGER]
        return all((root / path).exists() for root in roots for path in JOINED)

    hosts = range(len(roots))
    probes = [Probe(user, host, path, True) for user in (WWW, WORKER) for host in hosts for path in (PHOTO, REPORT)]
    with readers(roots, probes) as reading:
        join()
        assert wait(has_arrived)
        cluster.flush()
    assert [modes(root) for root in roots] == [JOINED] * len(roots)
    assert refusals(reading.result) == []
    joiner = cluster.agents[-1]
    assert named(" ".join(warnings(joiner))) == [PHOTO]
    assert PHOTO in joiner.ask("status").stdout


def test_tree_add(three: Cluster) -> None:
    first, second, joiner = three.agents
    roots = [agent.place / "docs" for agent in three.agents]
    create_uploads(roots[0], roots[-1])
    three.start()
    three.settle()
    l2sync(first, "tree", "add", "docs", roots[0])
    l2sync(second, "tree", "add", "docs", roots[1], "--yes")
    three.flush()
    add = ("tree", "add", "docs", roots[-1])
    text, plan = l2sync(joiner, *add, "--dry-run"), json.loads(l2sync(joiner, *add, "--dry-run", "--json"))

    check_join(three, roots, lambda: l2sync(joiner, *add, "--yes"))
    assert named(json.dumps(plan["preview"]["narrowed"])) == [PHOTO]
    assert text.count(PHOTO) > text.count(REPORT)  # both are also listed as new


def test_the_first_start(three: Cluster) -> None:
    *members, joiner = three.agents
    create_uploads(members[0].tree, joiner.tree)
    for agent in members:
        agent.start()
    three.flush()
    text, data = preview(joiner, "www").stdout, json.loads(preview(joiner, "www", "--json").stdout)

    check_join(three, [agent.tree for agent in three.agents], joiner.start)
    assert named(json.dumps(data["narrowed"])) == [PHOTO]
    assert text.count(PHOTO) > text.count(REPORT)  # both are also listed as new
    three.judge()
    assert [fault for agent in three.agents for fault in complaints(agent)] == []


def test_the_preview_names_what_an_acl_would_show(three: Cluster) -> None:
    first, _, joiner = three.agents
    create_uploads(first.tree, joiner.tree)
    (first.tree / "uploads").chmod(0o750)
    subprocess.run(["setfacl", "-m", f"u:{STRANGER.uid}:rx", first.tree / "uploads"], check=True)
    first.start()
    three.flush()
    assert named(json.dumps(json.loads(preview(joiner, "www", "--json").stdout)["narrowed"])) == [PHOTO]
    assert "uploads: extended attributes" in preview(joiner, "www").stdout
