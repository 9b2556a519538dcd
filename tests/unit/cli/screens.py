"""Sample states and their rendering, for tests and for docs/reference/status-screens.md."""

from __future__ import annotations

import io
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

import msgspec
from msgspec.structs import replace
from rich.console import Console

from l2sync.agent.control.health import judge
from l2sync.agent.control.lasting_differences import with_paths
from l2sync.cli.base.agent_status import printable_status
from l2sync.cli.status.layout import lay_out
from l2sync.cli.status.segments import render_segments
from l2sync.cli.status.tables import render_status
from l2sync.modtree import TreePath
from l2sync.node.deletions.deletion_guard import Loss
from l2sync.schema.events import Event
from l2sync.schema.overlay import SegmentHost, SegmentInfo, SegmentLink, SegmentsInfo
from l2sync.schema.queues import QueueInfo
from l2sync.schema.shown_segments import shown_segments
from l2sync.schema.status import (
    AttendanceInfo,
    AwayInfo,
    Cause,
    Difference,
    HeldInfo,
    LackInfo,
    LockInfo,
    NodeInfo,
    PeerInfo,
    PendingFileInfo,
    ProgressInfo,
    SimilarTreeInfo,
    Status,
    TreeInfo,
    WorkloadState,
)

NOW = 1_800_007_200
"""At ten o'clock, UTC."""
HOUR = 3600
LOSS = str(Loss(781, 784, 50, ((TreePath(b"sites-enabled"), 700), (TreePath(b"modules"), 80)), 3))

WEB2 = PeerInfo(1, "web2", "online", 0.31, 0.2, in_sync=True, since=NOW - 30 * HOUR, version="0.4.0")
WEB3 = PeerInfo(2, "web3", "online", 0.28, 0.4, in_sync=True, since=NOW - 2 * HOUR, version="0.4.0")
GONE = PeerInfo(2, "web3", "offline", None, 3.0 * HOUR, since=NOW - 3 * HOUR, version="0.3.0")
WWW = TreeInfo("www", "/srv/www", "in sync", 12_345, 3 << 30, "ab" * 32, 0, None, 2, watch="fanotify")
CONF = TreeInfo("conf", "/etc/nginx", "in sync", 784, 9 << 20, "cd" * 32, 0, None, 0, watch="inotify")


def status(peers: tuple[PeerInfo, ...], trees: tuple[TreeInfo, ...], *reasons: str, **more: object) -> Status:
    """As the agent on web1 tells it."""
    away = tuple(AwayInfo(peer.name, peer.since) for peer in peers if peer.state != "online")
    here = len(peers) - len(away)
    alone = 0 if here else max(one.since for one in away)
    node = NodeInfo(0, "web1", "00000000deadbeef", "0.4.0", since=NOW - 75 * HOUR)
    told = Status(
        node, peers, trees, not reasons, reasons, (), {}, attendance=AttendanceInfo(len(peers), here, away, alone)
    )
    return judge(replace(told, **more), now=NOW)


