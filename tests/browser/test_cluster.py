"""The page of real agents: what an administrator sees and does there, and what is on disk then."""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from l2sync import __version__
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import found_quorum, run

from .browsing import PAGE, Gate, browser, watched_page

pytestmark = [pytest.mark.slow, pytest.mark.root]
HOSTILE = b"<img src=x onerror=alert(1)>\xff\xe2\x80\xaegnp.html"
"""Markup, a byte that isn't UTF-8, and a character that turns around what follows."""
SHOWN = r"<img src=x onerror=alert(1)>\xff\u202egnp.html"


@pytest.fixture(scope="module")
def here(cluster: Cluster) -> Iterator[Browser]:
    """Given a browser on the first host."""
    with browser(cluster.agents[0].host) as made:
        yield made


@pytest.fixture
def tab(gate: Gate, here: Browser) -> Iterator[Page]:
    """Given a new tab."""
    with watched_page(here) as made:
        yield made


def write(agent: Agent, name: bytes, text: str) -> None:
    with open(os.path.join(os.fsencode(agent.tree), name), "w") as file:
        file.write(text)


def read(agent: Agent, name: bytes) -> str | None:
    try:
        with open(os.path.join(os.fsencode(agent.tree), name)) as file:
            return file.read()
    except FileNotFoundError:
        return None


def names(agent: Agent) -> set[bytes]:
    return set(os.listdir(os.fsencode(agent.tree))) - {b".l2sync"}


def test_one_look_tells_that_all_is_in_sync(tab: Page) -> None:
    tab.goto(PAGE)
    expect(tab.get_by_role("heading", level=1)).to_have_text("In sync on 3 of 3 hosts")
    expect(tab.get_by_role("region", name="Hosts").get_by_role("listitem")).to_have_text(
        [re.compile(f"web{number}{re.escape(__version__)}.*www in sync") for number in range(3)]
    )
    expect(tab.get_by_role("banner")).to_contain_text("cluster test")
    expect(tab).to_have_title("In sync on 3 of 3 hosts \N{EN DASH} test \N{EN DASH} web0 \N{EN DASH} l2sync")


def test_a_tree_is_paused_and_resumed_by_clicks(cluster: Cluster, tab: Page) -> None:
    first, second, _ = cluster.agents
    tab.goto(PAGE)
    headline = tab.get_by_role("heading", level=1)
    for duration, has_end in (("For 1 hour", True), ("Until it is resumed", False)):
        tab.get_by_role("button", name="Pause www").click()
        tab.get_by_role("combobox", name="Duration").select_option(duration)
        before = time.time()
        tab.get_by_role("dialog").get_by_role("button", name="Pause").click()
        expect(headline).to_have_text("www is paused on web0")
        until = json.loads(run(first, "status", "--json").stdout)["trees"][0]["paused_until"]
        assert before + 3599 <= until <= time.time() + 3601 if has_end else until == 0
        tab.get_by_role("button", name="Resume www").click()
        expect(headline).to_have_text("In sync on 3 of 3 hosts")
    # A pause on another host is shown
    assert run(second, "pause", "www").returncode == 0
    try:
        expect(headline).to_have_text("www is paused on web1")
        hosts = tab.get_by_role("region", name="Hosts").get_by_role("listitem")
        expect(hosts.nth(1)).to_have_text(re.compile("web1.*www paused"))
    finally:
        assert run(second, "resume", "www").returncode == 0
    expect(headline).to_have_text("In sync on 3 of 3 hosts")


def test_a_change_appears_while_one_looks(cluster: Cluster, tab: Page) -> None:
    tab.goto(f"{PAGE}#changes")
    expect(tab.get_by_role("heading", level=2, name="Changes")).to_be_visible()
    write(cluster.agents[1], b"news.txt", "hello")
    row = tab.get_by_role("listitem").filter(has_text="www:news.txt")
    expect(row).to_contain_text("added")
    expect(row).to_contain_text("web1")


