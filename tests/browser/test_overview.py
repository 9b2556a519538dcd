"""The overview of a large or troubled cluster: hosts and their trees, the order of problems, and busy files."""

from __future__ import annotations

import re
import time
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import Browser, Page, expect

from l2sync.agent.control.change_log import ChangeLog
from l2sync.modtree import Entry, Kind, TreePath
from l2sync.schema.check import Level, judged
from l2sync.schema.queues import QueueInfo
from l2sync.schema.requests import ChangeRecord, ChangesTold, LogQuery
from l2sync.schema.status import ExcludedInfo, ProblemInfo, ProgressInfo, Status, WorkloadState
from tests.unit.cli import screens

from .browsing import PAGE, assert_usable_by_all, watched_page
from .scripted import ScriptedAgent
from .stage import RECEIVING, TRANSFER
from .test_situations import FAILING, SITUATIONS, now

pytestmark = [pytest.mark.slow, pytest.mark.root]

WELL = SITUATIONS["In sync on 3 of 3 hosts"]
HOUR = 3600


def large_cluster() -> Status:
    """50 hosts with 10 trees. Five hosts are unlike the others."""
    names = [f"tree{number}" for number in range(10)]
    peers = {number: replace(screens.WEB2, id=number, name=f"web{number}") for number in range(2, 51)}
    peers[20] = replace(peers[20], version="0.0.9+g1234abcd")
    peers[30] = replace(peers[30], in_sync=False, trees_in_sync=tuple(names[:9]))
    peers[50] = replace(screens.GONE, name="web50")
    trees = [replace(screens.CONF, name=name, path=f"/srv/{name}") for name in names]
    trees[0] = replace(trees[0], state="partial", excluded=(ExcludedInfo("web40", "paused on web40", paused=True),))
    trees[1] = replace(trees[1], missing_on=("web45",), conflicts=1200)
    return screens.status(tuple(peers.values()), tuple(trees), "tree0: paused on web40", cluster="<b>shop</b>")


def many_problems() -> Status:
    """Problems of all severities. The lost majority is the last one in the status."""
    reasons = ("www: 1 entry cannot be updated here", f"conf: {screens.HELD.paused_reason}")
    status = screens.status((screens.WEB2, screens.GONE), (FAILING, screens.HELD), *reasons)
    more = (ProblemInfo("of_a_later_release", "something new"), ProblemInfo("majority", "shop stopped: no majority"))
    workloads = (WorkloadState("shop", "stopped: no majority"), WorkloadState("mail", "waiting"))
    return replace(status, problems=(*status.problems, *more), workloads=workloads, queues=(QueueInfo(1, "q", dead=2),))


@pytest.mark.parametrize(("dark", "width"), [(True, 1280), (False, 390)])
@pytest.mark.extended
def test_fifty_hosts_show_their_trees_and_versions(
    agent: ScriptedAgent, opened: Browser, dark: bool, width: int
) -> None:
    agent.reset()
    agent.tell(now(large_cluster()))
    with watched_page(opened, dark, width) as tab:
        tab.goto(PAGE)
        expect(tab.get_by_role("banner")).to_contain_text("cluster <b>shop</b>")
        hosts = tab.get_by_role("region", name="Hosts").get_by_role("listitem")
        expected = (
            r"web10\.4\.0this host",
            "web40.*tree0 paused tree1, tree2, .*tree9 in sync",
            r"web50other version: 0\.3\.0offline",
            "web30.*tree9 differs tree0, .*tree8 in sync",
            r"web20other version: 0\.0\.9\+g1234abcd.*all 10 trees in sync",
            "web45.*tree0, tree2, .* in sync tree1 not configured",
            r"web20\.4\.0online.*all 10 trees in sync",
        )
        for place, pattern in enumerate(expected):
            expect(hosts.nth(place)).to_have_text(re.compile(pattern))
        assert_usable_by_all(tab)
        tab.get_by_role("button", name="Show 37 more hosts").click()
        expect(hosts).to_have_count(50)
        assert tab.evaluate("document.documentElement.scrollWidth <= innerWidth"), "it is wider than the screen"
        tops = tab.locator("nav a").evaluate_all("links => links.map(one => one.offsetTop)")
        assert len(set(tops)) == 1, "the menu wraps"


def test_the_worst_problem_comes_first_and_looks_worst(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(many_problems()))
    tab.goto(PAGE)
    rows = tab.get_by_role("region", name="Needs you").get_by_role("listitem")
    critical = ["no majority", "mass deletion"]
    warnings = ["something new", "2 dead letters", "cannot be updated", "away for 3 h", "no host runs it"]
    expect(rows).to_contain_text([*critical, *warnings, "2 conflict copies"])
    labels = rows.get_by_role("img").evaluate_all("icons => icons.map(one => one.alt)")
    assert labels == ["Critical"] * 2 + ["Warning"] * 5 + ["Note"]
    first, *_, last = rows.evaluate_all("rows => rows.map(one => getComputedStyle(one).backgroundColor)")
    assert first != last


