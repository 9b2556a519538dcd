"""Finds the peers whose shared tree settings differ from this host's (decision 165)."""

from __future__ import annotations

from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

import msgspec
import trio
from blake3 import blake3

from l2sync.agent.config.file import Config, TreeSection
from l2sync.agent.config.shared_settings import SettingValue, differences, shared_settings, valid_settings
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import CallFailed
from l2sync.cluster import Peer
from l2sync.frames.settings_digest import settings_digest_in
from l2sync.schema.status import SettingDifference

RETRY_S = 30.0
"""How long a peer that has not answered is left alone, unless its digest changes."""
MAX_DIFFERENCES = 16
"""The most that are kept of one peer, and the most in a status."""


class SettingsCall(msgspec.Struct, frozen=True, tag="settings"):
    """The reply is `HostSettings`."""


class HostSettings(msgspec.Struct, frozen=True):
    """A host's shared settings by tree and key, and the digest that its pings have for them."""

    digest: int
    trees: dict[str, dict[str, Any]]


class _Compared(NamedTuple):
    """The values that differed, by tree and key, while a peer had this digest."""

    digest: int
    values: dict[tuple[str, str], SettingValue]


class SettingsComparison:
    """Announces a digest of this host's settings, and fetches those of a peer once for each other digest.

    It has no timer: only a status request makes it call. Nothing is said of a peer whose present digest is unknown.
    """

    def __init__(self, driver: Driver, config: Config) -> None:
        self._driver = driver
        self._compared: dict[int, _Compared] = {}
        self._asked: dict[int, tuple[int, float]] = {}
        """By session: the digest for which a peer was last called, and when it may be called for it again."""
        self._trees: dict[str, TreeSection] = {}
        self._own = HostSettings(0, {})
        self.configure(config)
        driver.peer_calls.serve(SettingsCall, self._describe)

    def configure(self, config: Config) -> None:
        """Use a reloaded configuration."""
        self._trees = {tree.name: tree for tree in config.trees}
        settings = {name: shared_settings(tree) for name, tree in sorted(self._trees.items())}
        if settings != self._own.trees:
            digest = int.from_bytes(blake3(msgspec.msgpack.encode(settings)).digest(length=8), "big") or 1
            self._own, self._compared, self._asked = HostSettings(digest, settings), {}, {}
            self._driver.node.ctx.settings_digest = digest

    async def refresh(self) -> None:
        """Update `differences`. It may be cancelled."""
        self._driver.catch_up()  # pings wake no idle agent
        unlike, now = self._unlike_peers(), trio.current_time()
        self._compared = {session: comparison for session, comparison in self._compared.items() if session in unlike}
        self._asked = {
            session: request for session, request in self._asked.items() if session in unlike and request[1] > now
        }
        async with trio.open_nursery() as nursery:
            for session, (peer, digest) in unlike.items():
                known = (table[session][0] for table in (self._compared, self._asked) if session in table)
                if digest not in known:
                    self._asked[session] = digest, now + RETRY_S
                    nursery.start_soon(self._fetch, peer)

    def differences(self) -> tuple[SettingDifference, ...]:
        """What differs on online peers, as of the last `refresh`."""
        values = dict[tuple[str, str], dict[str, SettingValue]]()
        for session, (peer, digest) in self._unlike_peers().items() if self._compared else ():
            if (compared := self._compared.get(session)) is not None and compared.digest == digest:
                for setting, value in compared.values.items():
                    values.setdefault(setting, {})[peer.name] = value
        found = (
            difference
            for tree, key in sorted(values)
            for difference in differences(self._trees[tree], key, values[tree, key])
        )
        return tuple(islice(found, MAX_DIFFERENCES))

    def _unlike_peers(self) -> dict[int, tuple[Peer, int]]:
        """By session: the online peers that announce another digest than this host, with that digest."""
        peers = ((peer, settings_digest_in(peer.trees)) for peer in self._driver.node.cluster.cluster_state.online())
        return {peer.session: (peer, digest) for peer, digest in peers if digest not in (0, self._own.digest)}

    async def _fetch(self, peer: Peer) -> None:
        with suppress(CallFailed):
            reply = await self._driver.peer_calls.call(peer.name, SettingsCall(), HostSettings)
            differing = (
                ((name, key), value)
                for name, own in self._own.trees.items()
                for key, value in valid_settings(reply.trees.get(name, {})).items()
                if value != own[key]
            )
            self._compared[peer.session] = _Compared(reply.digest, dict(islice(differing, MAX_DIFFERENCES)))

    async def _describe(self, call: SettingsCall) -> HostSettings:
        return self._own
