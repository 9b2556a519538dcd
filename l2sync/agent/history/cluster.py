"""What the hosts of a cluster know of one tree's past, gathered for one request."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from contextlib import suppress
from itertools import chain, product, starmap
from pathlib import Path
from typing import cast

import outcome
import trio
from msgspec.structs import replace

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.base.display_path import display_path
from l2sync.modtree import (
    ROOT,
    InvalidPath,
    TreePath,
    ancestors,
    chunk_hash,
    covers,
    directories_above,
    expand,
    tree_path,
    unpack_entry,
)
from l2sync.schema.history import MAX_TIMESTAMP, Deployment
from l2sync.schema.requests import KeptVersion
from l2sync.store.history.kept_content import WantedChunk
from l2sync.store.index.undo_log import ABSENT, UNKNOWN, existed

from .calls import (
    MAX_PAGE_SIZE,
    TIMEOUT_S,
    ChunksCall,
    DeploymentsCall,
    DeploymentsPage,
    PastCall,
    PastPage,
    UndoCall,
    UnindexedCall,
    VersionsCall,
    VersionsPage,
)
from .local import LocalHistory
from .past import PRESENT, Past

_MAX_PAGES = 128
_MIN_WINDOW = 128 << 10
"""The bytes of the first request for content. They double while replies take less than `_QUICK_S`, and else halve."""
_QUICK_S = 0.5
_MAX_REQUEST = 512 << 10
_LISTING_TIMEOUT_S = 15.0
_MAX_TIME_MS = MAX_TIMESTAMP * 1000
_MALFORMED = "its reply is malformed"
_OptionalPage = cast("type[PastPage | None]", PastPage | None)
Sink = Callable[[str, list[tuple[int, bytes]]], Awaitable[None]]
"""Takes chunks that a host has, each with its number."""


class ClusterHistory:
    """Asks this host and its peers. ``absent``: the hosts that are away or don't sync the tree."""

    def __init__(self, driver: Driver, local: LocalHistory, tree: str, absent: Mapping[str, float]) -> None:
        self._calls, self._local = driver.peer_calls, local
        ctx, shared = driver.node.ctx, driver.node.trees[tree]
        self._tree = tree, shared.tag
        self.own_name, self.began_ms = ctx.name, time.time_ns() // 1_000_000 + 1
        peers = sorted((peer for peer, _ in ctx.sharing(shared)), key=lambda peer: (peer.far, peer.name))
        self._hosts = [ctx.name, *(peer.name for peer in peers)]
        self._failures = dict.fromkeys(absent.keys() - self._hosts, "it is away or paused")
        self._windows = dict.fromkeys(self._hosts, _MIN_WINDOW) | {ctx.name: MAX_PAGE_SIZE}

    @property
    def failures(self) -> Mapping[str, str]:
        """The hosts that could not be asked, each with the reason."""
        return self._failures

    def warnings(self) -> list[str]:
        """Sentences on the hosts that could not be asked."""
        return [f"the versions on {host} are not known: {reason}" for host, reason in sorted(self._failures.items())]

    async def past(self, path: TreePath, at_ms: int | None, hosts: Sequence[str] = ()) -> Past:
        """The history of the first of these hosts (none: all, this one first) that was present. Raises CallFailed."""
        call, reasons, found = PastCall(*self._tree, path, at_ms), list[str](), list[Past]()
        for host in hosts or self._hosts:
            try:
                if host not in self._hosts:
                    raise CallFailed(self._failures.get(host, "no host with that name has this tree"))
                past = await (self._local.past(call) if host == self.own_name else self._past_on(host, call))
            except CallFailed as error:
                reasons.append(f"{host}: {error}")
                continue
            found.append(replace(past, host=host))
            if past.presence == PRESENT:
                break
        if not found:
            raise CallFailed("; ".join(reasons))
        best, own = max(found, key=lambda one: one.presence), found[0]
        if own is not best and own.host == self.own_name:  # the other host learned of these only later
            theirs = {path: image for path, image in best.images.items() if path not in own.unshared}
            ours = {path: image for path, image in own.images.items() if path in own.unshared}
            above = directories_above(path for path, image in theirs.items() if existed(image)) & best.images.keys()
            known = {path: own.images[path] for path in directories_above(ours)}
            best.images = known | theirs | ours | {path: best.images[path] for path in above}
        return best

    async def why_closed(self, directory: TreePath, since_ms: int) -> str:
        """Why a directory must stay closed: a host may have a newer file in it that isn't synced. Empty if none has."""
        call = UnindexedCall(*self._tree, directory, since_ms * 1_000_000)
        asked = await self._calls.call_all(call, list[bytes], self._hosts[1:], TIMEOUT_S)
        try:
            asked.replies[self.own_name] = await self._local.unindexed(call)
        except CallFailed as error:
            asked.failures[self.own_name] = str(error)
        for host, paths in asked.replies.items():
            if paths:
                return f"{display_path(paths[0])} on {host} is newer, and not synced"
        return next((f"{host} may have newer files in it ({why})" for host, why in asked.failures.items()), "")

    async def _past_on(self, host: str, call: PastCall) -> Past:
        if (whole := await self._pages(host, call, TreePath(call.path))) is None:
            raise CallFailed(_MALFORMED)
        return whole.past

    async def _pages(self, host: str, call: PastCall | UndoCall, top: TreePath) -> PastPage | None:
        whole = None
        for _ in range(_MAX_PAGES):
            page = await self._calls.call(host, call, _OptionalPage, TIMEOUT_S)
            if page is None:
                return None
            await trio.to_thread.run_sync(_check, page.past, top)
            whole = whole or page
            whole.past.images |= page.past.images
            whole.past.results |= page.past.results
            whole.past.remade |= page.past.remade
            if page.rest is None:
                return whole
            call = replace(call, start=page.rest)
            call = replace(call, at_ms=whole.past.at_ms) if isinstance(call, PastCall) else call
        raise CallFailed("its history is too long")

    async def deployments(self, path: TreePath, since: float, limit: int, each: int) -> list[Deployment]:
        """The last deployments of each host, as it knows them, or else as this one does. Raises CallFailed."""
        call, replies = DeploymentsCall(*self._tree, path, since * 1000, limit, each), dict[str, list[Deployment]]()

        async def ask(host: str) -> None:
            try:
                page = await self._calls.call(host, call, DeploymentsPage, _LISTING_TIMEOUT_S)
                ahead_ms = page.now_ms - time.time_ns() // 1_000_000
                replies[host] = [self._checked(deployment, host, ahead_ms) for deployment in page.deployments]
            except CallFailed as error:
                self._failures[host] = str(error)

        async with trio.open_nursery() as nursery:
            for host in self._hosts[1:]:
                nursery.start_soon(ask, host)
            logged = await outcome.acapture(self._local.deployments, call)
        here = {deployment.id: deployment for deployment in logged.unwrap()}
        found = [deployment for deployment in here.values() if deployment.author not in replies]
        for deployment in chain.from_iterable(replies.values()):
            same = here.get(deployment.id, deployment)  # `restore --before` goes by this host's times
            found.append(replace(deployment, first_ms=same.first_ms, last_ms=same.last_ms))
        return found

    def _checked(self, deployment: Deployment, host: str, ahead_ms: int = 0) -> Deployment:
        """A peer's deployment, dated by this host's clock. Raises CallFailed."""
        first_ms, last_ms = deployment.first_ms - ahead_ms, deployment.last_ms - ahead_ms
        if not (0 <= first_ms < _MAX_TIME_MS and 0 <= last_ms < _MAX_TIME_MS):
            raise CallFailed(_MALFORMED)
        return replace(deployment, tree=self._tree[0], author=host, first_ms=first_ms, last_ms=last_ms)

    async def logged(self, wanted: str, is_marked: bool) -> PastPage | None:
        """A deployment that this host's log has, preferably as its author knows it. Raises CallFailed."""
        here = await self._local.undo(UndoCall(*self._tree, wanted, is_marked))
        if here is None or here.deployment is None:
            return None
        here.past.host, author = self.own_name, here.deployment.author
        page = await self.authored(wanted, is_marked, [author])
        return page or replace(here, unasked=self._failures.get(author, "it doesn't know this id"))

    async def authored(self, wanted: str, is_marked: bool, hosts: Container[str] | None = None) -> PastPage | None:
        """A deployment of one of these peers (None: of any), from its own log."""
        for host in (host for host in self._hosts[1:] if hosts is None or host in hosts):
            try:
                page = await self._pages(host, UndoCall(*self._tree, wanted, is_marked), ROOT)
                if page is not None and page.deployment is not None and page.past.results:
                    page.past.host = host
                    return replace(page, deployment=self._checked(page.deployment, host))
            except CallFailed as error:
                self._failures[host] = str(error)
        return None

    async def versions(self, root: Path, path: TreePath, since: float) -> list[KeptVersion]:
        """The versions on all hosts, each with its one host. Those of this host come first."""
        found = {host: list[KeptVersion]() for host in self._hosts}

        async def ask(host: str) -> None:
            call = VersionsCall(*self._tree, path, int(min(max(since, 0), 9e9) * 1e9))
            try:
                for _ in range(_MAX_PAGES):
                    page = await self._versions_on(host, call)
                    found[host] += (
                        KeptVersion(call.tree, str(root), display_path(at), at, name, kind, size, mtime, kept, (host,))
                        for at, name, kind, size, mtime, kept in page.versions
                    )
                    if page.rest is None:
                        return
                    call = replace(call, since_ns=page.rest)
            except CallFailed as error:
                self._failures[host] = str(error)

        async with trio.open_nursery() as nursery:
            for host in self._hosts:
                nursery.start_soon(ask, host)
        return [one for some in found.values() for one in some]

    async def _versions_on(self, host: str, call: VersionsCall) -> VersionsPage:
        if host == self.own_name:
            return await self._local.versions(call)
        return await self._calls.call(host, call, VersionsPage, TIMEOUT_S)

    async def fetch(self, chunks: Mapping[int, WantedChunk], sink: Sink, probe: bool = False) -> None:
        """Pass each chunk that any host keeps to ``sink``. ``probe``: only find the hosts, and pass no content."""
        missing = dict(chunks)
        for search, host in product((False, True), self._hosts):
            queue = list(missing)[::-1]
            while queue and host not in self._failures:
                numbers = _take(queue, missing, 8 * MAX_PAGE_SIZE if probe else self._windows[host])
                try:
                    found = await self._read(host, [missing[number] for number in numbers], search, probe)
                except CallFailed as error:
                    self._failures[host] = str(error)
                    break
                arrived = [(number, data) for number, data in zip(numbers, found, strict=True) if data is not None]
                for number, _ in arrived:
                    del missing[number]
                if arrived:
                    await sink(host, arrived)

    async def _read(self, host: str, wanted: list[WantedChunk], search: bool, probe: bool) -> list[bytes | None]:
        """Raises CallFailed."""
        length = 0 if probe else max([one.length for one in wanted])
        if host == self.own_name:
            return await self._local.chunks(ChunksCall(*self._tree, wanted, search, 0, length))
        began, parts = trio.current_time(), list[list[bytes | None]]()
        for skip in range(0, length or 1, MAX_PAGE_SIZE):
            call = ChunksCall(*self._tree, wanted, search, skip, min(length, MAX_PAGE_SIZE))
            parts.append(await self._calls.call(host, call, list[bytes | None], TIMEOUT_S))
            if len(parts[-1]) != len(wanted):
                raise CallFailed(_MALFORMED)
        if probe:
            return parts[0]
        window = self._windows[host] * 2 if trio.current_time() - began < _QUICK_S else self._windows[host] // 2
        self._windows[host] = min(max(window, _MIN_WINDOW), MAX_PAGE_SIZE)
        found = parts[0] if len(parts) == 1 else [b"".join(part[0] or b"" for part in parts)]
        return [
            data if data and chunk_hash(data) == one.hash else None for one, data in zip(wanted, found, strict=True)
        ]


