"""The settings of a service that speaks HTTP: where it listens, and whom it believes."""

from __future__ import annotations

import os
import re
import ssl
import stat
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_network
from shlex import quote
from typing import Literal, NoReturn
from urllib.parse import urlsplit

import msgspec

from l2sync.base.addresses import is_ip, is_loopback
from l2sync.base.text import plain_spaces
from l2sync.consensus.foreign import is_url
from l2sync.schema.workloads import Engine
from l2sync.system.settings import SettingsError, SettingsFileError, read_named_file, split_address

from .token_strength import is_weak
from .tokens import RoleName

_LEAST_TOKEN = 16
_HOW = (
    "set token_file (a token that all your hosts share), or certificate, key and ca (mutual TLS), or name the hosts of "
    "other programs in foreign"
)
PRIVATE_CA_VERIFY_FLAGS = ssl.VERIFY_X509_TRUSTED_FIRST
"""How certificates of `ca` are verified, with any Python.

From 3.13, the default adds VERIFY_X509_STRICT, which refuses a CA from plain `openssl req -x509`: it has no key usage.
"""


class HttpSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The keys of the file. All are optional."""

    listen: tuple[str, ...] = ("127.0.0.1:10000",)
    """The IP addresses and ports to listen on."""
    token_file: str = ""
    """The file with the token that all hosts of the cluster share. It authenticates quorum members over HTTP."""
    certificate: str = ""
    """This host's TLS certificate (PEM). With it, the service speaks HTTPS only."""
    key: str = ""
    """The private key of that certificate (PEM)."""
    ca: str = ""
    """The CA of client certificates (PEM). With it, every client needs a certificate, also on this host. A client that
    has one counts as a host of the cluster, unless `certificates` names it.
    """
    foreign: tuple[str, ...] = ()
    """The URLs of members that run clusterconsensus (docs/compat/clusterconsensus.md). They are authenticated by IP
    address only.
    """
    tokens: str = "/etc/l2sync/tokens"
    """The file with the tokens of people and programs, which `l2sync token` writes."""
    certificates: dict[str, RoleName] = {}
    """The roles of people and programs with a client certificate, by common name: `read`, `operate` or `admin`."""
    others: Literal["none", "read"] = "none"
    """The role of local users who may not use the control socket. Those who may use it have the role `admin`."""
    names: tuple[str, ...] = ()
    """The host names, besides this host's addresses and localhost, that a request without a token or certificate may
    use. This check prevents DNS rebinding.
    """
    origins: tuple[str, ...] = ()
    """Other origins whose web pages may use the API (CORS), such as `https://admin.example`. They need a token."""

    def faults(self) -> Iterator[tuple[str, str]]:
        """What can't work, each with its key."""
        if bool(self.certificate) != bool(self.key):
            yield ("key" if self.certificate else "certificate"), "it is missing; certificate and key must both be set"
        if self.ca and not self.certificate:
            yield "certificate", "it is missing, and ca needs it"
        if not self.listen:
            yield "listen", "it is empty"
        for address in self.listen:
            try:
                split_address(address)
            except SettingsError as error:
                yield "listen", str(error)
        for url in self.foreign:
            if not is_url(url) or not is_ip(urlsplit(url).hostname):
                yield "foreign", f"{url} is not a URL with an IP address"
        for origin in self.origins:
            if not is_url(origin.lower()):
                yield (
                    "origins",
                    f"{origin} is not an origin: leave out the path, and the slash at the end",
                )

    def files(self) -> dict[str, str]:
        """The files that are read at the start, by key."""
        return {key: file for key in ("token_file", "certificate", "key", "ca") if (file := getattr(self, key))}

    def token(self) -> str | None:
        """The token. Raises SettingsFileError if it can't be read, or is no token."""
        if not self.token_file:
            return None
        token = plain_spaces(read_named_file("token_file", self.token_file)).strip()
        if "\n" in token:
            reason = "it has more than one line"
        elif not token.isascii() or not token.isprintable():
            reason = "it has a character that is not printable ASCII"
        elif len(token) < _LEAST_TOKEN:
            reason = f"a token needs at least {_LEAST_TOKEN} letters and digits"
        else:
            return token
        remedy = f"copy it from another host, or make one for all with: openssl rand -hex 32 >{quote(self.token_file)}"
        raise SettingsFileError("token_file", self.token_file, reason, remedy)

    def token_warnings(self) -> Iterator[tuple[str, str]]:
        """Why others could get a token that is accepted: reasons with remedies. `token` reports unusable ones."""
        file = self.token_file
        with suppress(OSError, SettingsFileError):
            if not file or not stat.S_ISREG(mode := os.stat(file).st_mode):
                return  # a pipe can be read only once
            if is_weak(self.token() or ""):
                reason = f"{file}: the token is weak (short, repetitive or made of words), and gives a host's rights"
                yield reason, f"make a new one, and copy it to all hosts: openssl rand -hex 32 >{quote(file)}"
            if mode & (stat.S_IROTH | stat.S_IWOTH):
                access = "read" if mode & stat.S_IROTH else "change"
                reason = (
                    f"{file}: all users can {access} it (mode {stat.S_IMODE(mode):04o}), and so get a host's rights"
                )
                yield reason, f"give it the service's group (chgrp l2sync), and run: chmod 640 {quote(file)}"

    def client_tls(self) -> ssl.SSLContext:
        """For requests to other hosts. The server uses the same files. Raises SettingsFileError."""
        for key in ("certificate", "key", "ca"):
            # OpenSSL would wait at a FIFO, and does not say which file it could not read.
            if file := getattr(self, key):
                read_named_file(key, file)
        context = _trusting("ca", self.ca)
        if self.ca:
            context.verify_flags = PRIVATE_CA_VERIFY_FLAGS
        if self.certificate:
            _trusting("certificate", self.certificate)  # so that the next error can only be the key's
            try:
                context.load_cert_chain(self.certificate, self.key, self._refuse_passphrase)
            except OSError as error:
                reason = f"it is not a usable private key for {self.certificate} ({_tls_reason(error)})"
                raise SettingsFileError("key", self.key, reason, "give the certificate's own key, as PEM") from None
        return context

    def _refuse_passphrase(self) -> NoReturn:
        remedy = (
            f"remove that, and set key to the new file: openssl pkey -in {quote(self.key)} -out {quote(self.key)}.plain"
        )
        raise SettingsFileError("key", self.key, "it has a passphrase, which a service cannot ask for", remedy)

    def own_url(self) -> str:
        """A URL at which commands on this host reach the service."""
        found = [split_address(address) for address in self.listen]
        here = [({"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host), port) for host, port in found]
        host, port = next((one for one in here if is_loopback(one[0])), here[0])
        return f"{'https' if self.certificate else 'http'}://{f'[{host}]' if ':' in host else host}:{port}"

    def own_names(self) -> frozenset[str]:
        """The names that requests may give this host."""
        return frozenset(map(_host_name, self.names))

    def allowed_origins(self) -> tuple[str, ...]:
        """``origins`` as browsers send them: in lower case, and without a default port (RFC 6454)."""
        return tuple(re.sub(r"^(http:.*):80$|^(https:.*):443$", r"\1\2", one.lower()) for one in self.origins)

    def warnings(self) -> Iterator[tuple[str, str]]:
        """What is valid, but probably not what was intended, each with its key."""
        for name in self.names:
            if (host := _host_name(name)) != name.lower():
                yield "names", f"{name!r} counts as {host!r}, since only the host name is compared"
        for key, values in (("names", self.names), ("origins", self.origins)):
            yield from ((key, f"{one!r} matches nothing, since * is not a wildcard") for one in values if "*" in one)

    def objection(self, url: str) -> str | None:
        """Why no message of ours may go to this URL; None: it may."""
        if url in self.foreign or is_loopback(urlsplit(url).hostname or ""):
            return None
        if self.ca:  # a token that is sent without TLS would make the certificates worthless
            return None if url.startswith("https:") else "ca is set, so the gate sends to https:// URLs only"
        if self.token_file:
            return None
        return f"the gate can't authenticate to it, and sends it nothing: {_HOW}"


class GateSettings(HttpSettings, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The keys of the section [gate] in the agent's configuration."""

    members: dict[str, str] = {}
    """The URLs at which foreign members find the gates of members on the segment, by node name."""
    groups: tuple[str, ...] = ()
    """The mixed groups in which this host takes part, whose master may be a clusterconsensus member."""
    workloads: tuple[Engine, ...] = ()
    """The engines of the workloads that this host runs: `process`, `systemd` or `libvirt`.

    Whoever may use the control socket of any host of the cluster can declare workloads, and so run commands here with
    the gate's rights.
    """
    workload_users: tuple[str, ...] = ()
    """The users as whom the engine `systemd` runs the commands of workloads on this host, such as `www-data`.

    Whoever can declare workloads gets the rights of these users here. Root and the gate's user are always refused.
    """
    allow_commands: tuple[str, ...] = ()
    """Command lines that clients of the management API (docs/compat/batu.md) may run here, as the gate's user."""
    broker: tuple[str, ...] = ("127.0.0.1:8080",)
    """The IP addresses and ports for clients of the message broker protocol (docs/compat/aizumi.md). Empty: none.

    If one of the ports is in use, the gate runs without all of them. On loopback addresses they speak plain HTTP, even
    if `certificate` is set.
    """
    compat_clients: dict[str, RoleName] = {}
    """The roles of batu and aizumi clients that have no token, by IP address or network, such as `10.0.0.0/24`.

    They hold on the routes of these two protocols only. aizumi needs `operate`. With `admin`, a client can run any
    program on the hosts that have `workloads` (docs/security.md).
    """

    def warnings(self) -> Iterator[tuple[str, str]]:
        """What is valid, but probably not what was intended, each with its key."""
        yield from HttpSettings.warnings(self)
        if self.compat_clients and self.ca:
            yield "compat_clients", "it admits no other host, because with ca each client needs a certificate"
        for network, role in self.compat_clients.items():
            if not ip_network(network).prefixlen:
                yield "compat_clients", f"{network} gives the role {role} to everybody who reaches the gate"

    def own_names(self) -> frozenset[str]:
        """The names that requests may give this host. Foreign members have some from ``members``."""
        told = {urlsplit(url).hostname or "" for url in self.members.values()}
        return HttpSettings.own_names(self) | told

    def faults(self) -> Iterator[tuple[str, str]]:
        """What can't work, each with its key."""
        yield from HttpSettings.faults(self)
        for address in self.broker:
            try:
                split_address(address)
            except SettingsError as error:
                yield "broker", str(error)
        for network in self.compat_clients:
            try:
                ip_network(network)
            except ValueError:
                yield "compat_clients", f"{network!r} is neither an IP address nor a network such as 10.0.0.0/24"
        for name in self.groups:
            if not name or "/" in name:
                yield "groups", f"{name!r} can't be a group's name, which is part of a path"
        for url in self.members.values():
            if not is_url(url):
                yield "members", f"{url} is not the URL of a host"


def _trusting(key: str, file: str) -> ssl.SSLContext:
    """A client's context that trusts the certificates in a file, or else the system's. Raises SettingsFileError."""
    try:
        return ssl.create_default_context(cafile=file or None)
    except OSError as error:
        reason = f"it has no certificate ({_tls_reason(error)})"
        raise SettingsFileError(key, file, reason, "give a PEM file, saved as ASCII or UTF-8") from None


def _tls_reason(error: OSError) -> str:
    return (getattr(error, "reason", None) or "not PEM").lower().replace("_", " ")


def _host_name(name: str) -> str:
    """A host name in lower case, without the scheme, port or spaces that may have been written with it."""
    try:
        return urlsplit(name.strip() if "//" in name else f"//{name.strip()}").hostname or name.lower()
    except ValueError:
        return name.lower()
