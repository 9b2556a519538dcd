"""`l2sync status --watch`: shows the status repeatedly, and goes on after a restart of the agent."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
from rich.console import Console, ConsoleOptions, RenderResult
from rich.live import Live
from rich.segment import Segment
from rich.style import Style

from l2sync.cli.base.agent_status import printable_status
from l2sync.cli.base.connection import agent
from l2sync.cli.base.console import console
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import printable, say_json
from l2sync.client.errors import RequestFailed
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import ProblemInfo, Status
from l2sync.schema.wording import count

from .layout import Block, Text, lay_out
from .tables import render_status


class Fitted:
    """Blocks, cut to the height of the screen. The last line says how much is cut."""

    def __init__(self, blocks: Sequence[Block]) -> None:
        self.blocks = blocks

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Render whole lines only."""
        height = console.height
        lines = lay_out(self.blocks, options.max_width)
        if len(lines) > height:
            rest = f"and {count(len(lines) - height + 1, 'line')} more: l2sync status"
            lines = [*lines[: height - 1], [(rest[: console.width], "")]]
        for number, line in enumerate(lines):
            yield from ([Segment.line()] if number else [])
            yield from (Segment(text, Style.parse(style)) for text, style in line)


def watch_json(socket: Path | None, interval: float) -> None:
    """Print one status per line. While no agent answers, a line says that."""
    for told in statuses(socket, interval):
        if isinstance(told, str):
            problem = ProblemInfo("no_agent", told)
            say_json(msgspec.json.encode(Status(verdict="NO AGENT", reasons=(told,), problems=(problem,))))
        else:
            say_json(told)


def watch_tables(socket: Path | None, interval: float, verbose: bool) -> None:
    """Show one picture that fits the screen, and renew it."""
    with Live(console=console(), auto_refresh=False, screen=sys.stdout.isatty()) as live:
        for told in statuses(socket, interval):
            if isinstance(told, str):
                lines = ["NO AGENT", *map(printable, told.split("\n"))]
                live.update(Fitted([Text(line, "red") for line in lines]), refresh=True)
            else:
                seen = printable_status(msgspec.json.decode(told, type=Status))
                live.update(Fitted(render_status(seen, verbose)), refresh=True)


def statuses(socket: Path | None, interval: float) -> Iterator[bytes | str]:
    """Yield a status (JSON) at each interval, or why there is none. Raises Failure if no agent ever answered."""
    known = False
    while True:
        try:
            with agent(socket) as client:
                known = True
                while True:
                    try:
                        yield bytes(client.request(StatusQuery()).data)
                    except RequestFailed as error:
                        yield str(error)
                    time.sleep(interval)
        except Failure as error:
            if not known or error.code != Code.NO_AGENT:
                raise
            yield error.message
        time.sleep(interval)
