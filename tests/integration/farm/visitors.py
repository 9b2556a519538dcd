"""The users of the farm: they read pages, upload media, and update a plugin, all by HTTP."""

from __future__ import annotations

import http.client
import json
import os
import struct
import urllib.parse
import zlib
from dataclasses import dataclass

from tests.rig.agents import PATIENCE_S, Agent

from .servers import PASSWORD


@dataclass(frozen=True)
class Answer:
    status: int
    body: bytes
    cookies: str

    @property
    def is_maintenance(self) -> bool:
        """Whether it is the page that WordPress shows on purpose during an update."""
        return self.status == 503 and b"scheduled maintenance" in self.body


def request(agent: Agent, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> Answer:
    """Ask a host's nginx: by POST if there is a body."""
    connection = http.client.HTTPConnection("127.0.0.1", timeout=PATIENCE_S)
    try:
        with agent.host.entered():
            connection.connect()
        connection.request("GET" if body is None else "POST", path, body, headers or {})
        answer = connection.getresponse()
        cookies = "; ".join(cookie.partition(";")[0] for cookie in answer.headers.get_all("Set-Cookie", ()))
        return Answer(answer.status, answer.read(), cookies)
    finally:
        connection.close()


def picture(side: int) -> bytes:
    """A PNG of noise. Above 150 pixels, WordPress makes thumbnails of it."""

    def chunk(data: bytes) -> bytes:
        return struct.pack(">I", len(data) - 4) + data + struct.pack(">I", zlib.crc32(data))

    rows = b"".join(b"\0" + os.urandom(3 * side) for _ in range(side))
    head = b"IHDR" + struct.pack(">IIBBBBB", side, side, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(head) + chunk(b"IDAT" + zlib.compress(rows, 0)) + chunk(b"IEND")


class Administrator:
    """Logged in on all hosts, since they share the database."""

    def __init__(self, agent: Agent) -> None:
        self._cookies = ""
        self._cookies = self._post(agent, "/wp-login.php", log="admin", pwd=PASSWORD).cookies
        answer = self._post(agent, "/wp-admin/admin-ajax.php", action="nonces")
        assert answer.status == 200, answer
        self._nonces = json.loads(answer.body)

    def upload(self, agent: Agent, name: str, content: bytes) -> Answer:
        """Add a file to the media library."""
        boundary = os.urandom(16).hex()
        head = f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n\r\n'
        headers = {"Cookie": self._cookies, "X-WP-Nonce": self._nonces["rest"]}
        headers["Content-Type"] = f"multipart/form-data; boundary={boundary}"
        body = head.encode() + content + f"\r\n--{boundary}--\r\n".encode()
        return request(agent, "/index.php?rest_route=/wp/v2/media", body, headers)

    def update_plugin(self, agent: Agent) -> None:
        """Press "update now" in the list of plugins."""
        fields = {"plugin": "shop/shop.php", "slug": "shop", "_ajax_nonce": self._nonces["updates"]}
        answer = self._post(agent, "/wp-admin/admin-ajax.php", action="update-plugin", **fields)
        assert answer.status == 200 and json.loads(answer.body)["success"], answer

    def _post(self, agent: Agent, path: str, **fields: str) -> Answer:
        headers = {"Cookie": self._cookies, "Content-Type": "application/x-www-form-urlencoded"}
        return request(agent, path, urllib.parse.urlencode(fields).encode(), headers)