def test_the_version_that_lost_a_conflict_is_kept_by_two_clicks(cluster: Cluster, tab: Page) -> None:
    # Given a file that two hosts have changed while they didn't hear each other
    first, second, third = cluster.agents
    cluster.lab.split(second.host)
    write(first, HOSTILE, "of web0")
    write(second, HOSTILE, "of web1")
    cluster.lab.split()
    assert wait(lambda: len(names(third) & names(first) - {b"news.txt"}) == 2)
    cluster.settle()
    winner = read(first, HOSTILE)
    loser = {"of web0": "web1", "of web1": "web0"}[winner or ""]
    # When the administrator of the first chooses the version that has lost
    tab.goto(f"{PAGE}#conflicts")
    file = tab.get_by_role("article")
    expect(file.get_by_role("heading")).to_have_text(f"www:{SHOWN}")
    file.get_by_role("button", name=f"Keep this version, by {loser}").click()
    tab.get_by_role("dialog").get_by_role("button", name="Keep it").click()
    # Then all hosts have it, and nothing else
    expect(tab.get_by_text("No conflicts.")).to_be_visible()
    for agent in cluster.agents:
        assert wait(lambda agent=agent: read(agent, HOSTILE) == f"of {loser}")
        assert wait(lambda agent=agent: names(agent) <= {HOSTILE, b"news.txt"})


def test_a_file_that_another_host_deleted_is_found_and_restored(cluster: Cluster, tab: Page) -> None:
    first, second, _ = cluster.agents
    write(first, b"plan.txt", "keep me")
    assert wait(lambda: read(second, b"plan.txt") == "keep me")
    os.unlink(second.tree / "plan.txt")
    assert wait(lambda: read(first, b"plan.txt") is None)
    tab.goto(f"{PAGE}#find")
    tab.get_by_role("textbox", name="Path").fill("www:plan.txt")
    tab.keyboard.press("Enter")
    expect(tab.get_by_text("Deleted on web1")).to_be_visible()
    tab.get_by_role("button", name="Restore plan.txt").click()
    for agent in cluster.agents:
        assert wait(lambda agent=agent: read(agent, b"plan.txt") == "keep me")


def test_the_page_says_that_the_agent_is_gone_and_that_it_is_back(cluster: Cluster, tab: Page) -> None:
    tab.goto(PAGE)
    headline = tab.get_by_role("heading", level=1)
    expect(headline).to_have_text("In sync on 3 of 3 hosts")
    cluster.agents[0].end()
    expect(headline).to_have_text("The agent on web0 doesn't answer")
    expect(tab.get_by_text("The gate reports: no agent answers")).to_be_visible()
    cluster.agents[0].start()
    expect(headline).to_have_text("In sync on 3 of 3 hosts")


def test_the_page_says_that_the_gate_is_gone_and_that_it_is_back(cluster: Cluster, gate: Gate, tab: Page) -> None:
    tab.goto(PAGE)
    headline = tab.get_by_role("heading", level=1)
    expect(headline).to_have_text("In sync on 3 of 3 hosts")
    gate.end()
    expect(headline).to_have_text("The gate doesn't answer")
    gate.start()
    expect(headline).to_have_text("In sync on 3 of 3 hosts")


@pytest.mark.extended
def test_a_workload_is_moved_and_stopped_by_clicks(cluster: Cluster, gate: Gate, tab: Page) -> None:
    # Given a quorum, and a workload that runs on one of two hosts with a gate
    found_quorum(cluster, 3)
    first, second, _ = cluster.agents
    Gate(second.host, second.socket, 'workloads = ["process"]\n').start()
    added = run(first, "workload", "add", "shop", "--", "sleep", "600")
    assert added.returncode == 0, added.stderr
    tab.goto(PAGE)
    shop = tab.get_by_role("region", name="Workloads").get_by_role("listitem")
    expect(shop).to_contain_text(re.compile("running on web[01]"))
    other = "web1" if "web0" in shop.inner_text() else "web0"
    tab.get_by_role("button", name="Move shop").click()
    tab.get_by_role("dialog").get_by_role("combobox").select_option(other)
    tab.get_by_role("button", name="Move it").click()
    expect(shop).to_contain_text(f"running on {other}")
    tab.get_by_role("button", name="Stop shop").click()
    tab.get_by_role("button", name="Stop it").click()
    expect(shop).to_contain_text("stopped")
    expect(tab.get_by_role("button", name="Start shop")).to_be_visible()
