"""The two sides of a file's diff in the preview of an undo or a restore.

The earlier content is handed out only if every user could read it then, and could now if it came back (decision 152).
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from l2sync.agent.history.cluster import ClusterHistory
from l2sync.agent.history.local import clamped
from l2sync.agent.history.past import Past, entry_of
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.base.display_path import display_path
from l2sync.base.error_text import reason_of
from l2sync.modtree import Entry, Kind, TreePath, ancestors, chunk_hash
from l2sync.schema.browse import MAX_CONTENT, FileContent, PreviewContentQuery
from l2sync.store import Paused
from l2sync.store.history.kept_content import WantedChunk
from l2sync.store.index.undo_log import UNKNOWN, existed

from .path_names import PathNames, Refusal
from .public_content import entry_grants_all, is_public_place, read_public
from .request_threads import RequestThreads

_TYPES = {Kind.FILE: "file", Kind.LINK: "symbolic link", Kind.DIR: "directory", Kind.FIFO: "FIFO"}


class PreviewContent:
    """Answers `PreviewContentQuery`. ``cluster``: the history of a tree."""

    def __init__(
        self,
        driver: Driver,
        roots: Mapping[str, Path],
        naming: PathNames,
        threads: RequestThreads,
        cluster: Callable[[str], ClusterHistory],
    ) -> None:
        self._driver, self._roots, self._naming, self._threads, self._cluster = driver, roots, naming, threads, cluster

    async def answer(self, query: PreviewContentQuery) -> tuple[FileContent, FileContent]:
        """The file now, and as it would become. Raises Refusal."""
        tree, path = self._naming.find(query.where)
        cluster, name = self._cluster(tree), f"{tree}:{display_path(path)}"
        try:
            past = await _past(cluster, query, path)
            if path not in (past.results if query.undo else past.images):
                raise Refusal("failed", f"{name} would not change, so it has no diff")
            if (image := past.images[path]) == UNKNOWN:
                raise Refusal("failed", f"{name} changes too often for its earlier state to be known")
            current = await self._read(tree, path)
            former = await self._former(tree, cluster, past, entry_of(image), current) if existed(image) else None
        except (CallFailed, Paused, OSError) as error:
            raise Refusal("failed", f"{name} cannot be compared: {reason_of(error)}") from None
        # An entry's owner may be the hash of a name. The preview's step says whether it changes.
        attributes = {key: text for key, text in current.attributes.items() if key not in ("owner", "device")}
        return replace(current, attributes=attributes), former or FileContent()

    async def _read(self, tree: str, path: TreePath) -> FileContent:
        mounts = self._driver.tree_executors[tree].store.mounts
        return await self._threads.run(partial(read_public, self._roots[tree], mounts, path))

    async def _former(
        self, tree: str, cluster: ClusterHistory, past: Past, entry: Entry, current: FileContent
    ) -> FileContent:
        attributes = {"type": _TYPES.get(entry.kind, "device"), "mode": f"{entry.mode:04o}"}
        if current.withheld == "private" or not await self._is_public(tree, past, entry):
            return FileContent(attributes, withheld="private")
        if entry.kind is not Kind.FILE:
            return FileContent(attributes | ({"target": display_path(entry.target)} if entry.target else {}))
        if entry.size > MAX_CONTENT or current.withheld:
            return FileContent(attributes, withheld="large")
        return FileContent(attributes, await self._content(tree, cluster, entry))

    async def _is_public(self, tree: str, past: Past, entry: Entry) -> bool:
        """A tombstone counts too: it has the last mode of what was closed and then deleted."""
        index = self._driver.node.trees[tree].tree
        for path in (entry.path, *ancestors(entry.path)):
            image, permission = past.images.get(path, UNKNOWN), os.R_OK if path == entry.path else os.X_OK
            if image == UNKNOWN or not existed(image) or not entry_grants_all(entry_of(image), permission):
                return False
            if (now := index.get(path)) is not None and now.deleted and not entry_grants_all(now, permission):
                return False
        mounts = self._driver.tree_executors[tree].store.mounts
        return await self._threads.run(partial(is_public_place, self._roots[tree], mounts, entry.path))

    async def _content(self, tree: str, cluster: ClusterHistory, entry: Entry) -> bytes:
        """Raises CallFailed if a chunk is neither in a public file of the tree, as after a move, nor kept on a host."""
        wanted, offset = dict[int, WantedChunk](), 0
        for number, chunk in enumerate(entry.chunk_list()):
            file = entry.path, entry.size, clamped(entry.mtime_ns)
            wanted[number] = WantedChunk(*file, offset, chunk.length, chunk.hash)
            offset += chunk.length
        found = await self._live_chunks(tree, wanted)

        async def store(host: str, chunks: list[tuple[int, bytes]]) -> None:
            found.update(chunks)

        await cluster.fetch({number: chunk for number, chunk in wanted.items() if number not in found}, store)
        if len(found) < len(wanted):
            raise CallFailed("; ".join(["no host that could be asked keeps its earlier version", *cluster.warnings()]))
        return b"".join(found[number] for number in wanted)

    async def _live_chunks(self, tree: str, wanted: Mapping[int, WantedChunk]) -> dict[int, bytes]:
        executor, found, files = self._driver.tree_executors[tree], dict[int, bytes](), dict[TreePath, bytes]()
        hashes = [chunk.hash for chunk in wanted.values()]
        places = await executor.worker.run(partial(executor.store.index.find_chunks, hashes))
        for number, chunk in wanted.items():
            for path, offset in places.get(chunk.hash, [])[:1]:
                if path not in files:
                    files[path] = (await self._read(tree, path)).content
                if chunk_hash(data := files[path][offset : offset + chunk.length]) == chunk.hash:
                    found[number] = data
        return found


async def _past(cluster: ClusterHistory, query: PreviewContentQuery, path: TreePath) -> Past:
    """Raises CallFailed, Refusal."""
    if not query.undo:
        return await cluster.past(path, math.ceil(round(query.before * 1000, 2)))
    for lookup in (cluster.logged, cluster.authored):
        if (page := await lookup(query.undo.strip().lower(), False)) is not None and page.deployment is not None:
            return page.past
    raise Refusal("unknown_deployment", f"no deployment has the id {query.undo!r}: l2sync undo lists the latest")
