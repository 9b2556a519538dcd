"""Shrinks a failing scenario: the same judge must fail with fewer and simpler operations."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from .scenario import Operation, Scenario


def shrink(scenario: Scenario, fails: Callable[[Scenario], bool]) -> Scenario:
    """A scenario that still fails, and of which no single part can be left out."""
    before = None
    while before != scenario:
        before, at = scenario, 0
        while at < len(candidates := list(_simpler(scenario))):
            if fails(candidates[at]):
                scenario = candidates[at]
            else:
                at += 1
    return scenario


def _simpler(scenario: Scenario) -> Iterator[Scenario]:
    operations = scenario.operations
    for at in range(len(operations)):
        yield replace(scenario, operations=_without(operations, at))
    for name in ("released", "udp", "loss", "jitter_us", "rate_mbit", "slow_jobs", "aside"):
        if value := getattr(scenario, name):
            yield replace(scenario, **{name: type(value)()})
    used = {op.host for op in operations} | set(scenario.released)
    for gone in range(1, scenario.hosts) if scenario.hosts > max(2, len(scenario.released) + 1) else ():
        if gone not in used:
            renumbered = tuple(replace(op, host=op.host - (op.host > gone)) for op in operations)
            released = tuple(host - (host > gone) for host in scenario.released)
            yield replace(scenario, hosts=scenario.hosts - 1, operations=renumbered, released=released)
    for at in range(len(scenario.initial)):
        yield replace(scenario, initial=_without(scenario.initial, at))
    for at, op in enumerate(operations):
        for simpler in _simpler_operations(op):
            yield replace(scenario, operations=(*operations[:at], simpler, *operations[at + 1 :]))


def _without(operations: tuple[Operation, ...], at: int) -> tuple[Operation, ...]:
    """The later operations keep their times."""
    later = [replace(op, after_ms=op.after_ms + operations[at].after_ms) for op in operations[at + 1 : at + 2]]
    return (*operations[:at], *later, *operations[at + 2 :])


def _simpler_operations(op: Operation) -> Iterator[Operation]:
    if op.do in ("write", "save", "deploy") and op.n:
        yield replace(op, n=0)
    if op.ms:
        yield replace(op, ms=0)
    if op.after_frames or op.after_jobs:
        yield replace(op, after_frames=0, after_jobs=0)
    if op.after_ms > 1000:
        yield replace(op, after_ms=1000)
