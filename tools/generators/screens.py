"""Generates docs/reference/status-screens.md by rendering the sample states that the tests share."""

from __future__ import annotations

from tests.unit.cli.screens import APART, JOINED, SCREENS, screen, segments_screen

from . import notice

INTRODUCTION = """\
# Status screens

What `l2sync status` and `l2sync segments` print for sample states. [Status](../status.md) explains the output."""


def pages() -> dict[str, str]:
    """The page, by its path."""
    screens = {title: screen(status, width) for title, (width, status) in SCREENS.items()}
    for title, segments in (("Segments that are joined", JOINED), ("A segment that can't be reached", APART)):
        screens[title] = ["$ l2sync segments", *segments_screen(segments, 80)]
    sections = ["\n".join([f"## {title}", "", "```text", *lines, "```"]) for title, lines in screens.items()]
    parts = [notice("tests/unit/cli/screens.py"), INTRODUCTION, *sections]
    return {"docs/reference/status-screens.md": "\n\n".join(parts) + "\n"}
