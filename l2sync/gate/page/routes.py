"""Serves the page. It holds no data: its script asks the API for them, with the caller's rights."""

from __future__ import annotations

import hashlib
from pathlib import Path

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import BaseRoute, Route

from l2sync.gate.http.roles import Role, needs

STATIC = Path(__file__).parent / "static"
PREFIX = "/page/"
"""Where the page's files are. They are the same for everybody, so whoever may connect may read them."""
_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
"""No script and no style but our own files, and no text that becomes markup: names of files may be hostile."""
_HEADERS = {
    "Content-Security-Policy": _POLICY,
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Cache-Control": "no-cache",
}


def page_routes() -> list[BaseRoute]:
    """The page at ``/``, and its files. They are read once, so no request names a path of the file system.

    All URLs in them are relative, so a proxy may put any path prefix before them.
    """
    files = {file.name: _File(file) for file in STATIC.iterdir() if file.suffix in _TYPES}

    async def root(request: Request) -> Response:
        return await files["slash.js" if request.scope["query_string"] == b"slash.js" else "index.html"].answer(request)

    async def to_root(request: Request) -> Response:
        return RedirectResponse("../")  # the relative URLs in index.html work only there

    answers = {f"{PREFIX}{name}": file.answer for name, file in files.items()}
    answers |= {"/": root, f"{PREFIX}index.html": to_root}
    return [Route(path, needs(Role.NONE, answer)) for path, answer in answers.items()]


class _File:
    """One file, with the headers that all of them have."""

    def __init__(self, path: Path) -> None:
        self._content = path.read_bytes()
        self._tag = f'"{hashlib.sha256(self._content).hexdigest()[:32]}"'
        self._type = _TYPES[path.suffix]

    async def answer(self, request: Request) -> Response:
        """The content, or status 304 if the browser has it already."""
        headers = {**_HEADERS, "ETag": self._tag}
        if self._tag in request.headers.get("if-none-match", ""):
            return Response(status_code=304, headers=headers)
        return Response(self._content, headers=headers, media_type=self._type)
