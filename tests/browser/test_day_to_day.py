"""Routine jobs in the web UI of real agents: diffs, search, transfers, restores and set-up.

With L2SYNC_SCREENSHOTS set to a directory, each checked screen is saved there, for a desktop and a phone.
"""

from __future__ import annotations

import os
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from l2sync.agent.config.file import load_config
from l2sync.schema.requests import FlushQuery, ReloadQuery, RescanQuery
from tests.rig.agents import Agent, Cluster

from .browsing import PAGE, Gate, browser, check_screen, watched_page

pytestmark = [pytest.mark.slow, pytest.mark.root]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Given three hosts with the options of `init`, and trees that all users can reach."""
    with tempfile.TemporaryDirectory() as place:
        os.chmod(place, 0o755)
        with Cluster(3, Path(place), more='keep_versions_days = 1\nconflicts = "aside"\n') as made:
            made.start()
            made.settle()
            yield made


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


def write(agent: Agent, files: dict[str, str]) -> None:
    for name, text in files.items():
        (agent.tree / name).parent.mkdir(exist_ok=True)
        (agent.tree / name).write_text(text)


def end_deployments(cluster: Cluster) -> None:
    for agent in cluster.agents:
        agent.request(FlushQuery(ends_deployment=True))


def assert_all_have(cluster: Cluster, directory: str, files: dict[str, str]) -> None:
    cluster.flush()
    for agent in cluster.agents:
        assert {f"{directory}/{one.name}": one.read_text() for one in (agent.tree / directory).iterdir()} == files


def region(tab: Page, name: str) -> Locator:
    return tab.get_by_role("region", name=name)


def confirm(tab: Page, verb: str) -> None:
    tab.get_by_role("button", name=f"{verb} on all hosts").click()
    tab.get_by_role("dialog").get_by_role("button", name=verb).click()


def run_shown(agent: Agent, part: Locator) -> str:
    """Run the command that a part of the page shows, as if pasted into a shell on the agent's host."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "L2SYNC_SOCKET": str(agent.socket)}
    line = part.locator(".command code").inner_text()
    done = agent.host.run(["bash", "-c", line], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line}: {done.stderr}"
    return str(done.stdout)


def test_a_conflict_has_a_diff_unless_it_is_private(cluster: Cluster, tab: Page) -> None:
    first, second, _ = cluster.agents
    private = os.fsdecode(b"it's $HOME\xff.key")
    cluster.lab.split(second.host)
    for agent in (second, first):
        page = f"<h1>Grüße</h1>\n\t<script>alert({agent.number})</script>\n<p>The end</p>\n"
        (agent.tree / private).touch(0o600)
        write(agent, {"index.html": page, private: f"secret {agent.number}\n"})
        assert agent.request(RescanQuery()).ok
    cluster.lab.split()
    tab.goto(f"{PAGE}#conflicts")
    expect(tab.get_by_role("article")).to_have_count(2)
    page_conflict, key_conflict = tab.get_by_role("article").all()
    page_conflict.get_by_role("button", name="Show the diff").click()
    lines = tab.get_by_role("group", name="Differences").locator("div")
    expect(lines).to_contain_text(["@@", "<h1>Grüße</h1>", "-⇥ <script>alert(0)", "+⇥ <script>alert(1)", "The end"])
    check_screen(tab, "diff")
    key_conflict.get_by_role("button", name="Show the diff").click()
    expect(key_conflict).to_contain_text("not every user of web0 may read it")
    assert "secret" not in tab.content()
    assert "+secret 1" in run_shown(first, key_conflict)
    status = tab.evaluate("fetch('l2sync/v1/conflicts/diff?path=www:index.html').then(reply => reply.status)")
    assert status == 409, "only a conflict copy can be named"


def test_a_search_leads_to_a_version_that_another_host_keeps(cluster: Cluster, tab: Page) -> None:
    first = cluster.agents[0]
    write(first, {"docs/Report.txt": "good", "docs/old-report.txt": "old"})
    cluster.flush()
    write(first, {"docs/Report.txt": "spoiled"})
    (first.tree / "docs/old-report.txt").unlink()
    cluster.flush()
    tab.goto(f"{PAGE}#find")
    tab.get_by_role("textbox", name="Name or path").fill("report")
    tab.keyboard.press("Enter")
    expect(region(tab, "Matches").get_by_role("listitem")).to_contain_text(["Report.txt", "deletedwww:docs/old-report"])
    check_screen(tab, "search")
    tab.get_by_role("link", name="docs/Report.txt").click()
    expect(region(tab, "Earlier versions")).to_contain_text("kept on web1 and web2")
    check_screen(tab, "versions")
    tab.get_by_role("button", name="Restore docs/Report.txt").click()
    expect(tab.get_by_text("is restored on all hosts")).to_be_visible()
    assert_all_have(cluster, "docs", {"docs/Report.txt": "good"})