def test_the_icon_is_red_exactly_when_the_check_is_critical(agent: ScriptedAgent, tab: Page) -> None:
    tab.goto(PAGE)
    for headline, situation in SITUATIONS.items():
        agent.tell(now(situation))
        expect(tab.get_by_role("heading", level=1)).to_have_text(headline)
        is_critical = judged(now(situation), HOUR, time.time()) is Level.CRITICAL
        assert (tab.locator(".verdict.bad").count(), tab.locator(".needs .bad").count() > 0) == (is_critical,) * 2


def test_every_documented_problem_has_the_severity_of_the_check(tab: Page) -> None:
    table = (Path(__file__).parents[2] / "docs/status.md").read_text().partition("| code | meaning |")[2]
    codes = re.findall(r"`(\w+)`", "".join(re.findall(r"^\|([^|]*)\|", table.partition("\n\n")[0], re.MULTILINE)))
    codes.remove("alone")  # its severity depends on its duration
    assert len(codes) > 20
    tab.goto(PAGE)
    levels = tab.evaluate(
        """async (codes) => {
            const { Severity, severityOf } = await import("./page/severity.js");
            const level = (one) => (one <= Severity.CRITICAL ? 2 : one === Severity.WARNING ? 1 : 0);
            return codes.map(severityOf).map(level);
        }""",
        codes,
    )
    checked = {code: judged(Status(in_sync=True, problems=(ProblemInfo(code),)), HOUR, time.time()) for code in codes}
    assert dict(zip(codes, levels, strict=True)) == checked


def test_busy_files_take_one_row_each(agent: ScriptedAgent, tab: Page, tmp_path: Path) -> None:
    # Given a real change log, in which two files alternate more often than one reply has room for
    log = ChangeLog(tmp_path)

    def change(*paths: bytes) -> None:
        log.note("www", [(Entry(path=TreePath(path), kind=Kind.FILE, author="web2"), None) for path in paths], False)

    change(b"calm.html", *[b"a.log", b"b.log"] * 6000)
    agent.answers[LogQuery] = lambda query: log.read(query.tree, query.since, query.after, fold=query.fold)
    agent.tell(now(WELL))
    tab.goto(PAGE)
    latest = tab.get_by_role("region", name="Latest changes").get_by_role("listitem")
    expect(latest).to_contain_text(["b.log 6,000 changes", "a.log 6,000 changes", "calm.html"])
    # Changes from the event stream are counted once, also if the gate skips some of them
    change(b"b.log", b"a.log", b"a.log")
    expect(latest).to_contain_text(["a.log 6,002 changes", "b.log 6,001 changes", "calm.html"])
    change(*[b"b.log"] * 1500)
    tab.get_by_role("link", name="All changes").click()
    rows = tab.get_by_role("region", name="Changes", exact=True).get_by_role("listitem")
    expect(rows).to_contain_text(["b.log 7,501 changes", "a.log 6,002 changes", "calm.html"])
    expect(rows).to_have_count(3)
    assert_usable_by_all(tab)


def test_the_unfolded_log_of_an_older_agent_is_folded_with_its_renames(agent: ScriptedAgent, tab: Page) -> None:
    at = int(time.time() * 1000)
    changes = []
    for number in (1, 3):
        temporary = b"feed.%d.tmp" % number
        changes.append(ChangeRecord(number, at, "www", temporary, "added"))
        changes.append(ChangeRecord(number + 1, at, "www", b"feed", "moved", source=temporary))
    agent.answers[LogQuery] = lambda query: ChangesTold(tuple(changes) if query.after is None else (), 4)
    tab.goto(f"{PAGE}#changes")
    expect(tab.get_by_role("main").get_by_role("listitem")).to_have_text([re.compile("feed 4 changes")])


def test_a_host_that_lacks_the_same_as_this_one_is_not_green(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(TRANSFER))
    tab.goto(PAGE)
    expect(tab.get_by_role("heading", level=1)).to_have_text("Syncing: 20 %, 2 min 52 s left")
    expect(tab.get_by_role("region", name="Trees")).to_contain_text("web1 and web3 lack 16 changes from web2")
    green = tab.locator("#hosts li:has(img[src*=good]) strong")
    expect(green).to_have_text(["web2"])
    # A sender with 0.2.0 tells neither the whole size nor who lacks it
    unknown = replace(RECEIVING, lacks=(), up_to_date=(), progress=ProgressInfo(10, 20, lower_bound=True))
    agent.tell(now(replace(TRANSFER, trees=(unknown,))))
    expect(tab.get_by_role("heading", level=1)).to_have_text("Syncing")
    expect(tab.get_by_role("region", name="Trees")).to_contain_text("10 B of at least 20 B")
    expect(green).to_have_count(0)
