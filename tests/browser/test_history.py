"""The history and its previews, in situations that real agents are seldom in."""

from __future__ import annotations

import time

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, expect

from l2sync.schema.browse import FileContent, PreviewContentQuery
from l2sync.schema.history import Deployment, DeploymentsQuery, RestoreBeforeQuery, RestorePlan, RestoreStep, UndoQuery
from l2sync.schema.requests import failure
from tests.unit.cli.screens import status

from .browsing import PAGE, check_screen
from .scripted import ScriptedAgent
from .stage import NOW, PEERS, WWW

pytestmark = [pytest.mark.slow, pytest.mark.root]


def restores(agent: ScriptedAgent) -> list[tuple[bytes, float, bool]]:
    return [(one.where.word, one.before, one.dry_run) for one in agent.asked if isinstance(one, RestoreBeforeQuery)]


@pytest.mark.extended
def test_a_long_plan_begins_with_what_is_lost(agent: ScriptedAgent, tab: Page) -> None:
    steps = [RestoreStep(b"site/p%d.php" % number, "replace", "file", 900, "web2") for number in range(10_000)]
    steps += [
        RestoreStep(b"site/<b>new", "delete", "file"),
        RestoreStep(b"z" * 200, "create", "file", error="no host keeps it"),
    ]
    agent.tell(status(PEERS, (WWW,)))
    agent.answers[DeploymentsQuery] = [
        Deployment("www", "web2", NOW * 1000 + 250, NOW * 1000 + 900, b"a", {"added": 1}, ())
    ]
    agent.answers[RestoreBeforeQuery] = RestorePlan("www", b"site", NOW, "1", tuple(steps), ("web5 runs 0.2.0",))
    tab.goto(f"{PAGE}#history")
    tab.get_by_role("link", name="Restore tree to before this").click()
    expect(tab.get_by_role("region", name="Cannot be restored")).to_contain_text("no host keeps it")
    rows = tab.get_by_role("region", name="Steps").get_by_role("listitem")
    expect(rows).to_have_count(50)
    expect(rows.first).to_have_text("deletesite/<b>newDiff")
    check_screen(tab, "long-plan")
    tab.get_by_role("button", name="Next").click()
    expect(rows.first).to_contain_text("p49.php")
    tab.get_by_role("button", name="Restore on all hosts").click()
    expect(tab.get_by_role("dialog").locator("p")).to_contain_text(
        ["10,000 to replace", "later changes", "1 path cannot", "web5 runs"]
    )
    tab.get_by_role("button", name="Cancel").click()
    assert restores(agent) == [(b"www", NOW + 0.25, True)]


def test_uploads_hide_no_deployment_and_each_kind_is_marked(agent: ScriptedAgent, tab: Page) -> None:
    first = Deployment("www", "web2", NOW * 1000, NOW * 1000, b"site", {"changed": 1}, (b"site/a",), user="root")
    upload = replace(first, user="www-data", directory=b"uploads/2027", paths=(b"uploads/2027/a.pdf",))
    deployments = [
        replace(first, id="aaaaaa", kind="lock", label="release <b>43"),
        replace(first, id="bbbbbb", kind="undo", undoes="aaaaaa", partial=True),
        replace(first, id="cccccc", kind="restore", label="to 14:05", unfinished=True),
        *(replace(upload, id=f"u{number:05}") for number in range(200)),
    ]
    agent.tell(status(PEERS, (WWW,)))
    agent.answers[DeploymentsQuery] = deployments
    step = RestoreStep(b"site/\xff\xfb>", "replace", "file")
    agent.answers[UndoQuery] = [RestorePlan("www", b"site", NOW, "1", (step,), undone=deployments[2])]
    agent.answers[PreviewContentQuery] = [FileContent(), FileContent(withheld="private")]
    tab.goto(f"{PAGE}#history")
    rows = tab.get_by_role("region", name="History").get_by_role("listitem")
    expect(rows).to_have_count(7)
    marks = ["197 earlier deployments by www-data@web2", "restore to 14:05 interrupted", "undo of aaaaaa"]
    expect(rows).to_contain_text([*marks, "root@web2 release <b>43 partly undone by bbbbbb"])
    check_screen(tab, "busy-history")
    tab.get_by_role("button", name="197 earlier").click()
    expect(rows.last).to_have_text("Show older deployments")
    tab.reload()
    tab.get_by_role("link", name="Undo cccccc").click()
    tab.get_by_role("button", name="Diff of site/").click()
    expect(tab.get_by_role("region", name="Steps")).to_contain_text("not every user of web1 may read it")
    undo, diff = (query for query in agent.asked if isinstance(query, UndoQuery | PreviewContentQuery))
    assert undo == UndoQuery("cccccc", "www", dry_run=True) and not restores(agent)
    assert (diff.where.word, diff.undo) == (b"www:site/\xff\xfb>", "cccccc")


def test_a_time_before_the_history_is_refused_with_the_reason(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(status(PEERS, (WWW,)))
    agent.answers[RestoreBeforeQuery] = failure("failed", "the history begins later")
    tab.goto(f"{PAGE}#history")
    tab.get_by_label("Directory or file").fill(f"{WWW.path}/café")
    tab.get_by_label("As it was before").fill("2020-02-03T04:05:06")
    tab.get_by_role("button", name="Preview").click()
    expect(tab.get_by_role("region", name="Preview")).to_contain_text("the history begins later")
    assert restores(agent) == [("www:café".encode(), time.mktime((2020, 2, 3, 4, 5, 6, 0, 0, -1)), True)]
