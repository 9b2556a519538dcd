"""The settings of the links to other segments."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec

from l2sync.base.rates import LEAST_RATE, parse_rate
from l2sync.gate.http.settings import SettingsError, split_address

_CLIENTS = ("127.0.0.1:5556",)


class OverlaySettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The keys of the section [overlay] in the agent's configuration. Only the gate reads them. All are optional.

    Addresses are IP addresses with ports.
    """

    listen: tuple[str, ...] = ("0.0.0.0:5557",)
    """Where the gates of other hosts reach this one. Without any, this one connects to them."""
    overlords: tuple[str, ...] = ()
    """Hosts to which this one connects at first. This host may be among them."""
    clients: tuple[str, ...] = _CLIENTS
    """Where clients with the cluster's keys reach this host."""
    foreign_nodes: tuple[str, ...] = ()
    """Where nodes of another system reach this host, without encryption. They get a role, and nothing of ours."""
    foreign_clients: tuple[str, ...] = ()
    """Where clients of another system reach this host, without encryption."""
    coordinator: Literal["quorum", "zookeeper"] = "quorum"
    zookeeper: tuple[str, ...] = ()
    """The servers of ZooKeeper."""
    zookeeper_root: str = "/dimint"
    """The path under which ZooKeeper keeps what concerns this cluster."""
    zookeeper_user: str = ""
    zookeeper_password_file: str = ""
    zookeeper_sasl: bool = False
    """Whether this user logs in by SASL (DIGEST-MD5), instead of ZooKeeper's scheme `digest`."""
    session_s: Annotated[int, msgspec.Meta(ge=2, le=600)] = 10
    """How long a bridge may be silent before another host takes over."""
    max_rate: str = ""
    """The highest rate of each wide link, such as "50Mbit". By default there is no limit."""

    def faults(self) -> Iterator[tuple[str, str]]:
        """What can't work, each with its key."""
        for key in ("listen", "overlords", "clients", "foreign_nodes", "foreign_clients", "zookeeper"):
            for address in getattr(self, key):
                try:
                    split_address(address)
                except SettingsError as error:
                    yield key, str(error)
        if self.coordinator == "zookeeper" and not self.zookeeper:
            yield "zookeeper", "it is empty, and the coordinator needs it"
        if not self.zookeeper_root.startswith("/") or self.zookeeper_root.endswith("/"):
            yield "zookeeper_root", f"{self.zookeeper_root!r} is no path of ZooKeeper"
        if bool(self.zookeeper_user) != bool(self.zookeeper_password_file):
            missing = "zookeeper_password_file" if self.zookeeper_user else "zookeeper_user"
            yield missing, "it is missing, and the other one of the two is set"
        if self.max_rate and (parse_rate(self.max_rate) or 0) < LEAST_RATE:
            yield "max_rate", f"{self.max_rate!r} is not a rate"

    def client_addresses(self) -> tuple[str, ...]:
        """``clients``. The default gives way if another setting needs its port."""
        taken = {*self.listen, *self.foreign_nodes, *self.foreign_clients} & {*_CLIENTS, "0.0.0.0:5556", "[::]:5556"}
        return () if taken and self.clients == _CLIENTS else self.clients

    def most_rate(self) -> int | None:
        """``max_rate`` in bytes per second."""
        return parse_rate(self.max_rate)
