"""The paths that differ between hosts: the request and the structures behind ``l2sync diff --json``.

As in `status`, every field of a reply has a default, since agent and command may have different versions.
"""

# Annotations are not postponed, because `status` imports this module.
from typing import Annotated

import msgspec

from .named import Named

MAX_DIFFERENCES = 10_000
"""The most paths that are listed for one tree and host."""


class DiffQuery(msgspec.Struct, frozen=True, tag="diff", tag_field="request"):
    """Compare a path or a tree (None: all trees) with one host (None: with all). The answer is a :class:`DiffReport`.

    Code ``unknown_host``: no other host has that name. Code ``not_found``: no host knows the path.
    """

    where: Named | None = None
    host: str | None = None
    timeout_s: Annotated[float, msgspec.Meta(ge=0, le=600)] = 30.0


class Cause(msgspec.Struct, frozen=True):
    """Why a difference stays, as the host ``node`` says. ``node`` is empty if it concerns no single host.

    ``code``: paused, held, joining, scanning, failing, in_use, unreadable, receive_only, send_only, locked, transfer,
    or pending (no host reports an obstacle).
    """

    code: str = ""
    text: str = ""
    node: str = ""


class Difference(msgspec.Struct, frozen=True):
    """A path at which ``hosts`` differ from this host. ``path`` is for people, ``path_base64`` is exact.

    ``how`` has any of content, rights and attributes, or else one of: missing (on the hosts ``missing_on``, with all
    below it), type, time, changed (in a receive-only tree), unknown (a host has not read it), version (nothing that
    can be seen on disk).
    """

    tree: str = ""
    path: str = ""
    path_base64: bytes = b""
    hosts: tuple[str, ...] = ()
    how: tuple[str, ...] = ()
    missing_on: tuple[str, ...] = ()
    causes: tuple[Cause, ...] = ()


class HostResult(msgspec.Struct, frozen=True):
    """The result for one tree and one other host. ``text`` says what limits it, if anything does.

    ``state``: same; differs; unsure (no difference is known, but one of the two has not scanned all changes);
    not compared (or not to the end); absent (it doesn't have the tree, or excludes the path).
    ``more``: whether more paths may differ than are listed.
    """

    tree: str = ""
    node: str = ""
    state: str = ""
    text: str = ""
    more: bool = False


class DiffReport(msgspec.Struct, frozen=True):
    """How the other hosts differ from the host ``node``.

    ``result``: same, differs, or incomplete (a host was not compared, none has the path, or one is unsure while no
    difference is known).
    """

    node: str = ""
    result: str = ""
    differences: tuple[Difference, ...] = ()
    hosts: tuple[HostResult, ...] = ()
