"""The interface by which a foreign protocol lists this host in ZooKeeper, in the coordinator's session."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol, TypeAlias

from l2sync.bridge.settings import OverlaySettings

from .base import HostRecord

if TYPE_CHECKING:
    from .zookeeper_client import ZookeeperClient


class Listing(Protocol):
    """Ephemeral znodes that show this host to other programs."""

    async def publish(self, here: HostRecord, is_bridge: bool) -> None:
        """Bring the znodes up to date. Called at each poll of the registry; never raises."""


ListingFactory: TypeAlias = Callable[["ZookeeperClient", OverlaySettings], Listing]
