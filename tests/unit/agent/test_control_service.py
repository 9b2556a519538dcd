"""What clients ask of a running agent, and what they get."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from l2sync.agent.control.request_rights import status_for
from l2sync.cli.base.connection import named
from l2sync.client.errors import RequestFailed
from l2sync.modtree import Entry, Kind, TreePath
from l2sync.node import api
from l2sync.process.rights import Rights
from l2sync.schema.requests import (
    ChangesTold,
    ConflictCopy,
    ConflictsQuery,
    DecideQuery,
    FlushQuery,
    LockQuery,
    LogQuery,
    Named,
    Rescanned,
    RescanQuery,
    RestoreQuery,
    StatusQuery,
    VersionsQuery,
    WhyQuery,
    success,
)
from l2sync.schema.status import PendingFileInfo, TreeInfo

from .control_bench import agent, grant
from .fakes import until


async def test_status_has_what_the_node_and_the_link_know(tmp_path: Path):
    async with agent(tmp_path) as d:
        found = await d.ask(StatusQuery(), dict)
        assert found["in_sync"] and found["counters"]["kernel_drops"] == 3 and found["counters"]["bad_forged"] == 1


async def test_a_link_that_is_down_is_a_reason_not_to_be_in_sync(tmp_path: Path):
    async with agent(tmp_path) as d:
        d.driver.reader.link_down = "fake0: the interface is down"
        found = await d.ask(StatusQuery(), dict)
        assert not found["in_sync"] and found["reasons"] == ["fake0: the interface is down"]


async def test_a_tree_is_in_sync_on_its_own_only_if_nothing_speaks_against_it(tmp_path: Path):
    async with agent(tmp_path) as d:
        good = TreeInfo("good", state="in sync")
        others = TreeInfo("u", state="syncing"), TreeInfo("v", state="in sync", pending=1)
        failing = TreeInfo("w", state="in sync", failing_count=1)
        d.node.tree_infos = good, *others, failing
        d.node.in_sync, d.node.lacks = False, []
        assert d.control_service.look().in_sync == {"good"}
        d.node.lacks = ["t: web2 lacks 3 entries"]
        assert d.control_service.look().in_sync == set()
        d.node.lacks = []
        before = d.control_service.agent_status.glance()
        d.driver.reader.link_down = "fake0: the interface is down"
        assert d.control_service.look().in_sync == set() and d.control_service.agent_status.glance() != before


async def test_an_unknown_tree_is_refused(tmp_path: Path):
    async with agent(tmp_path) as d:
        for query in (FlushQuery("u"), RescanQuery("u"), ConflictsQuery("u")):
            with pytest.raises(RequestFailed, match="'u'") as caught:
                await d.ask(query)
            assert caught.value.code == "unknown_tree"


async def test_log_refuses_a_mistyped_tree_also_from_inside_a_tree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with agent(tmp_path) as d:
        monkeypatch.chdir(d.root)
        (d.root / "quiet").touch()
        d.control_service.change_log.note("t", [(Entry(path=TreePath(b"gone"), kind=Kind.FILE), None)], True)
        for word, count in {"gone": 1, "t": 1, "quiet": 0, "./u": 0, "t:u": 0}.items():
            assert len((await d.ask(LogQuery(where=named(word)), ChangesTold)).changes) == count
        last = (await d.ask(LogQuery(), ChangesTold)).last
        assert not (await d.ask(LogQuery(after=last, where=named("gone")), ChangesTold)).changes
        for word in ("u", "u:a/b", ""):
            with pytest.raises(RequestFailed, match="the trees are: t") as caught:
                await d.ask(LogQuery(where=named(word)))
            assert caught.value.code == "unknown_tree"


async def test_a_tree_can_be_named_from_a_deleted_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with agent(tmp_path) as d:
        (d.root / "release").mkdir()
        monkeypatch.chdir(d.root / "release")
        (d.root / "release").rmdir()
        for word in ("t", "t:a"):
            await d.ask(LogQuery(where=named(word)))
        assert named("./a").path == bytes(d.root / "release/a")
        with pytest.raises(RequestFailed, match=r"/a is in none of the trees"):
            await d.ask(LogQuery(where=named("../../a")))


async def test_rescan_and_conflicts_tell_what_they_found(tmp_path: Path):
    async with agent(tmp_path) as d:
        assert await d.ask(RescanQuery(), Rescanned) == Rescanned({"t": 2})
        (d.root / "a.conflict-x").write_text("abc")
        d.node.conflicting = [TreePath(b"a.conflict-x"), TreePath(b"gone.conflict-x")]
        (copy,) = await d.ask(ConflictsQuery(), list[ConflictCopy])
        assert (copy.tree, copy.path, copy.size) == ("t", b"a.conflict-x", 3)


@pytest.mark.parametrize(
    ("path", "word", "meant"),
    [
        ("{root}/a/b", "a/b", b"a/b"),
        ("{root}", ".", b""),
        ("/elsewhere/t:a/b", "t:a/b", b"a/b"),
        ("/elsewhere/t:/a/", "t:/a/", b"a"),
        ("/elsewhere/t", "t", b""),
        ("{root}/u:x", "u:x", b"u:x"),
        ("{root}/t:here", "t:here", b"t:here"),
    ],
)
async def test_why_takes_a_path_or_a_tree_with_a_path_in_it(tmp_path: Path, path: str, word: str, meant: bytes):
    async with agent(tmp_path) as d:
        (d.root / "t:here").touch()
        d.node.answer = lambda request: [api.Answer(request.request, True, data={"of": "it"})]
        place = path.format(root=d.root)
        query = WhyQuery(Named(place.encode(), b"", word.encode(), await trio.Path(place).exists()), 2.5)
        assert await d.ask(query) == {"of": "it"}
        (asked,) = d.of(api.WhyRequest)
        assert (asked.tree, asked.path, asked.patience) == ("t", meant, 2_500_000_000)


@pytest.mark.parametrize(
    ("path", "word"), [("/etc/passwd", "/etc/passwd"), ("{root}/.l2sync/id", "id"), ("/x/t:../y", "t:../y")]
)
async def test_why_of_what_is_in_no_tree_is_refused(tmp_path: Path, path: str, word: str):
    async with agent(tmp_path) as d:
        with pytest.raises(RequestFailed) as caught:
            await d.ask(WhyQuery(Named(path.format(root=d.root).encode(), b"", word.encode())))
        assert caught.value.code == "outside" and not d.of(api.WhyRequest)


@pytest.mark.parametrize("kind", [WhyQuery, lambda where: LockQuery((where,))])
async def test_a_file_elsewhere_with_the_name_of_a_tree_is_not_the_tree(tmp_path: Path, kind: Callable[[Named], Any]):
    async with agent(tmp_path) as d:
        d.node.answer = grant
        with pytest.raises(RequestFailed) as caught:
            await d.ask(kind(Named(b"/home/ann/t", b"", b"t", there=True)))
        assert caught.value.code == "outside"


@pytest.mark.parametrize("kind", ["lock", "why", "approve", "restore", "versions"])
async def test_the_agent_asks_no_file_system_about_a_clients_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
):
    # One that does not answer would hold up all that the agent does.
    async with agent(tmp_path) as d:
        d.node.answer = grant
        where = named(bytes(tmp_path / "elsewhere"))
        asked = []

        def never(place: Any, *_: object, **__: object) -> Any:
            asked.append(place)
            raise AssertionError("this would never end")

        queries = {"lock": LockQuery((where,)), "why": WhyQuery(where), "approve": DecideQuery(where)}
        queries |= {"restore": RestoreQuery(where), "versions": VersionsQuery(where)}
        with monkeypatch.context() as patched, pytest.raises(RequestFailed) as caught:
            for name in ("realpath", "lexists", "exists"):
                patched.setattr(os.path, name, never)
            await d.ask(queries[kind])
        assert (caught.value.code, asked) == ("unknown_tree" if kind == "approve" else "outside", [])


async def test_a_look_that_never_ends_holds_up_its_client_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    hanging, goes_on = threading.Event(), threading.Event()
    real = os.lstat

    def lstat(place: Any, **options: Any) -> os.stat_result:
        if b"copy" in os.fsencode(place):
            hanging.set()
            goes_on.wait()
        return real(place, **options)

    monkeypatch.setattr(os, "lstat", lstat)
    async with agent(tmp_path) as d:
        d.node.conflicts = lambda tree: [TreePath(b"copy")]
        streams = [await trio.open_unix_socket(d.path) for _ in range(50)]
        try:
            for stream in streams:
                await stream.send_all(b'{"request":"conflicts"}\n')
            await until(hanging.is_set)
            found = await d.ask(StatusQuery(), dict)
            assert found["in_sync"]
            for stream in streams:
                await stream.aclose()
            assert await trio.to_thread.run_sync(lambda: 1) == 1, "threads are left for others"
        finally:
            goes_on.set()


async def test_only_who_may_read_the_log_sees_pending_files(tmp_path: Path):
    async with agent(tmp_path) as d:
        tree = TreeInfo("t", pending_files=(PendingFileInfo("private/name"),))
        reply = success(replace(d.control_service.status(), trees=(tree,)))
    assert [one for one in Rights if b"private" not in bytes(status_for(reply, one).data)] == [Rights.BASIC]
