"""Tells other agents this host's trees, and asks for theirs: pings name trees only by hashes (decision 149)."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial

import msgspec
import trio
from msgspec.structs import replace

from l2sync.agent.config.file import MAX_TREES, Config
from l2sync.agent.config.root_attributes import root_attributes
from l2sync.agent.config.tree_settings import shared_options
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.cluster import Peer
from l2sync.frames import NO_OPTIONS, TreeOption, tree_tag
from l2sync.frames.ping_extensions import is_joining, note_in, note_tag
from l2sync.schema.status import OtherTreeInfo
from l2sync.schema.trees import ADOPTED_KEYS, GUARD_KEYS, ConfigFileQuery, PeerTree, PeerTrees, TreeQuery, TreeSettings

from .request_threads import RequestThreads
from .settings_comparison import SettingsComparison

STATUS_WAIT_S = 1.0
"""The longest time by which a peer may delay a status request."""
RETRY_S = 30.0
"""How long status requests leave a peer alone that has not answered."""
ROOT_WAIT_S = 3.0
MAX_CACHED = 16
"""The most trees of one peer that are kept for the status."""


class TreesCall(msgspec.Struct, frozen=True, tag="trees"):
    """The reply is a list of `PeerTree`, as for `TreesQuery`."""

    tree: str | None = None


class TreeCatalog:
    """Answers `TreeQuery` and `TreesCall`. It has no timer: peers are asked only when a user asks."""

    def __init__(self, driver: Driver, config: Config) -> None:
        self._node, self._calls, self._config = driver.node, driver.peer_calls, config
        self._file = os.path.abspath(config.file)
        self._own_tags = {
            tree_tag(tree.name, one) for tree in config.trees for one in (NO_OPTIONS, shared_options(tree))
        }
        self._threads = RequestThreads(2)
        self._lacked: dict[int, list[tuple[str, str]]] = {}
        """Names and paths of the trees that this host lacks, by the peer's session. A session's trees never change."""
        self._retry_at: dict[int, float] = {}
        self._calls.serve(TreesCall, self._describe)
        self.settings = SettingsComparison(driver, config)

    def configure(self, config: Config) -> None:
        """Use a reloaded configuration."""
        self._config = config
        self.settings.configure(config)

    async def answer(self, query: TreeQuery) -> PeerTrees | str:
        """The data of the reply to a request."""
        if isinstance(query, ConfigFileQuery):
            return self._file
        called = await self._calls.call_all(TreesCall(query.tree), list[PeerTree])
        trees = [replace(one, node=node) for node, reply in sorted(called.replies.items()) for one in reply[:MAX_TREES]]
        silent = [peer for peer in self._online() if peer.name not in called.replies]
        for name in self._node.trees if query.tree is None else [query.tree]:
            trees += _announced(silent, name)
        return PeerTrees(tuple(trees), called.failures, tuple(peer.name for peer in silent if not peer.pinged))

    async def refresh(self) -> None:
        """Update `other_trees`: ask each peer that announces an unknown tree, once in its session."""
        online, now = {peer.session: peer for peer in self._online()}, trio.current_time()
        self._lacked = {session: trees for session, trees in self._lacked.items() if session in online}
        self._retry_at = {session: at for session, at in self._retry_at.items() if session in online and at > now}
        unasked = (online[session] for session in online.keys() - self._lacked.keys() - self._retry_at.keys())
        if due := [peer for peer in unasked if self._has_other_trees(peer)]:
            with trio.move_on_after(STATUS_WAIT_S):
                async with trio.open_nursery() as nursery:
                    for peer in due:
                        self._retry_at[peer.session] = now + RETRY_S
                        nursery.start_soon(self._fetch, peer)
        with trio.move_on_at(now + STATUS_WAIT_S):
            await self.settings.refresh()

    def _online(self) -> Iterable[Peer]:
        return self._node.cluster.cluster_state.online()

    def _has_other_trees(self, peer: Peer) -> bool:
        # A state without a digest is an extension of the ping.
        return any(one.tree not in self._own_tags and any(one.digest) for one in peer.trees)

    async def _fetch(self, peer: Peer) -> None:
        with suppress(CallFailed):
            trees = await self._calls.call(peer.name, TreesCall(), list[PeerTree])
            lacked = [(one.name, one.path) for one in trees if one.name not in self._node.trees]
            self._lacked[peer.session] = lacked[:MAX_CACHED]

    def other_trees(self) -> tuple[OtherTreeInfo, ...]:
        """The trees that online peers have and this host lacks, as of the last `refresh`."""
        paths = dict[str, dict[str, str]]()
        for peer in self._online():
            for name, path in self._lacked.get(peer.session, ()):
                paths.setdefault(name, {})[peer.name] = path
        return tuple(OtherTreeInfo(name, at[min(at)], tuple(sorted(at))) for name, at in sorted(paths.items()))

    async def _describe(self, call: TreesCall) -> list[PeerTree]:
        if call.tree is None:
            return [PeerTree(tree.name, tree.path) for tree in self._config.trees]
        if (tree := next((one for one in self._config.trees if one.name == call.tree), None)) is None:
            return []
        shared, root = self._node.trees[tree.name], None
        if shared.paused is None:  # otherwise the directory may be a bare mount point
            with trio.move_on_after(ROOT_WAIT_S):
                root = await self._threads.run(partial(root_attributes, tree))
        settings = {key: getattr(tree, key) for key in (*ADOPTED_KEYS, *GUARD_KEYS)}
        return [PeerTree(tree.name, tree.path, joining=shared.awaits_members, settings=settings, root=root)]


def _announced(peers: list[Peer], name: str) -> Iterator[PeerTree]:
    """What the pings of these peers say of a tree."""
    tag = tree_tag(name)
    for peer in peers:
        if any(state.tree == tag for state in peer.trees):
            options = note_in(peer.trees, note_tag(name)).options
            settings: TreeSettings = {
                "owners": "name" if TreeOption.OWNERS_BY_NAME in options else "number",
                "conflicts": "aside" if TreeOption.CONFLICTS_ASIDE in options else "beside",
            }
            yield PeerTree(name, node=peer.name, joining=is_joining(peer.trees, name), settings=settings)
