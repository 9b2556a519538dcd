"""The Debian that the machines boot."""

from __future__ import annotations

import os
from pathlib import Path

from tests.rig.debian_roots import cached_root, configure_sources

SUITES = ("bookworm", "trixie")
"""Debian 12 and 13."""
SUITE = os.environ.get("L2SYNC_SUITE", SUITES[0])
"""The Debian of all tests but one, which boots the other."""
_PACKAGES = ("systemd-sysv", "iproute2")
"""What a host has that boots and has an interface; all else is for the package to depend on."""


def fresh_root(suite: str = SUITE) -> Path:
    """The root of a minimal Debian, to lie under others' changes."""
    return cached_root(suite, _PACKAGES)


def set_up_sources(root: Path) -> list[str]:
    """Have apt and pip in the root find packages as they are found here. Returns nspawn's options for it."""
    return [f"--bind-ro={path}:{target}" for path, target in configure_sources(root).items()]
