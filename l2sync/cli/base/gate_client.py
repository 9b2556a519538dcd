"""The commands' way to the gate of this host."""

from __future__ import annotations

import http.client
import urllib.error
import urllib.request
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from .exit_codes import Code, Failure
from .gate_settings import load_gate_settings

_TIMEOUT_S = 10


class GateClient:
    """It finds the gate by the gate's own settings. Its methods raise Failure."""

    def __init__(self, config: Path) -> None:
        settings = load_gate_settings(config)
        from l2sync.base.addresses import is_loopback
        from l2sync.system.settings import SettingsError

        self._url = settings.own_url()
        try:
            # On the loopback, the gate knows its users without one, and while it is away, anybody can listen there.
            token = None if is_loopback(urlsplit(self._url).hostname or "") else settings.token()
            self._tls = settings.client_tls() if settings.certificate else None
        except SettingsError as error:
            raise Failure(str(error), Code.CONFIG) from None
        if self._tls:
            self._tls.check_hostname = False  # the gate of this host has the name by which others know it
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}

    def ask(self, path: str, body: bytes | None = None, timeout_s: float = _TIMEOUT_S) -> bytes:
        """The answer to a GET, or with a body to a POST."""
        url = self._url + path
        request = urllib.request.Request(url, body, self._headers)
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self._tls)
        )
        try:
            with opener.open(request, timeout=timeout_s) as answer:
                told: bytes = answer.read()
                return told
        except urllib.error.HTTPError as error:
            reason = _reason(error.read()) or f"the gate answers with status {error.code}"
            raise Failure(reason, Code.TIMEOUT if error.code == 503 else Code.NO) from None
        except (OSError, http.client.HTTPException) as error:
            cause = getattr(error, "reason", error)
            why = getattr(cause, "strerror", None) or cause
            text = f"no gate answers at {self._url}: {why}; to start it: l2sync service enable gate"
            raise Failure(text, Code.NO_AGENT) from None


def _reason(body: bytes) -> str:
    """The text in an error of the gate."""
    try:
        return str(msgspec.json.decode(body, type=dict[str, str]).get("text", ""))
    except ValueError:
        return ""
