"""Builds the coordinator that the settings name."""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from l2sync.bridge.settings import OverlaySettings
from l2sync.client.trio_client import TrioClient
from l2sync.system.settings import SettingsError

from .base import Coordinator
from .listing import ListingFactory
from .quorum import QuorumRegistry
from .quorum_access import PeerRequester, QuorumAccess
from .registration import RegistryCoordinator

if TYPE_CHECKING:
    from .zookeeper_client import Login


def make_coordinator(
    settings: OverlaySettings, control_socket: Path, overlords: PeerRequester, make_listing: ListingFactory
) -> Coordinator:
    """Build this host's coordinator. Raises SettingsError if the settings can't work.

    ``overlords``: the links by which it may reach the quorum through the `QuorumProxy` of other hosts.
    """
    if settings.coordinator == "zookeeper":
        # An agent does without these libraries, and so do most gates.
        from .zookeeper import ZookeeperRegistry

        root, session_s = settings.zookeeper_root, settings.session_s
        registry = ZookeeperRegistry(
            settings.zookeeper, root, session_s, lambda client: make_listing(client, settings), _login(settings)
        )
        return RegistryCoordinator(registry)
    # A link of its own, because locks must be renewed in time, whatever clients do.
    access = QuorumAccess(TrioClient(control_socket), overlords)
    return RegistryCoordinator(QuorumRegistry(access, settings.session_s))


def _login(settings: OverlaySettings) -> Login | None:
    """How to log in to ZooKeeper; None: without a user."""
    from .zookeeper_client import Login

    if not settings.zookeeper_user:
        return None
    if settings.zookeeper_sasl and find_spec("puresasl") is None:
        from l2sync.system.installation import Installation  # slow to import

        install = Installation.current().install_command("sasl")
        raise SettingsError(f"zookeeper_sasl needs the Python package pure-sasl; to add it, run: {install}")
    return Login(settings.zookeeper_user, settings.password(), settings.zookeeper_sasl)
