"""A new file waits until its writer has closed it; a log that stays open is reported as it grows."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from io import FileIO
from pathlib import Path

import pytest
import trio

from l2sync.modtree import TreePath
from l2sync.node import api

from .fakes import until
from .watched_tree import HOUR, WAYS, WatchedTree, watched


@asynccontextmanager
async def tree(tmp_path: Path, way: str = "inotify") -> AsyncIterator[WatchedTree]:
    (tmp_path / "root").mkdir(exist_ok=True)
    (tmp_path / "root/known").write_bytes(b"0123456789")
    async with watched(tmp_path, way) as t:
        yield t


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("name", ["upload", "new/directory/upload"])
async def test_a_new_file_is_reported_when_it_is_closed(tmp_path: Path, way: str, name: str):
    async with tree(tmp_path, way) as t:
        (t.root / name).parent.mkdir(parents=True, exist_ok=True)
        with FileIO(t.root / name, "wb") as upload:
            for _ in range(3):
                upload.write(b"part")
                await t.watch.catch_up()
            await t.watch.scan(None)
            assert f"1 file waits until its writer closes it: {name}" in str(t.watch.owed())
        await until(lambda: t.sizes(name))
        assert t.sizes(name) == [12]
        await until(lambda: t.watch.owed() is None)


async def test_a_file_waits_that_was_opened_before_the_agent_started(tmp_path: Path):
    (tmp_path / "root").mkdir()
    with FileIO(tmp_path / "root/upload", "wb") as upload:
        upload.write(b"part")
        async with tree(tmp_path) as t:
            assert t.sizes("known") and not t.sizes("upload")
            upload.write(b"rest")
            upload.close()
            await until(lambda: t.sizes("upload"))
            assert t.sizes("upload") == [8]


@pytest.mark.parametrize("removed", [False, True], ids=["truncated", "removed"])
async def test_an_upload_over_a_known_file_waits(tmp_path: Path, removed: bool):
    async with tree(tmp_path) as t:
        if removed:
            (t.root / "known").unlink()
        with FileIO(t.root / "known", "wb") as upload:
            for _ in range(4):
                upload.write(b"part")
                await t.watch.catch_up()
        await t.watch.see_all()
        assert [size for size in t.sizes("known") if size] == [10, 16]


async def test_a_close_without_an_event_is_noticed(tmp_path: Path):
    async with tree(tmp_path) as t:
        with FileIO(tmp_path / "outside", "wb") as upload:
            upload.write(b"part")
            os.link(tmp_path / "outside", t.root / "upload")
            await t.watch.catch_up()
            assert not t.sizes("upload")
        await until(lambda: t.sizes("upload"))


async def test_a_waiting_file_that_is_removed_is_never_reported(tmp_path: Path):
    async with tree(tmp_path) as t:
        with FileIO(t.root / "upload", "wb"):
            await t.watch.catch_up()
            (t.root / "upload").unlink()
            await t.watch.see_all()
            assert t.watch.owed() is None and not t.sizes("upload")


async def test_flush_waits_for_the_file_and_why_names_it(tmp_path: Path):
    async with tree(tmp_path) as t, trio.open_nursery() as nursery:
        flushed = trio.Event()

        async def flush() -> None:
            await t.watch.see_all()
            assert t.sizes("upload") == [4]
            flushed.set()

        with FileIO(t.root / "upload", "wb") as upload:
            nursery.start_soon(flush)
            await t.watch.catch_up()
            for token, path in enumerate((b"upload", b"", b"known")):
                t.executor.carry_out(api.Explain("t", token, TreePath(path)))
            await until(lambda: len(t.of(api.Explained)) == 3)
            itself, above, other = (event.unfinished for event in t.of(api.Explained))
            assert "still open for writing" in str(itself) and "upload" in str(above) and other is None
            assert not flushed.is_set()
            upload.write(b"part")


async def test_a_new_log_is_reported_after_the_limit_and_then_as_it_grows(tmp_path: Path):
    async with tree(tmp_path) as t:
        with FileIO(t.root / "log", "ab") as log:
            log.write(b"line")
            await t.watch.catch_up()
            assert not t.sizes("log")
            t.executor.reconfigure(replace(t.store.options, close_wait_ns=50_000_000), look=False)
            await until(lambda: t.sizes("log"))
            t.executor.reconfigure(replace(t.store.options, close_wait_ns=HOUR), look=False)
            log.write(b"line")
            await t.watch.see_all()
            assert t.sizes("log") == [4, 8]


async def test_a_log_that_was_silent_during_its_wait_has_a_successor_that_does_not_wait(tmp_path: Path):
    async with tree(tmp_path) as t:
        with FileIO(t.root / "log", "ab"):
            await t.watch.catch_up()
            t.executor.reconfigure(replace(t.store.options, close_wait_ns=1), look=False)
            await t.watch.see_all()
            t.executor.reconfigure(replace(t.store.options, close_wait_ns=HOUR), look=False)
            (t.root / "log").rename(t.root / "log.1")
            with FileIO(t.root / "log", "ab") as successor:
                successor.write(b"new")
                await t.watch.catch_up()
                assert t.sizes("log")[-1] == 3


@pytest.mark.parametrize("rotation", ["rename", "rename, scan", "copytruncate"])
async def test_a_log_never_waits_nor_does_its_successor(tmp_path: Path, rotation: str):
    async with tree(tmp_path) as t:
        with FileIO(t.root / "known", "ab") as log:
            log.write(b"line")
            await t.watch.catch_up()
            assert t.sizes("known") == [10, 14]
            if rotation == "copytruncate":
                log.truncate(0)
            else:
                (t.root / "known").rename(t.root / "known.1")
            if rotation == "rename, scan":
                await t.watch.catch_up()
            with FileIO(t.root / "known", "ab") as successor:
                successor.write(b"new")
                await t.watch.catch_up()
                assert t.sizes("known")[-1] == 3
                assert rotation == "copytruncate" or t.sizes("known.1") == [14]


async def test_a_file_that_was_closed_is_no_log_any_more(tmp_path: Path):
    async with tree(tmp_path) as t:
        with FileIO(t.root / "known", "ab") as log:
            log.write(b"line")
            await t.watch.catch_up()
        await t.watch.catch_up()
        with FileIO(t.root / "known", "wb") as upload:
            upload.write(b"part")
            await t.watch.catch_up()
            assert t.sizes("known") == [10, 14]
