"""The paths that differ between hosts: the structures behind ``l2sync diff --json``.

As in `status`, every field of a reply has a default, since agent and command may have different versions.
"""

import msgspec

from .status import Difference

MAX_DIFFERENCES = 10_000
"""The most paths that are listed for one tree and host."""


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
