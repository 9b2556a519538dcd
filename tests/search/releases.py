"""The releases whose agents run in the search. Each is imported under a name of its own."""

from __future__ import annotations

from enum import Enum
from importlib import import_module
from types import ModuleType


class Release(Enum):
    """A release, by its version."""

    V0_2_0 = "0.2.0"
    V0_3_0 = "0.3.0"
    CURRENT = "current"

    @property
    def package(self) -> str:
        return "l2sync" if self is Release.CURRENT else f"l2sync_{self.value.replace('.', '_')}"

    def module(self, name: str) -> ModuleType:
        return import_module(f"{self.package}.{name}")


COMMITS = {Release.V0_2_0: "dc18690b", Release.V0_3_0: "d030b3c9"}
"""The old releases, each with the name of its archive in tests/integration/released."""
SINCE_0_3_0 = Release.V0_3_0, Release.CURRENT
"""The releases that have UDP, standby interfaces, owners by name, and threads that hash and stage."""