def test_an_undo_reverts_one_deployment_and_leaves_later_changes(cluster: Cluster, tab: Page) -> None:
    first, second, third = cluster.agents
    page = "<?php\n$title = 'Shop';\n$currency = '%s';\nrender($title);\n"
    good = {"shop/index.php": page % "EUR", "shop/cart.php": "cart 1\n", "shop/old.css": "old\n"}
    write(second, good)
    cluster.flush()
    script = 'printf %s "$1" >index.php; echo cart 2 >cart.php; echo new >new.css; rm old.css'
    deploy = ["sh", "-c", f"cd {first.tree}/shop; {script}", "sh", page % "USD"]
    assert first.ask("lock", "-m", "release 43", str(first.tree / "shop"), "--", *deploy).returncode == 0
    cluster.flush()
    later = {"shop/order.pdf": "order", "shop/cart.php": "hotfix\n"}
    write(third, later)
    cluster.flush()
    tab.goto(f"{PAGE}#history")
    rows = region(tab, "History").get_by_role("listitem")
    release = rows.filter(has_text="release 43").last
    expect(release).to_contain_text("root@web0")
    name = release.locator("code").first.inner_text()
    release.get_by_role("link", name=f"Undo {name}").click()
    expect(region(tab, "Preview")).to_contain_text("1 to delete, 1 to bring back, 1 to replace")
    expect(region(tab, "Changed since")).to_contain_text(re.compile("shop/cart.php.*changed on web2"))
    tab.get_by_role("button", name="Diff of shop/index.php").click()  # only the other hosts keep that version
    lines = tab.get_by_role("group", name="Differences").locator("div")
    expect(lines).to_contain_text(["-$currency = 'USD';", "+$currency = 'EUR';"])
    check_screen(tab, "undo")
    confirm(tab, "Undo")
    expect(region(tab, "Partly undone")).to_contain_text("shop/cart.php was changed since")
    assert_all_have(cluster, "shop", good | later)
    tab.get_by_role("link", name="Preview with force").click()
    expect(region(tab, "Preview")).to_contain_text(re.compile("1 to replace.*With force"))
    confirm(tab, "Undo")
    expect(region(tab, "Undone")).to_contain_text("1 replaced")
    assert_all_have(cluster, "shop", later | good)
    tab.get_by_role("link", name="Undo this undo").click()
    confirm(tab, "Undo")
    expect(region(tab, "Undone")).to_contain_text("1 replaced")
    assert_all_have(cluster, "shop", good | later)
    tab.get_by_role("link", name="Back to the history").click()
    expect(rows.filter(has_text=f"undo of {name}")).to_have_count(2)
    expect(release).to_contain_text("undone by")
    check_screen(tab, "history-of-undos")


def test_a_tree_is_restored_to_a_time_and_that_is_undone(cluster: Cluster, tab: Page) -> None:
    first, second, third = cluster.agents
    good = {f"site/p{number}.php": f"good {number}" for number in range(1, 31)}
    bad = {f"site/p{number}.php": f"broken {number}" for number in range(30)}
    end_deployments(cluster)
    write(second, good)
    cluster.flush()
    tab.goto(f"{PAGE}#history")
    rows = region(tab, "History").get_by_role("listitem")
    expect(rows.filter(has_text="www:site")).to_be_visible()
    write(third, bad)
    (third.tree / "site/p30.php").unlink()
    cluster.flush()
    expect(rows.first).to_contain_text(re.compile("web2.*www:site.*changed.*added.*deleted"))
    check_screen(tab, "history")
    rows.first.get_by_role("link", name="Restore tree to before this").click()
    expect(region(tab, "Preview")).to_contain_text("also removes all later changes")
    tab.get_by_role("button", name="Diff of site/p30.php").click()
    expect(tab.get_by_role("group", name="Differences")).to_contain_text("+good 30")
    expect(region(tab, "Preview")).to_contain_text("1 to delete, 1 to bring back, 29 to replace")
    check_screen(tab, "preview")
    # A file that the preview has not shown is not deleted
    late = {"site/late.php": "late"}
    write(first, late)
    cluster.flush()
    confirm(tab, "Restore")
    expect(tab.get_by_text("files have changed since the preview")).to_be_visible()
    expect(region(tab, "Preview")).to_contain_text("2 to delete")
    assert_all_have(cluster, "site", bad | late)
    confirm(tab, "Restore")
    expect(region(tab, "Restored")).to_contain_text("2 deleted, 1 brought back, 29 replaced")
    assert_all_have(cluster, "site", good)
    tab.get_by_role("link", name="Undo this restore").click()
    confirm(tab, "Undo")
    expect(region(tab, "Undone")).to_contain_text("1 deleted, 2 brought back, 29 replaced")
    assert_all_have(cluster, "site", bad | late)


