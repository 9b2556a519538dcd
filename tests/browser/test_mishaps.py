"""Answers that come late or not at all, hasty clicks, and names that nobody expects."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, Route, expect

from l2sync.schema.requests import (
    ChangeRecord,
    ChangesTold,
    ConflictCopy,
    ConflictsQuery,
    DecideQuery,
    KeptVersion,
    LogQuery,
    Resolved,
    ResolveQuery,
    Restored,
    RestoreQuery,
    VersionsQuery,
    WhyQuery,
    failure,
    success,
)
from l2sync.schema.status import FailureInfo, RefusalInfo
from tests.rig.agents import wait
from tests.unit.cli import screens

from .browsing import PAGE
from .scripted import ScriptedAgent
from .test_situations import SITUATIONS, hide, now

pytestmark = [pytest.mark.slow, pytest.mark.root]

WELL = "In sync on 3 of 3 hosts"
LONG = "x" * 200


def conflict(name: str) -> ConflictCopy:
    return ConflictCopy("www", "/srv/www", f"{name}.conflict".encode(), 1, 10**18, "web2", name.encode(), "web1", 1, 9)


@pytest.mark.extended
def test_a_hidden_tab_does_not_go_on_saying_in_sync_when_no_answer_comes(agent: ScriptedAgent, tab: Page) -> None:
    # Given a browser that waits 40 times less than usual
    tab.add_init_script(
        "const { timeout } = AbortSignal; AbortSignal.timeout = (ms) => timeout.call(AbortSignal, ms / 40)"
    )
    agent.tell(now(SITUATIONS[WELL]))
    tab.goto(PAGE)
    expect(tab.get_by_role("heading", level=1)).to_have_text(WELL)
    tab.route("**/l2sync/v1/status", lambda route: None)  # as a tunnel whose other end is gone
    hide(tab)
    expect(tab.get_by_role("heading", level=1)).to_have_text("The gate doesn't answer")


def test_an_answer_that_comes_late_does_not_replace_a_newer_one(agent: ScriptedAgent, tab: Page) -> None:
    late: list[Route] = []
    agent.answers[ConflictsQuery] = []
    agent.tell(now(SITUATIONS[WELL]))
    tab.route("**/l2sync/v1/conflicts", lambda route: route.continue_() if late else late.append(route))
    tab.goto(f"{PAGE}#conflicts")
    expect(tab.get_by_role("heading", level=1)).to_have_text(WELL)
    # When the number of conflicts changes before the first answer is here, which tells of an old one
    www = replace(screens.WWW, conflicts=0)
    agent.tell(now(screens.status((screens.WEB2, screens.WEB3), (www, screens.CONF))))
    expect(tab.get_by_role("link", name="Conflicts").locator(".count")).to_have_count(0)
    assert wait(lambda: tab.evaluate("true") and bool(late))  # route handlers run only during calls of Playwright
    tab.wait_for_timeout(1000)
    late[0].fulfill(json=[{"tree": "www", "path": "old", "path_base64": "b2xk", "size": 1, "mtime_ns": 1}])
    tab.wait_for_timeout(1000)
    expect(tab.get_by_text("No conflicts.")).to_be_visible()


def test_a_change_before_the_stream_begins_is_shown(agent: ScriptedAgent, tab: Page) -> None:
    late: list[Route] = []
    agent.answers[LogQuery] = ChangesTold((), 0)
    agent.tell(now(SITUATIONS[WELL]))
    tab.route("**/l2sync/v1/events", lambda route: route.continue_() if late else late.append(route))
    tab.goto(f"{PAGE}#changes")
    assert wait(lambda: tab.evaluate("true") and bool(late))
    tab.wait_for_timeout(500)  # for a request that does not wait for the stream
    change = ChangeRecord(1, 1_800_000_000_000, "www", b"between.html", "added", "web2")
    agent.answers[LogQuery] = lambda query: ChangesTold((change,) if query.after is None else (), 1)
    late[0].continue_()
    expect(tab.get_by_role("link", name="between.html")).to_have_count(1)


def test_the_second_click_of_a_double_one_does_not_answer_the_question(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(screens.SCREENS["A mass deletion is held"][1]))
    tab.goto(PAGE)
    approve = tab.get_by_role("button", name="Delete them on all hosts")
    approve.evaluate(
        """button => {
            button.click();
            const yes = document.querySelector("dialog .danger");
            yes.dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true, detail: 2 }));
        }"""
    )
    expect(tab.get_by_role("dialog")).to_contain_text("781 of 784 entries")
    tab.wait_for_timeout(1000)
    assert agent.asked == [] and tab.get_by_role("dialog").is_visible()


def test_only_what_was_shown_is_approved(agent: ScriptedAgent, tab: Page) -> None:
    told = screens.SCREENS["A mass deletion is held"][1]
    agent.tell(now(told))
    agent.answers[DecideQuery] = success(text="conf: approved on web1")
    tab.goto(PAGE)
    tab.get_by_role("button", name="Delete them on all hosts").click()
    expect(tab.get_by_role("dialog")).to_contain_text("781 of 784 entries")
    # When more files are deleted before the answer
    more = replace(screens.HELD, held=(replace(screens.HELD.held[0], gone=784, text="784 of 784 entries are missing"),))
    agent.tell(now(replace(told, trees=(screens.WWW, more))))
    expect(tab.get_by_text("784 of 784 entries")).to_have_count(1)
    tab.get_by_role("button", name="Delete them", exact=True).click()
    expect(tab.get_by_text("the held deletions have changed meanwhile")).to_be_visible()
    assert agent.asked == []


def test_a_thousand_files_that_cannot_be_settled_do_not_cover_the_page(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(SITUATIONS[WELL]))
    agent.answers[ConflictsQuery] = [conflict(str(number)) for number in range(1000)]
    agent.answers[ResolveQuery] = [
        Resolved("www", "/srv/www", str(number).encode(), failed="No space left on device") for number in range(1000)
    ]
    tab.goto(f"{PAGE}#conflicts")
    tab.get_by_role("button", name="Keep the newest version of each").click()
    tab.get_by_role("button", name="Keep the newest", exact=True).click()
    expect(tab.get_by_text("0 conflicts resolved")).to_be_visible()
    expect(tab.locator("#notices")).to_contain_text("0: No space left on device")
    expect(tab.locator("#notices")).to_contain_text("997 more conflicts")
    assert tab.locator(".notice").count() < 6


def test_all_files_that_fail_are_counted(agent: ScriptedAgent, tab: Page) -> None:
    """Given more than the status names."""
    full = tuple(FailureInfo(f"{number}", "No space left on device", "apply", 12) for number in range(100))
    www = replace(screens.WWW, state="syncing", failing=full, failing_count=5000)
    agent.tell(now(screens.status((screens.WEB2, screens.WEB3), (www,), "www: 5000 entries cannot be updated here")))
    tab.goto(PAGE)
    needs = tab.get_by_role("region", name="Needs you")
    expect(needs).to_contain_text("0 and at least 99 other paths cannot be updated on web1: No space left on device")
    expect(needs).to_contain_text("4,900 more paths")


def test_the_page_says_why_a_version_does_not_come_back(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(SITUATIONS[WELL]))
    agent.answers[VersionsQuery] = [KeptVersion("www", "/srv/www", "a.txt", b"a.txt", "v1", "file", 1, 10**18, 10**18)]
    agent.answers[RestoreQuery] = Restored("www", "/srv/www", (), ((b"a.txt", "No space left on device"),))
    tab.goto(f"{PAGE}#find")
    tab.get_by_role("button", name="Restore a.txt").click()
    expect(tab.get_by_text("a.txt could not be restored: No space left on device")).to_be_visible()


def test_the_choice_of_a_tree_is_shown_as_long_as_it_counts(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(SITUATIONS[WELL]))
    tab.goto(f"{PAGE}#changes")
    tab.get_by_role("combobox", name="Tree").select_option("conf")
    tab.get_by_role("link", name="Overview").click()
    tab.get_by_role("link", name="Changes", exact=True).click()
    expect(tab.get_by_role("combobox", name="Tree")).to_have_value("conf")


@pytest.mark.parametrize("view", ["nothing", "constructor"])
def test_an_address_that_names_no_view_shows_the_overview(agent: ScriptedAgent, tab: Page, view: str) -> None:
    agent.tell(now(SITUATIONS[WELL]))
    tab.goto(f"{PAGE}#{view}")
    expect(tab.get_by_role("heading", level=1)).to_have_text(WELL)


def test_long_names_do_not_make_the_page_wider_than_a_phone(agent: ScriptedAgent, tab: Page) -> None:
    tab.set_viewport_size({"width": 360, "height": 800})
    refused = (RefusalInfo("web2", LONG, "no space for it", 1),)
    www = replace(screens.WWW, state="syncing", refused=refused, warnings=(LONG,), path=f"/srv/{LONG}")
    agent.tell(now(screens.status((screens.WEB2, screens.WEB3), (www,), f"www: web2 does not take {LONG}")))
    agent.answers[ConflictsQuery] = [conflict(LONG)]
    tab.goto(PAGE)
    expect(tab.get_by_role("heading", level=1)).to_have_text("Not in sync: www waits for web2")
    wide = {}
    for view in ("overview", "conflicts", f"find/www:{LONG}"):
        tab.goto(f"{PAGE}#{view}")
        expect(tab.locator("nav [aria-current=page]")).to_have_attribute("href", f"#{view.partition('/')[0]}")
        expect(tab.get_by_text("Asking ")).to_have_count(0)
        wide[view[:9]] = tab.evaluate("document.documentElement.scrollWidth - innerWidth")
    tab.goto(f"{PAGE}#conflicts")
    tab.get_by_role("button", name="Keep this version, by web2").click()
    wide["question"] = tab.get_by_role("dialog").evaluate("one => one.scrollWidth - one.clientWidth")
    assert {view: more for view, more in wide.items() if more > 0} == {}


def test_a_path_in_the_address_may_have_any_character(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(SITUATIONS[WELL]))
    agent.answers[WhyQuery] = failure("outside", "there is no such file")
    tab.goto(f"{PAGE}#find/www:a+b&c#d/%ff")
    expect(tab.get_by_role("heading", level=2, name="Find a file")).to_be_visible()
    expect(tab.get_by_text("there is no such file")).to_be_visible()
    assert [one.where.word for one in agent.asked if isinstance(one, WhyQuery)] == [b"www:a+b&c#d/\xff"]
