"""What the page says in each situation, and that everybody can read and use it."""

from __future__ import annotations

import re
import time

import pytest
from msgspec.structs import replace
from playwright.sync_api import Browser, Page, expect

from l2sync.schema.events import Event, EventsTold, SubscribeQuery
from l2sync.schema.overlay import SegmentsQuery
from l2sync.schema.queues import QueueInfo
from l2sync.schema.requests import DecideQuery, success
from l2sync.schema.status import ExcludedInfo, FailureInfo, ProblemInfo, RefusalInfo, SegmentInfo, Status
from tests.unit.cli import screens

from .browsing import PAGE, PATIENCE_MS, assert_usable_by_all, watched_page
from .scripted import ScriptedAgent, as_of_now

pytestmark = [pytest.mark.slow, pytest.mark.root]

FULL = FailureInfo("video.mp4", "No space left on device", "apply", 12)
FAILING = replace(screens.WWW, state="syncing", pending=1, failing=(FULL,), failing_count=1)
SITUATIONS = {
    "In sync on 3 of 3 hosts": screens.status((screens.WEB2, screens.WEB3), (screens.WWW, screens.CONF)),
    "In sync on 2 of 3 hosts": screens.status((screens.WEB2, screens.GONE), (screens.CONF,)),
    "Syncing: 53 %, 4 s left": screens.SCREENS["A large file is being sent, and a node is away"][1],
    "Not in sync: conf waits for your decision on a mass deletion": screens.SCREENS["A mass deletion is held"][1],
    "Not in sync: www cannot update 1 file": screens.status(
        (screens.WEB2, screens.WEB3), (FAILING,), "www: 1 entry cannot be updated here"
    ),
    "Not in sync: www waits for web2": screens.status(
        (replace(screens.WEB2, in_sync=False), screens.WEB3),
        (replace(screens.WWW, state="syncing", refused=(RefusalInfo("web2", "video.mp4", "no space for it", 1),)),),
        "www: web2 does not take video.mp4: no space for it",
    ),
    "Not in sync: www differs from web2": screens.SCREENS["A difference lasts"][1],
    "www is paused on web2": screens.status(
        (screens.WEB2, screens.WEB3),
        (replace(screens.WWW, state="partial", excluded=(ExcludedInfo("web2", "paused on web2", paused=True),)),),
        "www: paused on web2",
    ),
    "Not in sync: www has different options on web2": screens.status(
        (screens.WEB2, screens.WEB3),
        (replace(screens.WWW, state="partial", excluded=(ExcludedInfo("web2", "not synced with web2"),)),),
        "www: not synced with web2",
    ),
    "In sync on 2 of 4 hosts": screens.status(
        (screens.WEB2, screens.GONE, replace(screens.WEB3, name="web4")), (replace(screens.WWW, missing_on=("web4",)),)
    ),
    "Not shared: no other host has ww, but web2 has www": screens.SCREENS["A tree's name is mistyped"][1],
    "Alone: another host uses a different cluster key": screens.status(
        (screens.GONE,), (screens.WWW,), segment=SegmentInfo(other_key=True)
    ),
    "www has not joined the cluster yet": screens.status(
        (screens.GONE,), (replace(screens.WWW, state="joining"),), "www: has not joined the cluster yet"
    ),
    "Alone: no other host is online": screens.SCREENS["No other node is online"][1],
}


def now(status: Status) -> Status:
    return as_of_now(status, screens.NOW, time.time())


@pytest.mark.parametrize("headline", SITUATIONS)
def test_one_sentence_tells_the_situation(agent: ScriptedAgent, tab: Page, headline: str) -> None:
    agent.tell(now(SITUATIONS[headline]))
    tab.goto(PAGE)
    expect(tab.get_by_role("heading", level=1)).to_have_text(headline)
    assert tab.title().startswith(headline)


