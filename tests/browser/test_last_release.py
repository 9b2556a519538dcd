"""The web UI in a cluster with an agent of 0.2.0."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.integration.test_earlier_version import unpack
from tests.rig.agents import Cluster

from .browsing import PAGE, Gate, browser, check_screen, watched_page
from .test_day_to_day import region, write

pytestmark = [pytest.mark.slow, pytest.mark.root]


@pytest.mark.extended
def test_a_host_with_the_last_release_is_named(tmp_path: Path) -> None:
    with Cluster(2, tmp_path / "cluster", more="keep_versions_days = 1\n") as mixed:
        new, old = mixed.agents
        old.code = unpack("dc18690b", tmp_path / "released")
        mixed.start()
        mixed.settle()
        for agent in (old, new):
            write(agent, {"site/index.html": f"of web{agent.number}"})
            mixed.flush()
        Gate(new.host, new.socket).start()
        with browser(new.host) as opened, watched_page(opened) as page:
            page.goto(PAGE)
            expect(page.locator("#hosts img[src*=good]")).to_have_count(2)
            page.goto(f"{PAGE}#find/www:site/index.html")
            expect(region(page, "Earlier versions")).to_contain_text("web1")
            page.get_by_role("link", name="History").click()
            page.get_by_role("listitem").filter(has_text="@web0").get_by_role("link", name="Undo").first.click()
            expect(region(page, "Preview")).to_contain_text("web1")
            expect(region(page, "Cannot be undone")).to_contain_text("site/index.html")
            check_screen(page, "last-release")
