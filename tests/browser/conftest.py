"""Agents with their gate, and a browser on the same host."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page

from l2sync.cli.demo.lab import Host, Lab
from tests.rig.agents import Cluster

from .browsing import Gate, browser, watched_page
from .scripted import ScriptedAgent


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    """Given a host without an agent."""
    with Lab(hosts=1) as lab:
        yield lab.hosts[0]


@pytest.fixture(scope="module")
def agent(host: Host, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScriptedAgent]:
    """Given an agent that tells what a test wants, and its gate."""
    with ScriptedAgent(tmp_path_factory.mktemp("agent") / "sock").running() as made:
        Gate(host, made.socket).start()
        yield made


@pytest.fixture(scope="module")
def opened(host: Host) -> Iterator[Browser]:
    """Given a browser on that host."""
    with browser(host) as made:
        yield made


@pytest.fixture
def tab(agent: ScriptedAgent, opened: Browser) -> Iterator[Page]:
    """Given a new tab."""
    agent.reset()
    with watched_page(opened) as made:
        yield made


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Given three hosts in sync."""
    with Cluster(3, tmp_path_factory.mktemp("cluster"), more="keep_versions_days = 1\n") as made:
        made.start()
        made.settle()
        yield made


@pytest.fixture(scope="module")
def gate(cluster: Cluster) -> Gate:
    """Given a gate on the first of these hosts."""
    made = Gate(cluster.agents[0].host, cluster.agents[0].socket, 'workloads = ["process"]\n')
    made.start()
    return made