@pytest.mark.extended
def test_hosts_that_lack_files_are_not_green(cluster: Cluster, tab: Page) -> None:
    sender = cluster.agents[1]
    sender.configure(max_rate="2Mbit")
    sender.request(ReloadQuery())
    (videos := sender.place / "videos").mkdir()
    for number in range(20):
        (videos / f"clip{number}.mp4").write_bytes(os.urandom(2 << 20))
    tab.goto(PAGE)
    videos.rename(sender.tree / "videos")
    hosts = region(tab, "Hosts").get_by_role("listitem")
    try:
        expect(region(tab, "Trees")).to_contain_text(re.compile("of 40.0 MiB.*left"))
        expect(hosts).to_contain_text(
            [re.compile(one) for one in ("^web0.*lacks.*web1", "^web2.*lacks.*web1", "all changes")]
        )
        expect(hosts.locator("img[src*=good]")).to_have_count(1)
        check_screen(tab, "transfer")
        tab.get_by_role("button", name="more files").click()
        expect(tab.get_by_role("list", name="Pending files of www")).to_contain_text("videos/clip9.mp4")
    finally:
        sender.configure(max_rate=None)
        sender.request(ReloadQuery())
    expect(hosts.locator("img[src*=good]")).to_have_count(3)


@pytest.mark.extended
def test_a_setting_of_the_cluster_is_set_and_unset(cluster: Cluster, tab: Page) -> None:
    first = cluster.agents[0]
    assert first.ask("quorum", "start").returncode == 0
    tab.goto(f"{PAGE}#setup")
    settings = region(tab, "Settings of the cluster")
    settings.get_by_label("Name").fill("l2sync/max_rate")
    settings.get_by_label("Value").fill("200Mbit")
    tab.keyboard.press("Enter")
    expect(settings).to_contain_text("l2sync/max_rate = 200Mbit")
    assert first.ask("setting", "get", "l2sync/max_rate").stdout.strip() == "200Mbit"
    settings.get_by_role("button", name="Unset").click()
    tab.get_by_role("dialog").get_by_role("button", name="Unset").click()
    expect(settings).to_contain_text("None is set")


@pytest.mark.extended
def test_a_new_pattern_keeps_the_configured_ones(cluster: Cluster, tab: Page) -> None:
    first = cluster.agents[0]
    original = first.config.read_text()
    first.config.write_text(original.replace("[[tree]]", '[[tree]]\nprivileged = false\nignore = [".env"]'))
    try:
        tab.goto(f"{PAGE}#setup")
        tab.get_by_role("button", name="Reload the configuration").click()
        expect(region(tab, "Ignore rules")).to_contain_text("on each host")
        tab.get_by_label("New pattern").fill('"-x" *.log')
        run_shown(first, region(tab, "Ignore rules"))
        assert load_config(first.config).trees[0].ignore == (".env", '"-x" *.log')
    finally:
        first.config.write_text(original)
        first.request(ReloadQuery())


@pytest.mark.extended
def test_the_commands_of_the_setup_work_as_shown(cluster: Cluster, tab: Page) -> None:
    first, second, _ = cluster.agents
    write(first, {".l2syncignore": "*.tmp"})
    tab.goto(f"{PAGE}#setup")
    tab.get_by_label("New pattern").fill("ann's *.log")
    run_shown(first, region(tab, "Ignore rules"))
    tab.reload()
    expect(tab.get_by_role("group", name="Current rules").locator("div")).to_have_text(["*.tmp", "ann's *.log"])
    tree, configuration = region(tab, "Add a tree"), region(tab, "Change the configuration")
    tree.get_by_label("Name").fill("conf")
    tree.get_by_label("Directory").fill(str(second.place / "my conf"))
    configuration.get_by_label("Key").fill("tree.www.exclude")
    configuration.get_by_label("Value").fill('["media/"]')
    expect(region(tab, "Current configuration of web0")).to_contain_text(f"Tree www {first.tree}")
    expect(region(tab, "Current configuration of web0")).to_contain_text("Hosts: web0, web1 and web2")
    check_screen(tab, "setup")
    tree.get_by_role("button", name="Copy").click()
    tab.get_by_label("New pattern").press("Control+V")
    expect(tab.get_by_label("New pattern")).to_have_value(f"l2sync tree add conf '{second.place}/my conf'")
    run_shown(second, tree)
    for agent in (first, second):
        run_shown(agent, configuration)
    tab.get_by_role("link", name="Overview").click()
    expect(region(tab, "Trees")).to_contain_text(re.compile("without media/.*confnot on this host.*tree add conf"))
    expect(region(tab, "Hosts").get_by_role("listitem").filter(has_text="web1")).to_contain_text(
        "in sync, without media/"
    )
    check_screen(tab, "parts")
