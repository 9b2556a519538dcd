"""The status as people see it: it fits, and says each thing once."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from rich.console import Console

from l2sync.cli.status.tables import render_status
from l2sync.cli.status.watch import Fitted
from l2sync.node.tree.path_failures import entries_text
from l2sync.schema.events import Event
from l2sync.schema.queues import QueueInfo
from l2sync.schema.status import FailureInfo, HeldInfo, PeerInfo, Status
from l2sync.schema.wording import amount, count, date_time, headway

from .screens import GONE, HELD, LOSS, NOW, SCREENS, WEB2, WWW, screen, status


@pytest.mark.parametrize("width", [80, 120])
@pytest.mark.parametrize("title", SCREENS)
def test_every_screen_fits_and_has_no_tall_cells(title: str, width: int) -> None:
    told = SCREENS[title][1]
    lines = screen(told, width)
    assert max(map(len, lines)) <= width
    table = lines[lines.index("trees") + 2 :]
    assert [line.split()[0] for line in table[: len(told.trees)]] == [tree.name for tree in told.trees]


def test_why_something_is_held_is_said_once() -> None:
    text = " ".join(" ".join(screen(SCREENS["A mass deletion is held"][1], 80)).split())
    assert text.count("781 of 784") == 1 and text.count("l2sync approve conf") == 1 and LOSS[-20:] in text


def test_who_was_last_heard_of_before_the_start_is_shown_too() -> None:
    told = status((WEB2, GONE), (WWW,))
    (line,) = [line for line in screen(replace(told, peers=(WEB2,)), 80) if line.startswith("web3")]
    assert "away" in line and "07:00" in line


def test_a_disk_with_little_room_is_told_and_how_much_there_is_to_who_asks_for_all() -> None:
    roomy, full = (
        replace(WWW, disk_free=10 << 30, disk_size=40 << 30),
        replace(WWW, disk_free=1 << 30, disk_size=40 << 30),
    )
    assert not any("free" in line for line in screen(status((WEB2,), (roomy,)), 80))
    assert "www  only 1.0 GiB of 40.0 GiB are free on its file system" in screen(status((WEB2,), (full,)), 80)
    assert "free space: www 10.0 GiB of 40.0 GiB" in screen(status((WEB2,), (roomy,)), 80, verbose=True)


def test_many_neglected_queues_take_one_line() -> None:
    queues = tuple(QueueInfo(number, dead=1) for number in range(1, 9))
    lines = screen(replace(status((WEB2,), (WWW,)), queues=queues), 200)
    assert "queues  1: 1 message has failed; 2: 1 message has failed; 3: 1 message has failed; and 5 more" in lines


def test_an_event_with_a_long_path_takes_a_few_lines() -> None:
    event = Event(1, NOW * 1000, "conflict", f"www: {'x' * 4000} is a new conflict copy")
    lines = screen(replace(status((WEB2,), (WWW,)), latest=(event,)), 80)
    assert len(lines[lines.index("latest events") :]) < 8


def test_a_live_picture_never_has_more_lines_than_the_screen() -> None:
    seen = Status(peers=tuple(PeerInfo(name=f"web{n}", state="offline") for n in range(60)))
    for height in (5, 24, 200):
        console = Console(width=80, height=height, color_system=None)
        with console.capture() as told:
            console.print(Fitted(render_status(seen, verbose=True)), end="")
        lines = told.get().split("\n")
        assert len(lines) <= height
        assert ("more: l2sync status" in lines[-1]) == (height < 200)


def test_numbers_and_their_nouns_agree() -> None:
    assert count(1, "entry", "entries") == "1 entry" and count(1234, "entry", "entries") == "1,234 entries"


def test_how_far_it_is_in_one_unit() -> None:
    assert headway(212 << 20, 400 << 20, 48_000_000, 4) == ("212 of 400 MiB", "53 %", "48 MB/s", "4 s left")
    assert headway(0, 0, 0, None) == ("0 of 0 B", "", "", "")
    assert headway(1 << 30, 3 << 30, 1_500_000, 7200) == ("1.0 of 3.0 GiB", "33 %", "1.5 MB/s", "2 h left")
    assert amount(400 << 20) == "400.0 MiB"


def test_one_entry_is_one_entry() -> None:
    assert [entries_text(number) for number in (0, 1, 2, 1234)] == [
        "0 entries",
        "1 entry",
        "2 entries",
        "1,234 entries",
    ]


def test_paths_in_trouble_for_one_reason_take_one_row_and_the_root_has_a_name() -> None:
    full = [FailureInfo(f"docs/{n:02}", "no space left", "apply", 30 - n) for n in range(20)]
    odd = FailureInfo("", "Operation not permitted", "apply", 0)
    lines = screen(status((WEB2,), (replace(WWW, failing=(*full, odd), failing_count=121),)), 80)
    rows = lines[lines.index("www: failing paths (and 100 more)") + 2 :]
    assert rows[0].startswith("docs/00 and 19 more  cannot be updated") and "in 11 s" in rows[0]
    assert any(row.startswith(".  ") and "now" in row for row in rows[1:])


def test_what_is_about_no_tree_does_not_stand_below_a_trees_name() -> None:
    told = status((WEB2, GONE), (replace(WWW, state="syncing"),), "www: 1 entry pending", "eth0: the interface is down")
    text = "\n".join(screen(told, 80))
    assert 0 < text.index("eth0: the interface is down") < text.index("www    1 entry pending")


def test_while_a_deletion_waits_it_is_said_how_to_have_it_back() -> None:
    waiting = replace(HELD, state="waiting", held=(replace(HELD.held[0], waiting=True),))
    text = " ".join(" ".join(screen(status((WEB2,), (waiting,)), 80)).split())
    assert "to restore the files: l2sync restore conf" in text
    assert "to delete them on all hosts: l2sync approve conf" in text


def test_who_approves_a_disk_that_is_not_mounted_is_told_what_that_deletes() -> None:
    lost = replace(
        HELD, held=(HeldInfo("web1", "the root /etc/nginx has no marker: is its disk mounted?", whole=True),)
    )
    text = " ".join(" ".join(screen(status((WEB2,), (lost,)), 80)).split())
    assert "to fetch the other hosts' files: l2sync restore conf" in text
    assert "to make all hosts like web1, deletions included: l2sync approve conf" in text


def test_a_time_that_no_calendar_has_is_told_all_the_same() -> None:
    assert date_time(1 << 100) == "a time out of range"
    assert date_time(1_800_000_000_000_000_000).startswith("2027-01-1")
