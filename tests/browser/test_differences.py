"""The paths of a lasting difference in the web UI and the API, with real agents."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.rig.agents import Cluster

from .browsing import PAGE, Gate, browser, check_screen, watched_page
from .test_cluster import HOSTILE, SHOWN, write

pytestmark = [pytest.mark.slow, pytest.mark.root]


def test_the_first_paths_are_named_and_lead_to_what_each_host_has(cluster: Cluster, gate: Gate) -> None:
    a, b, _ = cluster.agents
    write(a, b"index.html", "old")
    cluster.flush()
    assert b.ask("pause", "www").returncode == 0
    for name in (HOSTILE, b"index.html", *(b"page%d.html" % number for number in range(5))):
        write(a, name, "new")
    with browser(a.host) as opened, watched_page(opened) as tab:
        tab.goto(PAGE)
        item = tab.get_by_role("region", name="Needs you").get_by_role("listitem").filter(has_text="differs from web1")
        expect(item.get_by_role("link")).to_have_text([SHOWN, "index.html", "page0.html", "page1.html", "page2.html"])
        expect(item).to_contain_text("index.html other content on web1")
        expect(item.get_by_text("web1: paused on web1 for maintenance")).to_have_count(1)
        expect(item).to_contain_text("To list all paths: l2sync diff www")
        check_screen(tab, "differences")

        ask = "(query) => fetch(`l2sync/v1/diff?${query}`).then(async (got) => [got.status, await got.json()])"
        status, report = tab.evaluate(ask, "path=www&host=web1")
        assert (status, report["result"], len(report["differences"])) == (200, "differs", 7)
        assert tab.evaluate(ask, "host=web2")[1]["result"] == "same"
        assert tab.evaluate(ask, "host=nobody")[0] == 404

        item.get_by_role("link").first.click()
        expect(tab.get_by_role("heading", level=2, name=f"www:{SHOWN}")).to_be_visible()
        tab.go_back()
        assert b.ask("resume", "www").returncode == 0
        expect(tab.get_by_role("heading", level=1)).to_have_text("In sync on 3 of 3 hosts")
        expect(item).to_have_count(0)
