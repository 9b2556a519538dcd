"""The section [overlay] of the configuration."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec

from l2sync.base.text import is_unicode
from l2sync.base.values import parse_rate_limit, value_faults
from l2sync.system.settings import SettingsError, SettingsFileError, read_named_file, split_address

_CLIENTS = ("127.0.0.1:5556",)
NO_ZOOKEEPER = "DiMint's node program needs a ZooKeeper server, and exits with 'bad hostname' if it is sent none"
NO_SEGMENT = "the gate neither connects to ZooKeeper nor lists this host there, because the host has no segment"


class OverlaySettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The keys of the section [overlay] in the agent's configuration. Only the gate reads them. All are optional.

    Addresses are IP addresses with ports.
    """

    listen: tuple[str, ...] = ("0.0.0.0:5557",)
    """Where the gates of other hosts reach this one. For `0.0.0.0` or `[::]`, they are told the address from which this
    host reaches the overlords. Empty: this gate only connects to others.
    """
    overlords: tuple[str, ...] = ()
    """Seed hosts: this gate connects to them first, and learns of all others. This host may be among them."""
    clients: tuple[str, ...] = _CLIENTS
    """Where ZeroMQ clients reach this host, with encryption (docs/compat/dimint.md). `l2sync segments --client-keys`
    prints their keys. The default is dropped if another setting needs its port.
    """
    foreign_nodes: tuple[str, ...] = ()
    """Where DiMint nodes reach this host, without encryption. They get a role, but neither files nor frames.

    DiMint's node program also needs `zookeeper`.
    """
    foreign_clients: tuple[str, ...] = ()
    """Where DiMint clients reach this host, without encryption."""
    coordinator: Literal["quorum", "zookeeper"] = "quorum"
    """What elects the bridge of each segment. It has no effect without `segment` under `[cluster]`."""
    zookeeper: tuple[str, ...] = ()
    """The ZooKeeper servers."""
    zookeeper_root: str = "/dimint"
    """The ZooKeeper path of this cluster."""
    zookeeper_user: str = ""
    """The user name for ZooKeeper."""
    zookeeper_password_file: str = ""
    """The file with that user's password."""
    zookeeper_sasl: bool = False
    """Log in by SASL (DIGEST-MD5) instead of ZooKeeper's scheme `digest`. Needs the Python package pure-sasl."""
    session_s: Annotated[int, msgspec.Meta(ge=2, le=600)] = 10
    """Seconds for which a bridge may be silent before another host takes over."""
    max_rate: str = ""
    """The highest rate of each link to another segment, such as `"50Mbit"`. Empty: no limit."""

    def faults(self) -> Iterator[tuple[str, str]]:
        """The invalid settings, as pairs of key and reason."""
        for key in ("listen", "overlords", "clients", "foreign_nodes", "foreign_clients", "zookeeper"):
            for address in getattr(self, key):
                try:
                    split_address(address)
                except SettingsError as error:
                    yield key, str(error)
        if self.coordinator == "zookeeper" and not self.zookeeper:
            yield "zookeeper", "it is empty, and the coordinator needs it"
        if not self.zookeeper_root.startswith("/") or self.zookeeper_root.endswith("/"):
            yield "zookeeper_root", f"{self.zookeeper_root!r} is not a ZooKeeper path"
        if bool(self.zookeeper_user) != bool(self.zookeeper_password_file):
            missing = "zookeeper_password_file" if self.zookeeper_user else "zookeeper_user"
            yield missing, "it is missing; zookeeper_user and zookeeper_password_file must both be set"
        yield from value_faults("max_rate", parse_rate_limit, self.max_rate)

    def warnings(self, has_segment: bool) -> Iterator[tuple[str, str]]:
        """The missing settings without which others have no use, as pairs of section and key, and reason."""
        if self.foreign_nodes and not self.zookeeper:
            yield "overlay.zookeeper", f"it is empty, but foreign_nodes is set: {NO_ZOOKEEPER}"
        if self.coordinator == "zookeeper" and not has_segment:
            yield "cluster.segment", f'it is missing, but coordinator is "zookeeper": {NO_SEGMENT}'

    def files(self) -> dict[str, str]:
        """The files that are read at the start, by key."""
        used = self.coordinator == "zookeeper" and self.zookeeper_user
        return {"zookeeper_password_file": self.zookeeper_password_file} if used else {}

    def password(self) -> str:
        """The password for ZooKeeper; empty if none is used. Raises SettingsFileError."""
        for key, file in self.files().items():
            password = read_named_file(key, file).strip()
            if not password:
                raise SettingsFileError(key, file, "it is empty", f"write the password of {self.zookeeper_user} in it")
            if not is_unicode(password):
                raise SettingsFileError(key, file, "it is not UTF-8 text", "save it as UTF-8")
            return password
        return ""

    def client_addresses(self) -> tuple[str, ...]:
        """``clients``. The default gives way if another setting needs its port."""
        in_use = {*self.listen, *self.foreign_nodes, *self.foreign_clients} & {*_CLIENTS, "0.0.0.0:5556", "[::]:5556"}
        return () if in_use and self.clients == _CLIENTS else self.clients

    def max_rate_bytes(self) -> int | None:
        """``max_rate`` in bytes per second."""
        return parse_rate_limit(self.max_rate)