MOVING = replace(
    WWW,
    state="syncing",
    pending=3,
    progress=ProgressInfo(212 << 20, 400 << 20, 48_000_000, 4),
    lacks=(LackInfo("web2", "web1", 3, 188 << 20),),
    pending_files=(PendingFileInfo("media/talk.mp4", 400 << 20, "web1", "sending"),),
)
HELD = replace(
    CONF,
    state="held",
    paused_reason=f"a mass deletion is held here: {LOSS}",
    held=(HeldInfo("web1", LOSS, 781, 784, since=NOW - 600),),
)
MISTYPED = TreeInfo("ww", "/srv/www", "in sync", 1, missing_on=("web2", "web3"), similar=SimilarTreeInfo("www", "web2"))
LOCK = LockInfo("web2", 7, "www", ("app",), "user", True)
SHOP = WorkloadState("shop", "running", "web2")
_FULL = (Cause("failing", "cannot be updated: No space left on device", "web2"),)
DIFFERING = replace(
    WWW,
    state="syncing",
    differences=(
        Difference("www", "index.html", b"index.html", ("web2",), ("content", "rights"), (), _FULL),
        Difference("www", "video", b"video", ("web2",), ("missing",), ("web2",), _FULL),
    ),
)
SCREENS = {
    "All is well": (80, status((WEB2, WEB3), (WWW, CONF))),
    "A workload runs on another node": (80, replace(status((WEB2, WEB3), (WWW,)), workloads=(SHOP,))),
    "Work is left in message queues": (
        80,
        replace(
            status((WEB2, WEB3), (WWW,)),
            queues=(
                QueueInfo(100, "mails", waiting=3, held=1, oldest=NOW - 5000),
                QueueInfo(101, "thumbnails", waiting=1, dead=2, oldest=NOW - 5),
                QueueInfo(5000, waiting=12, oldest=NOW - 3 * HOUR),
            ),
            latest=(
                Event(6, (NOW - 3 * HOUR) * 1000, "peer", "web3 is offline"),
                Event(7, (NOW - 2 * HOUR) * 1000, "peer", "web3 is online"),
            ),
        ),
    ),
    "A large file is being sent, and a node is away": (
        80,
        status(
            (replace(WEB2, in_sync=False, owed_bytes=188 << 20), GONE),
            (MOVING, CONF),
            "www: web2 lacks 3 entries (188.0 MiB) from web1",
            locks=(LOCK,),
        ),
    ),
    "A difference lasts": (
        80,
        status((replace(WEB2, in_sync=False), WEB3), (DIFFERING,), *with_paths((), [DIFFERING])),
    ),
    "A mass deletion is held": (
        80,
        status((WEB2, WEB3), (WWW, HELD), f"conf: {HELD.paused_reason}"),
    ),
    "The same on a wider terminal": (
        120,
        status((WEB2, WEB3), (WWW, HELD), f"conf: {HELD.paused_reason}"),
    ),
    "The cluster spans two segments": (
        80,
        status((WEB2, replace(WEB3, name="web4", rtt_ms=40.2, segment="rack2")), (WWW, CONF)),
    ),
    "A node does not have a tree": (80, status((WEB2, WEB3), (WWW, replace(CONF, missing_on=("web3",))))),
    "A tree's name is mistyped": (80, status((WEB2, WEB3), (MISTYPED,))),
    "No other node is online": (80, status((replace(WEB2, state="offline", rtt_ms=None, in_sync=None), GONE), (WWW,))),
}


def _segment(number: int, link: SegmentLink | None) -> SegmentInfo:
    """The segment with this number, from 1, and three hosts."""
    first = 3 * number - 2
    hosts = [
        SegmentHost(f"web{n}", "standby" if n > first else "bridge", (f"10.0.{number}.{n}:5557",))
        for n in range(first, first + 3)
    ]
    return SegmentInfo(f"rack{number}", number - 1, f"web{first}", tuple(hosts), link, heard=True)


JOINED = SegmentsInfo(
    (
        _segment(1, None),
        _segment(2, SegmentLink("web4", 0.0402, 1_300_000_000, 14_000_000, 0, 6.2e6)),
        _segment(3, SegmentLink("web7", 0.0811, 1_300_000_000, 9_000_000, 12, 2.1e6)),
    ),
    "bridge",
)
APART = replace(JOINED, segments=(*JOINED.segments[:2], replace(JOINED.segments[2], heard=False, link=None)))


@contextmanager
def at_ten() -> Iterator[None]:
    """It is ten o'clock, and here is where it is that."""
    with patch.dict(os.environ, {"TZ": "UTC"}), patch("time.time", lambda: float(NOW)):
        time.tzset()
        yield
    time.tzset()


def screen(told: Status, width: int, verbose: bool = False) -> list[str]:
    """The lines that a terminal of so many columns shows."""
    seen = printable_status(msgspec.json.decode(msgspec.json.encode(told), type=Status))
    with at_ten():
        lines = lay_out(render_status(seen, verbose), width)
    return ["".join(text for text, _ in line).rstrip() for line in lines]


def segments_screen(told: SegmentsInfo, width: int) -> list[str]:
    """What `l2sync segments` shows there."""
    out = io.StringIO()
    console = Console(file=out, width=width, highlight=False, color_system=None)
    console.print(render_segments(shown_segments(told)))
    return [line.rstrip() for line in out.getvalue().splitlines()]