def test_workloads_without_a_majority_come_first(agent: ScriptedAgent, tab: Page) -> None:
    alone = screens.SCREENS["No other node is online"][1]
    problems = (*alone.problems, ProblemInfo("majority", "shop stopped: no majority"))
    agent.tell(now(replace(alone, problems=problems, workloads=(replace(screens.SHOP, state="stopped: no majority"),))))
    tab.goto(PAGE)
    expect(tab.get_by_role("heading", level=1)).to_have_text("shop stopped: no majority")
    expect(tab.locator("ul.needs li").first).to_contain_text("shop stopped: no majority")
    expect(tab.get_by_text("stopped: no majority, last on web2")).to_be_visible()


def test_a_button_resumes_a_tree_that_is_paused_here(agent: ScriptedAgent, tab: Page) -> None:
    paused = replace(screens.WWW, state="paused", paused_reason="paused for maintenance", paused_until=0)
    agent.tell(now(screens.status((screens.WEB2,), (paused,), "www: paused for maintenance")))
    tab.goto(PAGE)
    with tab.expect_request("**/resume") as request:
        tab.get_by_role("region", name="Needs you").get_by_role("button", name="Resume").click()
    assert request.value.post_data_json == {"tree": "www"}


def test_the_page_follows_the_agent_without_a_click(agent: ScriptedAgent, tab: Page) -> None:
    tab.goto(PAGE)
    for headline, status in SITUATIONS.items():
        agent.tell(now(status))
        expect(tab.get_by_role("heading", level=1)).to_have_text(headline)


@pytest.mark.parametrize(("dark", "width"), [(False, 1280), (True, 1280), (False, 360)])
@pytest.mark.extended
def test_everybody_can_use_it(agent: ScriptedAgent, opened: Browser, dark: bool, width: int) -> None:
    with watched_page(opened, dark, width) as tab:
        tab.goto(PAGE)
        for headline, status in SITUATIONS.items():
            agent.tell(now(status))
            expect(tab.get_by_role("heading", level=1)).to_have_text(headline)
            assert_usable_by_all(tab)
        for view in ("Conflicts", "Find a file", "Changes", "Events"):
            tab.get_by_role("navigation").get_by_role("link", name=view).click()
            expect(tab.get_by_role("heading", level=2, name=view)).to_be_visible()
            assert_usable_by_all(tab)
            assert tab.evaluate("document.documentElement.scrollWidth <= innerWidth"), "it is wider than the screen"


@pytest.mark.parametrize(
    "attack",
    [
        "document.body.innerHTML = '<b>markup</b>'",
        "document.body.insertAdjacentHTML('beforeend', '<b>markup</b>')",
        "document.body.append(Object.assign(document.createElement('script'), { text: 'alert(1)' }))",
    ],
)
def test_the_browser_refuses_to_make_markup_or_scripts_of_text(
    agent: ScriptedAgent, opened: Browser, attack: str
) -> None:
    tab = opened.new_page()
    tab.set_default_timeout(PATIENCE_MS)
    tab.goto(PAGE)
    tab.get_by_role("heading", level=1).wait_for()
    code = f"() => {{ try {{ {attack}; return 'done'; }} catch (error) {{ return error.name; }} }}"
    assert tab.evaluate(code) == "TypeError"
    tab.context.close()


@pytest.mark.extended
def test_a_browser_may_have_many_tabs_with_the_page(agent: ScriptedAgent, opened: Browser) -> None:
    # Given more tabs than a browser has connections to one host
    agent.tell(now(SITUATIONS["In sync on 3 of 3 hosts"]))
    with watched_page(opened) as first:
        tabs = [first, *(first.context.new_page() for _ in range(7))]
        for tab in tabs:
            tab.goto(PAGE)
            expect(tab).to_have_title(re.compile("^In sync on 3 of 3"))
            hide(tab)
        # Then those that nobody sees tell the situation by their titles, a little later
        agent.tell(now(SITUATIONS["Alone: no other host is online"]))
        for tab in tabs:
            expect(tab).to_have_title(re.compile("^Alone"))


def hide(tab: Page) -> None:
    """Let a tab believe that another one is before it. In a browser without a screen, all are seen."""
    tab.evaluate("Object.defineProperty(document, 'hidden', { value: true })")
    tab.evaluate("document.dispatchEvent(new Event('visibilitychange'))")


