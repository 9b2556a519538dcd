"""A scenario, and the outcome of its run. Both are stored and passed on as JSON."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import msgspec

from .releases import Release


class Operation(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What a user or an administrator does on a host, or a fault. `operations` says what the fields mean for each."""

    do: str
    host: int = 0
    path: str = ""
    other: str = ""
    n: int = 0
    ms: int = 0
    """How long it lasts. The next operation doesn't wait for its end."""
    after_ms: int = 0
    """The time since the operation before it began."""
    after_frames: int = 0
    """Then it waits until so many frames of changes were sent, for a moment at most. The next one doesn't."""
    after_jobs: int = 0
    """Or until its host's agent has posted or finished so many disk jobs. It runs before the agent's next step."""

    def __str__(self) -> str:
        numbers = [f"n={self.n}"] * bool(self.n) + [f"for {self.ms} ms"] * bool(self.ms)
        return " ".join(filter(None, [self.do, self.path, self.other, *numbers]))


class Scenario(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A cluster, and what happens to it once it is in sync."""

    seed: int
    """It decides all that the other fields leave open: delays, lost frames, and the agents' random numbers."""
    hosts: int = 2
    initial: tuple[Operation, ...] = ()
    """What makes the tree on host 0, before any agent starts."""
    operations: tuple[Operation, ...] = ()
    released: tuple[int, ...] = ()
    """The hosts that begin with an old agent."""
    release: Release = Release.V0_2_0
    """The release of the old agents."""
    aside: bool = False
    """Whether conflict copies are stored aside."""
    loss: float = 0.0
    jitter_us: int = 0
    rate_mbit: int = 0
    mtu: int = 1500
    slow_jobs: float = 0.0
    """The share of disk jobs that take up to 100 ms, instead of less than one."""
    hashing_ms: int = 0
    """If set, files from `simulated_hashing.LARGE` on are hashed in the background, for up to so long."""
    staging_ms: int = 0
    """If set, a few files count as many, and other threads write and sync them, each job after up to so long."""
    batch_entries: int = 0
    """If set, the limit of a batch's entries in the current release, so that a few files need several."""
    standby: bool = False
    """Whether each host has a second interface. Faults concern the first."""
    udp: Literal["", "multicast", "unicast"] = ""
    """If set, the transport is UDP. With unicast, each host's `peers` names host 0 only."""
    versions_kib: int = 0
    """If set, `keep_versions_size`."""
    max_conflicts: int = 0
    """If set, it replaces the value that `l2sync init` writes."""
    approve: bool = False
    """Whether the administrator approves what is rightly held at the end. If not, he restores it."""
    excludes: tuple[str, ...] = ()
    """If set, each host's `exclude`, with spaces between the patterns. `partial_hosts` then judges the run."""
    ignores: tuple[str, ...] = ()
    """The same for `ignore`, and `ignoring_hosts`. The ignore files of all users are obeyed."""

    @property
    def has_0_2_0(self) -> bool:
        return bool(self.released) and self.release is Release.V0_2_0

    def save(self, file: Path) -> None:
        """Write it with one line for each operation."""
        text = msgspec.json.encode(self).decode().replace('{"do"', '\n  {"do"')
        file.write_text(text + "\n")

    @staticmethod
    def load(file: Path) -> Scenario:
        return msgspec.json.decode(file.read_bytes(), type=Scenario)


class Outcome(msgspec.Struct):
    """What a run has shown."""

    judge: str = ""
    """The judge that found a fault; empty if none did."""
    fault: str = ""
    history: list[str] = []
    trace: str = ""
    """A hash of all frames and of the history, each with its time."""
    judged: dict[str, int] = {}
    """By judge: the number of cases that no exemption covered."""
    exempt: dict[str, int] = {}
    """By "judge: reason": the number of cases that the exemption covered."""
    excused: dict[str, int] = {}
    """The same, for only those that would have failed."""
    transitions: list[str] = []
    branches: bytes = b""
    """One byte for each branch of `loader.Loader.branches`: 1 if it was taken."""
    cpu_s: float = 0.0