def merged_versions(versions: list[KeptVersion]) -> list[KeptVersion]:
    """One item for each version that several hosts keep, with the ID of the first. Oldest first."""
    alike = dict[tuple[object, ...], list[KeptVersion]]()
    for one in versions:
        some = alike.setdefault((one.tree, one.path_base64, one.kind, one.size, one.mtime_ns), [])
        others = [at for at, other in enumerate(some) if one.hosts[0] not in other.hosts]
        if others:
            at = min(others, key=lambda at: abs(some[at].kept_ns - one.kept_ns))
            some[at] = replace(some[at], hosts=some[at].hosts + one.hosts)
        else:
            some.append(one)
    return sorted((one for some in alike.values() for one in some), key=lambda one: (one.kept_ns, one.path_base64))


def _take(queue: list[int], chunks: Mapping[int, WantedChunk], limit: int) -> list[int]:
    """Pop the numbers for one request: at least one, and no more than have ``limit`` bytes."""
    taken, size, request = list[int](), 0, 0
    while queue:
        size, request = size + chunks[queue[-1]].length, request + len(chunks[queue[-1]].path) + 80
        if taken and (size > limit or request > _MAX_REQUEST):
            break
        taken.append(queue.pop())
    return taken


def _check(past: Past, top: TreePath) -> None:
    """Raise CallFailed unless a peer's before-images are sound, and concern only the path that was asked for."""
    above = set(ancestors(top))

    def is_sound(path: TreePath, image: bytes) -> bool:
        is_wanted = covers(top, tree_path(path)) or path in above
        return is_wanted and (image in (ABSENT, UNKNOWN) or unpack_entry(expand(image))[0].path == path)

    with suppress(ValueError, InvalidPath):
        images = chain(past.images.items(), past.results.items())
        if (
            0 <= past.at_ms < _MAX_TIME_MS
            and past.results.keys() <= past.images.keys()
            and all(starmap(is_sound, images))
        ):
            return
    raise CallFailed(_MALFORMED)
