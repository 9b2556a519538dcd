"""A made-up cluster of five web servers, for pictures and tests of the page."""

from __future__ import annotations

import time
from collections.abc import Iterator
from itertools import cycle, islice

import msgspec
from msgspec.structs import replace

from l2sync.schema.browse import ConflictContentQuery, FileContent, PreviewContentQuery
from l2sync.schema.history import Deployment, DeploymentsQuery, RestorePlan, RestoreStep, UndoQuery
from l2sync.schema.path_report import Explanation, NodeAccount, VersionInfo
from l2sync.schema.quorum import (
    LeaseInfo,
    LocksInfo,
    LocksQuery,
    MemberInfo,
    QuorumInfo,
    QuorumStatusQuery,
    SettingInfo,
    SettingsInfo,
    SettingsQuery,
)
from l2sync.schema.requests import (
    ChangeRecord,
    ChangesTold,
    ConflictCopy,
    ConflictsQuery,
    KeptVersion,
    LogQuery,
    VersionsQuery,
    WhyQuery,
)
from l2sync.schema.status import FailureInfo, LackInfo, PeerInfo, PendingFileInfo, ProgressInfo
from l2sync.schema.workloads import DECLARED, LAST_RUN, LOCK, Run, Workload
from tests.unit.cli import screens

from .scripted import ScriptedAgent

NOW = screens.NOW
GIB = 1 << 30
_SECOND = 10**9
_DAY = 86_400 * _SECOND
_FILES = (
    "index.html",
    "css/site.css",
    "news/2027/opening.html",
    "img/team.webp",
    "js/cart.js",
    "feed.xml",
    "robots.txt",
)

PEERS = tuple(
    PeerInfo(n, f"web{n}", "online", 0.2 + n / 37, 0.2, 1500, True, since=NOW - n * 7000, version="0.4.0")
    for n in range(2, 6)
)
WWW = replace(screens.WWW, conflicts=1, disk_free=310 * GIB, disk_size=900 * GIB)
CONF = replace(screens.CONF, disk_free=31 * GIB, disk_size=60 * GIB)
MAIL = replace(WWW, name="mail", path="/srv/mail", conflicts=0, entries=2_481_007, bytes=812 * GIB)
FULL = replace(
    WWW,
    state="syncing",
    pending=2,
    failing=tuple(FailureInfo(f"video/{name}", "No space left on device", "apply", 12) for name in ("a.mp4", "b.mp4")),
    failing_count=2,
    disk_free=GIB // 100,
)
RECEIVING = replace(
    WWW,
    state="syncing",
    conflicts=0,
    progress=ProgressInfo(160 << 20, 800 << 20, 3_900_000, 172),
    lacks=tuple(LackInfo(name, "web2", 16, 640 << 20) for name in ("web1", "web3")),
    up_to_date=("web2",),
    pending_files=tuple(
        PendingFileInfo(f"video/{n}.mp4", 40 << 20, "web2", "queued" if n > 7 else "receiving") for n in range(5, 21)
    ),
)
TRANSFER = screens.status(
    (replace(PEERS[0], in_sync=False), replace(PEERS[1], trees_in_sync=("www",))), (RECEIVING,), "www: receiving"
)
"""This host and web3 have equal trees, and both lack the files of web2."""


