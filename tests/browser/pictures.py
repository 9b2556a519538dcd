"""Takes the pictures of the page in the documents: as root, `python -m tests.browser.pictures [DIRECTORY]`."""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace
from playwright.sync_api import Browser

from l2sync.cli.demo.lab import Lab
from l2sync.schema.status import Status
from tests.unit.cli.screens import HELD, status

from .browsing import PAGE, Gate, browser, picture, watched_page
from .scripted import ScriptedAgent, as_of_now
from .stage import CONF, FULL, MAIL, NOW, PEERS, TRANSFER, WWW, fill

PLACE = Path(__file__).parents[2] / "docs" / "page"


@dataclass(frozen=True, slots=True)
class Picture:
    """What to take a picture of."""

    name: str
    status: Status
    view: str = "overview"
    dark: bool = False
    width: int = 1100
    clicks: tuple[str, ...] = ()


def pictures() -> Iterator[Picture]:
    """All pictures."""
    well = status(PEERS, (WWW, CONF, MAIL))
    held = status(PEERS, (WWW, HELD, MAIL), f"conf: {HELD.paused_reason}")
    gone = replace(PEERS[3], state="offline", rtt_ms=None, in_sync=None, since=NOW - 9000)
    behind = [replace(peer, in_sync=False, trees_in_sync=("conf",)) for peer in PEERS[:3]]
    yield Picture("in-sync", well)
    yield Picture("in-sync-dark", well, dark=True)
    yield Picture("held", held)
    yield Picture("full-disk", status((*behind, gone), (FULL, CONF), "www: 2 entries cannot be updated here"))
    yield Picture("conflicts", well, "conflicts", clicks=("Show the diff",))
    yield Picture("transfer", TRANSFER)
    yield Picture("history", well, "history")
    yield Picture("preview", well, "history", clicks=("Undo", "Diff"))
    yield Picture("find", well, "find/www:index.html")


def take(agent: ScriptedAgent, opened: Browser, wanted: Picture, place: Path) -> None:
    """Take one picture."""
    named = replace(wanted.status, cluster="web", node=replace(wanted.status.node, version=PEERS[0].version))
    agent.tell(as_of_now(named, NOW, time.time()))
    with watched_page(opened, wanted.dark, wanted.width) as tab:
        tab.goto(f"{PAGE}#{wanted.view}")
        tab.locator("main").wait_for()
        for text in wanted.clicks:
            tab.get_by_text(text, exact=True).first.click()
        tab.wait_for_timeout(1500)  # for the quorum and the changes, which come a little later
        picture(tab, place / f"{wanted.name}.png")


def main() -> None:
    place = Path(sys.argv[1]) if len(sys.argv) > 1 else PLACE
    place.mkdir(exist_ok=True)
    with (
        Lab(hosts=1) as lab,
        tempfile.TemporaryDirectory() as run,
        ScriptedAgent(Path(run) / "sock").running() as agent,
    ):
        fill(agent)
        Gate(lab.hosts[0], agent.socket).start()
        with browser(lab.hosts[0]) as opened:
            for one in pictures():
                take(agent, opened, one, place)


if __name__ == "__main__":
    main()
