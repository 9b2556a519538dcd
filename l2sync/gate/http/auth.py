"""Who calls: our own hosts, people and programs with a token or a certificate, users of this host, foreign members."""

from __future__ import annotations

import hmac
import os
from collections.abc import Iterable, Mapping
from ipaddress import ip_network
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import structlog
from starlette.requests import HTTPConnection
from starlette.responses import Response
from starlette.routing import BaseRoute, Match
from starlette.types import ASGIApp, Receive, Scope, Send

from l2sync.base.addresses import is_ip, is_loopback, network_of, plain_address
from l2sync.process.rights import Rights

from .failed_attempts import FailedAttempts
from .local_users import LocalUsers, user_name
from .problems import problem
from .roles import Role
from .settings import HttpSettings
from .socket_owner import Peer
from .token_strength import is_weak
from .tokens import PREFIX, TokenFile
from .web_pages import has_own_name, is_from_elsewhere, is_of_another_site

_UNKNOWN = (
    "authentication is required: send a token (Authorization: Bearer ..., see l2sync token), use a certificate of this "
    "host's CA, or call from this host as root or as a member of the agent's control_group"
)
_UNKNOWN_USER = "the gate can't find out which local user has opened this connection"
# With ProcSubset=pid, the kernel may hide /proc/self/net if systemd itself lacks CAP_NET_ADMIN.
_UNKNOWN_USER_REMEDY = (
    "send a token (see l2sync token); or, in a container without CAP_NET_ADMIN, add RestrictAddressFamilies=AF_NETLINK "
    "under [Service] by systemctl edit l2sync-gate, and restart it"
)
_WORKLOAD_ROLES = {Rights.BASIC: Role.NONE, Rights.READ: Role.READ, Rights.OPERATE: Role.OPERATE}
_ELSEWHERE = "this request comes from a web page of another site; to allow that site, add it to origins under [gate]"
_NAME = "the gate does not know the name in the Host header: use its IP address, or add it to names under [gate]"


class Caller(NamedTuple):
    """Who has sent a request.

    ``trusted``: one of our own hosts, or a user of this one who may use the agent's control socket.
    ``addresses``: those that a foreign member may have.
    ``granted``: the role of all others.
    ``name``: for the log.
    ``is_workload``: a confined workload of this host, which may get the status and flush whatever its role.
    """

    trusted: bool
    addresses: tuple[str, ...] = ()
    granted: Role = Role.NONE
    name: str = "unknown"
    is_workload: bool = False

    @property
    def is_host(self) -> bool:
        """Whether it may send messages of a quorum or a group. People may not, whatever their role."""
        return self.trusted or bool(self.addresses)

    @property
    def role(self) -> Role:
        """What it may do beside the quorum's messages."""
        return Role.ADMIN if self.trusted else self.granted


class Refused(Exception):
    """A request that is refused before its body is read."""

    def __init__(self, status: int, code: str, text: str, wait_s: int = 0) -> None:
        super().__init__(text)
        self.status, self.code, self.wait_s = status, code, wait_s


class AddressGrants:
    """Roles that IP addresses have without a token, on some routes only. ``roles``: by address or network."""

    def __init__(self, routes: Iterable[BaseRoute], roles: Mapping[str, str]) -> None:
        self._routes = tuple(routes)
        grants = [(ip_network(network), Role[role.upper()]) for network, role in roles.items()]
        self._grants = sorted(grants, key=lambda grant: -grant[0].prefixlen)

    def role(self, connection: HTTPConnection) -> Role | None:
        """The role of the most specific network that has the caller; None: there is none, or it is another route."""
        if not self._grants or not is_ip(host := _host(connection)):
            return None
        if not any(route.matches(connection.scope)[0] is Match.FULL for route in self._routes):
            return None
        address = plain_address(host)
        return next((role for network, role in self._grants if address in network), None)


