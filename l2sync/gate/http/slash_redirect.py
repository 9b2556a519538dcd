"""Redirects a path that misses a route only by its trailing slash."""

from __future__ import annotations

from urllib.parse import quote

from starlette.responses import RedirectResponse
from starlette.routing import Match, Router
from starlette.types import Receive, Scope, Send


def redirect_slashes(router: Router) -> None:
    """Replace the router's own redirects by relative ones. Absolute ones would lose a proxy's path prefix."""

    async def unmatched(scope: Scope, receive: Receive, send: Send) -> None:
        path = scope["path"]
        bare = path.rstrip("/")
        other = {**scope, "path": f"{path}/" if bare == path else bare}
        if not bare or all(route.matches(other)[0] is Match.NONE for route in router.routes):
            await router.not_found(scope, receive, send)
            return
        name = quote(bare.rpartition("/")[2])
        location = f"./{name}/" if bare == path else "../" * (len(path) - len(bare)) + name
        query = scope["query_string"].decode("latin-1")
        await RedirectResponse(f"{location}?{query}" if query else location)(scope, receive, send)

    router.redirect_slashes = False
    router.default = unmatched
