"""What this host does because settings of the quorum ask it of all agents."""

from __future__ import annotations

from collections.abc import Mapping

import structlog

from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.key_rotation import KeyRotation
from l2sync.agent.runtime.rate_limit import RateLimit
from l2sync.base.values import portable_rate
from l2sync.node.api import ObeyBansRequest
from l2sync.node.node import Node
from l2sync.node.queries.requests import not_to_ban

from .common_settings import BAN, DROP_KEY, MAX_RATE, USE_KEY, key_of, rate_of


class ClusterSettingsApplier:
    """Carries out the settings that `CommonSettings` reports."""

    def __init__(self, node: Node, driver: Driver, rate_limit: RateLimit, key_rotation: KeyRotation) -> None:
        self._node = node
        self._driver = driver
        self._rate_limit = rate_limit
        self._key_rotation = key_rotation

    def obey(self, settings: Mapping[str, bytes]) -> None:
        """Obey all settings but bans, as they are now."""
        rate = settings.get(MAX_RATE)
        if self._rate_limit.set_common(None if rate is None else rate_of(rate)):
            told = "no limit" if rate is None else rate.decode(errors="backslashreplace")
            structlog.get_logger().info("common_rate", setting=MAX_RATE, rate=told)
        self._key_rotation.order(key_of(settings.get(USE_KEY, b"")), key_of(settings.get(DROP_KEY, b"")))

    def ban(self, names: frozenset[str]) -> None:
        """Order the bans that settings ask for, and lift those that no longer stand. Only the master does this."""
        self._driver.submit(lambda number: ObeyBansRequest(number, names))

    def prepare(self, name: str, value: bytes) -> bytes:
        """The value to store, so that it means the same on all hosts.

        Raises ValueError: the reason why the hosts could not obey this setting now, as far as this one knows.
        """
        if name.startswith(BAN):
            cluster_state = self._node.ctx.cluster.cluster_state
            if reason := not_to_ban(name.removeprefix(BAN), cluster_state.name, cluster_state.registry):
                raise ValueError(reason)
        if name == MAX_RATE:
            return portable_rate(value.decode()).encode()
        if name in (USE_KEY, DROP_KEY):
            return self._key_rotation.choose(value.decode(), drop=name == DROP_KEY).encode()
        return value
