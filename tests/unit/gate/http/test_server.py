"""The app behind a real server: mutual TLS, and plain HTTP on this host."""

from __future__ import annotations

import datetime
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ipaddress import ip_address
from pathlib import Path

import httpx2
import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route
from structlog.testing import capture_logs

from l2sync.compat.clusterconsensus.codec import encode_request
from l2sync.compat.clusterconsensus.routes import consensus_routes
from l2sync.consensus.messages import Accept, Accepted, Envelope, Member
from l2sync.gate.http.roles import Role, needs
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.gate.http.settings import HttpSettings

US = Member("web1", 7)
BODY = encode_request(Envelope(7, US, Accept(2, 3))).body


def make_certificates(place: Path) -> HttpSettings:
    """Given a CA, and a host with a certificate of it."""
    names, keys = ("ca", "host"), [ec.generate_private_key(ec.SECP256R1()) for _ in range(2)]
    issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ca")])
    now = datetime.datetime.now(datetime.UTC)
    for name, key in zip(names, keys, strict=True):
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        made = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
        made = made.not_valid_before(now).not_valid_after(now + datetime.timedelta(days=1))
        made = made.add_extension(x509.BasicConstraints(ca=name == "ca", path_length=None), critical=True)
        address = x509.IPAddress(ip_address("127.0.0.1"))
        made = made.add_extension(x509.SubjectAlternativeName([address]), critical=False)
        made = made.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(keys[0].public_key())
        signed = made.add_extension(authority, critical=False).sign(keys[0], hashes.SHA256())
        (place / f"{name}.pem").write_bytes(signed.public_bytes(serialization.Encoding.PEM))
        secret = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        (place / f"{name}.key").write_bytes(secret)
    files = (str(place / name) for name in ("host.pem", "host.key", "ca.pem"))
    certificate, key_file, ca = files
    return HttpSettings(listen=("127.0.0.1:0",), certificate=certificate, key=key_file, ca=ca)


async def accept(cluster: str, envelope: Envelope) -> Envelope:
    return Envelope(7, US, Accepted(2, 3, True))


def new_client(verify: ssl.SSLContext | bool = False) -> httpx2.AsyncClient:
    """A client without a proxy. httpx's default timeout of 5 s is too short for a busy machine."""
    return httpx2.AsyncClient(verify=verify, trust_env=False, timeout=60)


@asynccontextmanager
async def served(settings: HttpSettings) -> AsyncIterator[str]:
    """The URL of a member that accepts everything."""
    async with trio.open_nursery() as nursery:
        app = build_app(consensus_routes(accept), settings)
        (url,) = await nursery.start(serve, app, settings, open_sockets(settings))
        yield url
        nursery.cancel_scope.cancel()


async def test_only_a_host_with_a_certificate_of_the_ca_is_heard(tmp_path: Path) -> None:
    settings = make_certificates(tmp_path)
    async with served(settings) as url:
        assert url.startswith("https://")
        place = f"{url}/_clusterc/web/accept"
        async with new_client(settings.client_tls()) as ours:
            assert (await ours.post(place, content=BODY)).json()["Accepted"] is True
        without = HttpSettings(ca=settings.ca).client_tls()
        async with new_client(without) as stranger:
            with pytest.raises(httpx2.HTTPError):
                await stranger.post(place, content=BODY)


async def test_a_ca_without_key_usage_works_with_the_strict_default_of_python_3_13(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As a CA from plain `openssl req -x509`, that of `make_certificates` has no key usage."""
    create = ssl.create_default_context

    def create_strict(*arguments: object, **options: object) -> ssl.SSLContext:
        context = create(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr("ssl.create_default_context", create_strict)
    monkeypatch.setattr("hypercorn.config.create_default_context", create_strict)
    settings = make_certificates(tmp_path)
    async with served(settings) as url, new_client(settings.client_tls()) as client:
        assert (await client.post(f"{url}/_clusterc/web/accept", content=BODY)).status_code == 200


async def test_a_certificate_that_the_settings_name_has_its_role_only(tmp_path: Path) -> None:
    """Given a certificate for "host", then it is one of our hosts, unless the settings make it a reader."""
    hosts = make_certificates(tmp_path)
    for settings, role in ((hosts, "ADMIN"), (replace(hosts, certificates={"host": "read"}), "READ")):

        async def tell(request: Request) -> Response:
            return PlainTextResponse(request.state.caller.role.name)

        async with trio.open_nursery() as nursery:
            app = build_app([Route("/", needs(Role.READ, tell))], settings)
            (url,) = await nursery.start(serve, app, settings, open_sockets(settings))
            async with new_client(settings.client_tls()) as client:
                assert (await client.get(url)).text == role
            nursery.cancel_scope.cancel()


async def test_this_host_needs_no_certificate() -> None:
    async with served(HttpSettings(listen=("127.0.0.1:0",))) as url, new_client() as client:
        answer = await client.post(f"{url}/_clusterc/web/accept", content=BODY)
    assert answer.status_code == 200 and "server" not in answer.headers


async def test_an_error_in_a_route_is_logged() -> None:
    async def fail(cluster: str, envelope: Envelope) -> Envelope:
        raise ZeroDivisionError("a fault of ours")

    app = build_app(consensus_routes(fail), HttpSettings())
    transport = httpx2.ASGITransport(app, raise_app_exceptions=False)
    with capture_logs() as logs:
        async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1:10000") as client:
            answer = await client.post("/_clusterc/web/accept", content=BODY)
    assert answer.status_code == 500
    assert [(one["event"], one["reason"]) for one in logs] == [("request_failed", "a fault of ours")]
