"""Requests that a web page makes its reader's browser send. A page of another site must not act as its reader."""

from __future__ import annotations

from collections.abc import Container
from urllib.parse import urlsplit

from starlette.requests import HTTPConnection

from l2sync.base.addresses import is_ip


def is_of_another_site(connection: HTTPConnection) -> bool:
    """Whether a page that the gate has not served caused this request. Links to the gate don't count."""
    origin = connection.headers.get("origin")
    if origin is not None and origin.lower() not in _own_origins(connection):
        return True
    return is_from_elsewhere(connection) and not _follows_link(connection)


def is_from_elsewhere(connection: HTTPConnection) -> bool:
    """Whether the browser says that another site caused this request, if only by a link."""
    return connection.headers.get("sec-fetch-site", "none") not in ("none", "same-origin")


def has_own_name(connection: HTTPConnection, names: Container[str]) -> bool:
    """Whether the request names this host by an address, as localhost, or by one of ``names``.

    The owner of any other name can let it point to this host. Then browsers take his page for one of ours.
    """
    try:
        named = urlsplit(f"//{connection.headers.get('host', '')}").hostname or ""
    except ValueError:
        return False
    return named == "localhost" or is_ip(named) or named in names


def _follows_link(connection: HTTPConnection) -> bool:
    return connection.scope["method"] == "GET" and connection.headers.get("sec-fetch-mode") == "navigate"


def _own_origins(connection: HTTPConnection) -> tuple[str, ...]:
    host = connection.headers.get("host", "").lower()
    # In front of plain HTTP, there may be a proxy that speaks TLS.
    return (f"https://{host}",) if connection.scope["scheme"] == "https" else (f"http://{host}", f"https://{host}")