class Authentication:
    """Middleware: sets ``request.state.caller``, or refuses the request before its body is read.

    ``public``: routes that answer everybody. ``users``: what users of this host may do. Raises SettingsError if the
    token of our own hosts can't be read.
    """

    def __init__(
        self,
        app: ASGIApp,
        settings: HttpSettings,
        users: LocalUsers,
        public: Iterable[BaseRoute],
        grants: AddressGrants | None = None,
    ) -> None:
        self._app = app
        self._settings = settings
        self._users = users
        self._public = tuple(public)
        self._grants = grants
        self._names = settings.own_names()
        self._origins = settings.allowed_origins()
        token = settings.token()
        self._hosts_token = token.encode() if token else None
        self._is_weak = token is not None and is_weak(token)
        self._hosts: set[str] = set()
        """The addresses that have sent a weak token of our hosts."""
        self._tokens = TokenFile(Path(settings.tokens))
        self._failed = FailedAttempts()
        self._has_logged_unknown_user = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "websocket":
            await send({"type": "websocket.close"})  # no route takes any
            return
        if scope["type"] == "http":
            connection = HTTPConnection(scope)
            if any(route.matches(scope)[0] is Match.FULL for route in self._public):
                connection.state.caller = Caller(trusted=False)
            else:
                try:
                    connection.state.caller = await self._identify(connection)
                except Refused as refused:
                    await _refusal(refused)(scope, receive, send)
                    return
                if (peer := _peer(connection)) is not None:
                    peer.known_as = connection.state.caller.name
        await self._app(scope, receive, send)

    async def _identify(self, connection: HTTPConnection) -> Caller:
        """Who calls. Raises Refused."""
        if is_of_another_site(connection):
            if connection.headers.get("origin") not in self._origins:
                raise Refused(403, "other_site", _ELSEWHERE)
            # The browser may have a certificate, or a trusted address. So only a token shows what the page may do.
            if "authorization" not in connection.headers:
                raise Refused(401, "unauthorized", _UNKNOWN)
            return await self._by_token(connection)
        caller = await self._known(connection)
        if is_from_elsewhere(connection):  # by a link, which shows a page, but changes nothing
            return Caller(False, granted=min(caller.role, Role.READ), name=caller.name)
        return caller

    async def _known(self, connection: HTTPConnection) -> Caller:
        if self._settings.ca and connection.scope["scheme"] == "https":
            return self._by_certificate(connection)
        if "authorization" in connection.headers:
            return await self._by_token(connection)
        caller = await self._by_address(connection)
        if not has_own_name(connection, self._names):
            raise Refused(403, "unknown_name", _NAME)
        return caller

    def _by_certificate(self, connection: HTTPConnection) -> Caller:
        """TLS has checked the certificate. Those that the settings don't name are of our own hosts."""
        name = connection.state.peer.certificate_name()
        role = self._settings.certificates.get(name)
        named = f"certificate {name}"
        return Caller(True, name=named) if role is None else Caller(False, granted=Role[role.upper()], name=named)

    async def _by_token(self, connection: HTTPConnection) -> Caller:
        """Raises Refused if the token is wrong, or if it may be one guess too many at a weak one.

        A token that can't be guessed counts however many wrong ones its sender has sent: a user of a host could else
        keep out its gate. A weak one is not even compared while its sender has to wait, since any difference in the
        reply would show that a guess is right.
        """
        kind, _, given = connection.headers["authorization"].partition(" ")
        given = given.strip() if kind.lower() == "bearer" else ""
        host, peer = _host(connection), _peer(connection)
        as_host = Caller(trusted=True, name=f"a host at {host}")
        is_proven = peer is not None and peer.known_as == as_host.name
        if (is_proven or not self._is_weak) and self._is_hosts_token(given):
            return as_host
        if found := self._tokens.find(given):
            name, role = found
            return Caller(False, granted=Role[role.upper()], name=f"token {name}")
        if peer is not None and is_proven:
            peer.known_as = ""  # a proxy may pass on the requests of many over one connection
        sender = await self._sender(connection)
        # A program that keeps sending a removed token must not use up the attempts of its host.
        account = f"{sender} {PREFIX}" if given.startswith(PREFIX) else sender
        # No checkpoint from here on, so parallel connections get no more attempts than one.
        if wait_s := self._failed.wait_s(account):
            raise Refused(429, "too_many_attempts", f"too many wrong tokens: try again in {wait_s} s", wait_s)
        if self._is_hosts_token(given):
            self._hosts.add(host)
            return as_host
        self._failed.add(account)
        structlog.get_logger().warning("token_refused", sender=sender)
        raise Refused(401, "unauthorized", _UNKNOWN)

    def _is_hosts_token(self, given: str) -> bool:
        return self._hosts_token is not None and hmac.compare_digest(given.encode(), self._hosts_token)

    async def _sender(self, connection: HTTPConnection) -> str:
        """Whose attempts are counted together: those of a user of this host, of an address, or of a network of IPv6.

        One of our hosts is counted apart from its network, in which there may be strangers.
        """
        host, user = _host(connection), await _local_user(connection)
        if user is not None:
            return user_name(user)
        return host if host in self._hosts else network_of(host)

    async def _by_address(self, connection: HTTPConnection) -> Caller:
        """A user of this host, a client that is admitted by its address, or a foreign member. Raises Refused."""
        host, user = _host(connection), await _local_user(connection)
        if user is not None and await self._users.may_control(user):
            peer = _peer(connection)
            if peer is not None and (rights := await self._users.rights(user, peer)) < Rights.ADMIN:
                return Caller(False, granted=_WORKLOAD_ROLES[rights], name="a workload", is_workload=True)
            return Caller(trusted=True, name=user_name(user))
        if self._grants and (role := self._grants.role(connection)):
            return Caller(False, granted=role, name=f"address {host}")
        if addresses := tuple(url for url in self._settings.foreign if _is_at(url, host)):
            return Caller(False, addresses, name=addresses[0])
        if user is not None and self._settings.others == "read":
            return Caller(False, granted=Role.READ, name=user_name(user))
        if user is None and is_loopback(host):
            if not self._has_logged_unknown_user:  # once, since anybody could fill the log
                self._has_logged_unknown_user = True
                structlog.get_logger().warning("local_user_unknown", reason=_UNKNOWN_USER, remedy=_UNKNOWN_USER_REMEDY)
            raise Refused(401, "unauthorized", f"{_UNKNOWN_USER}; {_UNKNOWN_USER_REMEDY}")
        raise Refused(401, "unauthorized", _UNKNOWN)


def _refusal(refused: Refused) -> Response:
    response = problem(refused.status, refused.code, str(refused))
    if refused.status == 401:
        response.headers["WWW-Authenticate"] = "Bearer"
    if refused.wait_s:
        response.headers["Retry-After"] = str(refused.wait_s)
    return response


def _host(connection: HTTPConnection) -> str:
    return connection.client.host if connection.client else ""


def _peer(connection: HTTPConnection) -> Peer | None:
    peer: Peer | None = connection.scope.get("state", {}).get("peer")
    return peer


async def _local_user(connection: HTTPConnection) -> int | None:
    """The user of this host who calls; None: it is another host, or the connection has ended."""
    if not is_loopback(_host(connection)):
        return None
    peer = _peer(connection)
    return os.geteuid() if peer is None else await peer.owner()  # without a connection, this process calls itself


def _is_at(url: str, host: str) -> bool:
    try:
        return plain_address(urlsplit(url).hostname or "") == plain_address(host)
    except ValueError:
        return False
