"""The Debian that the machines boot."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from tests.rig.debian_roots import cached_root, configure_sources, lend_python

SUITES = ("bookworm", "trixie")
"""Debian 12 and 13."""
SUITE = os.environ.get("L2SYNC_SUITE", SUITES[0])
"""The Debian of all tests but one, which boots the other."""
PYTHON = "/usr/local/bin/python{}.{}".format(*sys.version_info)
"""The Python that runs l2sync on the machines."""
_PACKAGES = ("systemd-sysv", "iproute2", "python3")
"""What a host needs to boot, to have an interface, and to run the tests' scripts. The package depends on all else."""


def fresh_root(suite: str = SUITE) -> Path:
    """The root of a minimal Debian, to lie under others' changes."""
    return cached_root(suite, _PACKAGES)


def set_up_sources(root: Path) -> list[str]:
    """Give the root this Python, and have apt and pip find packages as here. Returns nspawn's options for it."""
    mounts = configure_sources(root) | lend_python(root)
    return [f"--bind-ro={path}:{target}" for path, target in mounts.items()]