def test_a_held_deletion_is_approved_by_keyboard_alone(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(screens.SCREENS["A mass deletion is held"][1]))
    agent.answers[DecideQuery] = success(text="conf: approved on web1")
    tab.goto(PAGE)
    approve = tab.get_by_role("button", name="Delete them on all hosts")
    expect(approve).to_be_visible()
    for _ in range(20):
        tab.keyboard.press("Tab")
        if approve.evaluate("button => button === document.activeElement"):
            break
    tab.keyboard.press("Enter")
    # First it asks, and says what would be deleted
    expect(tab.get_by_role("dialog")).to_contain_text("781 of 784 entries")
    assert_usable_by_all(tab)
    tab.keyboard.press("Escape")
    expect(approve).to_be_focused()
    tab.evaluate("new Promise(requestAnimationFrame)")  # the dialog's close event comes with the next frame
    assert agent.asked == []
    tab.keyboard.press("Enter")
    expect(tab.get_by_role("dialog")).to_be_visible()
    tab.keyboard.press("Tab")
    tab.keyboard.press("Enter")
    expect(tab.get_by_text("conf: approved on web1")).to_be_visible()
    (query,) = [one for one in agent.asked if isinstance(one, DecideQuery)]
    assert query.where.word == b"conf"


def test_queues_tell_what_waits_and_what_has_failed(agent: ScriptedAgent, tab: Page) -> None:
    at = int(time.time())
    tab.add_init_script(f"Date.now = () => {at * 1000}")
    queues = (
        QueueInfo(100, "mails"),
        QueueInfo(101, "builds", waiting=1, held=2, oldest=at - 90),
        QueueInfo(120, waiting=3, dead=1, oldest=at - 7300),
    )
    agent.tell(replace(now(SITUATIONS["In sync on 3 of 3 hosts"]), queues=queues))
    tab.goto(PAGE)
    rows = tab.get_by_role("region", name="Message queues").get_by_role("listitem")
    expect(rows).to_have_text(
        [
            re.compile("120.*3 messages wait, 1 message failed.*oldest: 2 h.*l2sync queue recv --dead 120"),
            re.compile("builds.*1 message waits, 2 messages in progress.*oldest: 90 s"),
            re.compile("mails.*empty"),
        ]
    )
    assert_usable_by_all(tab)


def test_a_segment_that_is_not_joined_stands_out_with_the_remedy(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(SITUATIONS["In sync on 3 of 3 hosts"]))
    agent.answers[SegmentsQuery] = screens.APART
    tab.goto(PAGE)
    rows = tab.get_by_role("region", name="Segments").get_by_role("listitem")
    expect(rows).to_have_text(
        [
            re.compile("rack3: its bridge web7 can't be heard; if it runs, let 10.0.3.7:5557 through"),
            re.compile("rack1.*bridge web1.*2 stand-bys: web2 and web3"),
            re.compile("rack2.*bridge web4.*40.2 ms.*1.2 GiB sent, 13.4 MiB received"),
            re.compile("rack3.*bridge web7"),
        ]
    )
    assert_usable_by_all(tab)


def test_events_tell_what_has_happened_without_a_click(agent: ScriptedAgent, tab: Page) -> None:
    at = int(time.time() * 1000)
    before = Event(7, at - 60_000, "peer", "web3 is offline", subject="web3", state="offline")
    agent.answers[SubscribeQuery] = lambda query: EventsTold((before,) if query.after == 0 else (), 7)
    tab.goto(f"{PAGE}#events")
    rows = tab.get_by_role("region", name="Events").get_by_role("listitem")
    expect(rows).to_have_text([re.compile("web3 is offline")])
    later = Event(8, at, "peer", "web3 is online", subject="web3", state="online")
    batch = Event(9, at, "batch", "www: index.html has changed", "www", paths=(b"index.html",))
    # The page shows nothing before the gate has asked for events, so the gate follows from 7 at the latest.
    journal = (before, later, batch)
    agent.answers[SubscribeQuery] = lambda query: EventsTold(
        tuple(one for one in journal if query.after is not None and one.number > query.after), 9
    )
    expect(rows).to_have_text([re.compile("web3 is online"), re.compile("web3 is offline")])
