"""Locates the files that come with the code: systemd/, docs/ and the lock files."""

from __future__ import annotations

from pathlib import Path

PACKAGE = Path(__file__).parent.parent


def shared_directory() -> Path:
    """Their directory: l2sync/share, to which setup.py copies them, or the checkout of an editable install."""
    built = PACKAGE / "share"
    return built if built.is_dir() else PACKAGE.parent