def fill(agent: ScriptedAgent) -> None:
    """Let the agent tell of all this, beside its status."""
    now = int(time.time()) * _SECOND
    agent.answers[LogQuery] = _changes(now)
    agent.answers[ConflictsQuery] = [_conflict(now)]
    members = tuple(MemberInfo(f"web{n}", True) for n in range(1, 6))
    locks = (
        LeaseInfo(811, True, "", "web4", ("lead backup",)),
        LeaseInfo(790, True, "", "web2", (f"name {LOCK}shop",)),
    )
    agent.answers[SettingsQuery] = SettingsInfo(tuple(_workloads(now // _SECOND)), 9)
    agent.answers[QuorumStatusQuery] = QuorumInfo("member", "web", "web1", 3, 812, 3, members, locks=locks)
    agent.answers[LocksQuery] = LocksInfo(locks[-1:], 1)
    agent.answers[WhyQuery] = _why(now)
    agent.answers[VersionsQuery] = [_version(now, days) for days in (3, 2, 1)]
    page = b"<h1>Our new shop</h1>\n<p>We open on %s.</p>\n<p>Come and see!</p>\n"
    agent.answers[ConflictContentQuery] = [FileContent(content=page % day) for day in (b"1 March", b"8 March")]
    _fill_history(agent, now // 10**6)


def _fill_history(agent: ScriptedAgent, now_ms: int) -> None:
    paths = tuple(name.encode() for name in _FILES)
    first, second, third = (now_ms - ago_s * 1000 for ago_s in (90_210, 7305, 240))
    release = Deployment("www", "web1", first, first, b"", {"changed": 212, "added": 14}, paths, user="root")
    release = replace(release, id="k3m9xq", kind="lock", label="release 42")
    news = Deployment("www", "web3", second, second, b"news/2027", {"added": 1}, paths[2:3], id="7fd2hn", user="editor")
    last = replace(release, first_ms=third, last_ms=third, counts={"changed": 5}, id="w8t4rc", label="release 43")
    agent.answers[DeploymentsQuery] = [release, news, last]
    steps = [RestoreStep(path, "replace", "file", 700 * len(path), "web2") for path in paths[:5]]
    agent.answers[UndoQuery] = [RestorePlan("www", b"", third / 1000, "1", tuple(steps), undone=last)]
    agent.answers[PreviewContentQuery] = agent.answers[ConflictContentQuery]


def _workloads(now: int) -> Iterator[SettingInfo]:
    """One that runs, and one that is stopped."""
    hosts = tuple(f"web{n}" for n in range(1, 6))
    for name, host, wanted in (("shop", "web2", "running"), ("reports", "web5", "stopped")):
        told = Workload(name=name, number=1, command=("serve",), tree="www", wanted=wanted, created_at=now)
        run = Run(
            host=host, token=790, since=now - 7200, ended_at=now - 60 if wanted == "stopped" else 0, replicas=hosts
        )
        yield SettingInfo(DECLARED + name, msgspec.json.encode(told), 7)
        yield SettingInfo(LAST_RUN + name, msgspec.json.encode(run), 8)


def _changes(now: int) -> ChangesTold:
    """A change a minute, and one busy file."""
    ways = zip(
        cycle(("changed", "added", "changed", "deleted", "changed")), cycle(_FILES), cycle(("web4", "web1", "web3"))
    )
    return ChangesTold(
        tuple(
            ChangeRecord(number, (now - (560 - 61 * number) * _SECOND) // 10**6, "www", path.encode(), what, author)
            for number, (what, path, author) in enumerate(islice(ways, len(_FILES)))
        ),
        len(_FILES),
        counts=(1, 1, 2, 1, 1, 1440, 1),
    )


def _conflict(now: int) -> ConflictCopy:
    copy = b"news/2027/opening.conflict-web3-20270115-095112-5e0c.html"
    loser = ("www", "/srv/www", copy, 7341, now - 527 * _SECOND, "web3")
    return ConflictCopy(*loser, b"news/2027/opening.html", "web1", 7402, now - 498 * _SECOND)


def _why(now: int) -> Explanation:
    newest = VersionInfo("file", 5120, now - 3600 * _SECOND, 0o644, author="web4", id="9f:12")
    older = replace(newest, size=4800, mtime_ns=now - _DAY, author="web1")
    accounts = [NodeAccount(f"web{n}", n, n == 1, "same", newest) for n in range(1, 5)]
    accounts.append(NodeAccount("web5", 5, False, "older", older))
    return Explanation("www", "index.html", tuple(accounts), newest)


def _version(now: int, days: int) -> KeptVersion:
    times = (now - days * _DAY - 9000 * _SECOND, now - days * _DAY)
    return KeptVersion("www", "/srv/www", "index.html", b"index.html", f"v{days}", "file", 5120 - 90 * days, *times)
