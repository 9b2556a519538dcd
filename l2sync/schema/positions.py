"""Positions in the history of a tree, as agents report them (decision 134)."""

from __future__ import annotations

import msgspec

from .workloads import Position


class IssuedPosition(msgspec.Struct, frozen=True):
    """A position of this host's history. It covers all that was written here until ``age_ns`` ago."""

    position: Position
    age_ns: int


class TreePositions(msgspec.Struct, frozen=True):
    """Which online hosts hold which positions of one tree. Agents of 0.2.0 and earlier are left out."""

    held: dict[str, dict[str, int]] = {}
    """By host, and by each history that was asked for: the latest sequence number that the host holds."""
    issued: dict[str, IssuedPosition | None] = {}
    """By host, while the lag is measured: the latest position of this host's history that it holds."""
    altered: bool = False
    """Whether files were changed or deleted in this host's receive-only tree, so that they differ from its index."""
    met: tuple[str, ...] | None = None
    """If this host's index was empty when its agent started: the hosts with the tree that were online since."""


class LagInfo(msgspec.Struct, frozen=True):
    """By tree and peer: the peer has committed all that was written here until so many ns ago. Missing: unknown."""

    lag_ns: dict[str, dict[str, int]] = {}
    positions: dict[str, TreePositions] = {}
    """Of each tree that the request names. Agents of 0.2.0 report none."""
