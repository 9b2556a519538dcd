"""The page for people on other hosts, who need a token."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from l2sync.cli.demo.lab import Lab
from tests.unit.cli import screens

from .browsing import Gate, assert_usable_by_all, browser, watched_page
from .scripted import ScriptedAgent

pytestmark = [pytest.mark.slow, pytest.mark.root]


@pytest.fixture
def far(tmp_path: Path) -> Iterator[tuple[Page, str]]:
    """Given a gate that listens for everybody, and a browser on another host. Returns a tab, and the gate's URL."""
    with Lab(hosts=2, addresses=True) as lab, ScriptedAgent(tmp_path / "sock").running() as agent:
        agent.tell(screens.SCREENS["A mass deletion is held"][1])
        Gate(lab.hosts[0], agent.socket, f'listen = ["0.0.0.0:10000"]\ntokens = "{tmp_path}/tokens"\n').start()
        with browser(lab.hosts[1]) as opened, watched_page(opened) as tab:
            yield tab, f"http://{lab.hosts[0].address}:10000/"


def add_token(config: Path, role: str) -> str:
    command = [sys.executable, "-m", "l2sync.cli", "token", "add", "ann", "--role", role, "--config", str(config)]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()[-1]


def test_the_page_asks_for_a_token_once_and_forgets_it_with_the_tab(far: tuple[Page, str], tmp_path: Path) -> None:
    tab, url = far
    tab.goto(url)
    headline = tab.get_by_role("heading", level=1)
    expect(headline).to_have_text("This gate asks for a token")
    assert_usable_by_all(tab)
    tab.get_by_label("Token").fill("a wrong one")
    tab.keyboard.press("Enter")
    expect(tab.get_by_text("doesn't know this token")).to_be_visible()
    token = add_token(tmp_path / "gate.toml", "read")
    tab.get_by_label("Token").fill(token)
    tab.keyboard.press("Enter")
    expect(headline).to_contain_text("Not in sync")
    tab.reload()
    expect(headline).to_contain_text("Not in sync")
    # Who may only read is told so, and nothing is done
    expect(tab.get_by_text("read-only")).to_be_visible()
    expect(tab.get_by_role("button", name="Pause")).to_have_count(0)
    tab.get_by_role("button", name="Restore the files").click()
    expect(tab.get_by_text("this needs the role operate")).to_be_visible()
    other = tab.context.new_page()
    other.goto(url)
    expect(other.get_by_role("heading", level=1)).to_have_text("This gate asks for a token")
    # A token in the address works in an open tab and in a new one, and does not stay there
    for page in (other, tab.context.new_page()):
        page.goto(f"{url}#token={token}")
        expect(page.get_by_role("heading", level=1)).to_contain_text("Not in sync")
        expect(page).to_have_url(url)
