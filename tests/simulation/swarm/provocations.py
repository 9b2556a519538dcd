"""For each planted bug: a small scenario that provokes it, and the judge that has to find it.

A scenario takes a seed, which varies the timing and the faults' outcomes. A bug that needs a race is found by one of
the first few seeds, whatever a change of the protocol does to the timing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from .busy import make_busy
from .plan import Operation as Op
from .plan import Scenario

CASES = Path(__file__).parent / "cases"


class Provocation(NamedTuple):
    """``promise``: the name that the judge's finding begins with."""

    promise: str
    scenario: Callable[[int], Scenario]


def _scenario(seed: int, hosts: int, operations: Iterable[Op], **settings: Any) -> Scenario:
    """All hosts start at once, and each operation gets a seed of its own."""
    ordered = sorted([*(Op(1, "start", host) for host in range(hosts)), *operations], key=lambda op: op.at)
    seeded = (msgspec.structs.replace(op, seed=1000 * seed + number) for number, op in enumerate(ordered))
    return Scenario(seed, hosts, tuple(seeded), **settings)


def _case(name: str) -> Callable[[int], Scenario]:
    def load(seed: int) -> Scenario:
        case = Scenario.load(CASES / f"{name}.json")
        return case.replace(seed=case.seed + seed)

    return load


def _save(at: int, host: int, path: str = "one", size: int = 300) -> Op:
    return Op(at, "save", host, path, size=size)


def _conflict() -> list[Op]:
    return [Op(2000, "split", hosts=(0,)), _save(2100, 0), _save(2200, 1), Op(2500, "heal")]


def _contended_locks(seed: int) -> Scenario:
    """Two hosts request one lock at the same instant, again and again. A third one's ack can overtake the requests."""
    rounds = range(3000, 8000, 500)
    locks = [
        Op(at + after, do, host, "a")
        for at in rounds
        for after, do in ((0, "lock"), (400, "unlock"))
        for host in (0, 1)
    ]
    return _scenario(seed, 3, locks, jitter=40_000, loss=0.1)


def _holder_dies_while_it_sends(seed: int) -> Scenario:
    operations = [
        Op(2000, "lock", 0, "a"),
        _save(2500, 0, "a/big", 240_000),
        Op(2800, "kill"),
        Op(2900, "lock", 1, "a"),
    ]
    return _scenario(seed, 2, [*operations, Op(18_000, "start")], rate=2_000_000)


def _holder_restarts(seed: int) -> Scenario:
    operations = [Op(2000, "lock", 0, "a"), Op(3000, "kill"), Op(3001, "start"), Op(3002, "lock", 0, "a")]
    return _scenario(seed, 2, [*operations, Op(18_000, "sync")])


def _newcomers_wait_while_the_holder_is_missed(seed: int) -> Scenario:
    """The stand-in of the one node that knew the lock is lost or overtaken on its way to one of the newcomers."""
    operations = [Op(2, "kill", 2), Op(2, "kill", 3), Op(3000, "lock", 0, "a"), Op(5000, "kill")]
    for host in (2, 3):
        operations += [Op(5001, "start", host), Op(6000, "lock", host, f"a/{host}")]
    return _scenario(seed, 4, [*operations, Op(12_000, "sync")], loss=0.25, jitter=40_000)


def _one_change(seed: int) -> Scenario:
    return _scenario(seed, 2, [_save(2000, 0)])


def _deletion_while_a_host_is_down(seed: int) -> Scenario:
    return _scenario(seed, 2, [_save(2000, 0), Op(3000, "kill", 1), Op(3100, "delete", 0, "one")])


def _concurrent_saves(seed: int) -> Scenario:
    return _scenario(seed, 2, _conflict())


def _winner_is_replaced_elsewhere(seed: int) -> Scenario:
    """A version beats an older one on one side of a partition, while a link replaces it on the other side."""
    operations = [Op(2000, "split", hosts=(2,)), _save(2100, 2), _save(2200, 0)]
    operations += [Op(6000, "heal"), Op(6000, "split", hosts=(1,)), Op(6100, "link", 1, "one"), Op(14_000, "heal")]
    return _scenario(seed, 3, operations)


def _killed_in_a_conflict(seed: int) -> Scenario:
    """The host whose large versions lose is killed during its commit, before anybody else has all of them.

    The names sort before those of all conflict copies, so the bug puts every winner in place before the first copy.
    """
    operations = [Op(1500, "date", 1, size=30_000), Op(3800 + 100 * seed, "kill"), Op(6000, "start")]
    for number in range(10):
        operations += [_save(3000, 1, f"f.a{number}"), _save(3050, 0, f"f.a{number}", 50_000)]
    return _scenario(seed, 2, operations, rate=2_000_000, disk=20_000)


def _save_just_before_a_commit(seed: int) -> Scenario:
    """The second save is still settling when the first one is committed there."""
    return _scenario(seed, 2, [_save(2000, 0), _save(3000, 0), _save(3040, 1)])


def _power_loss(host: int) -> Callable[[int], Scenario]:
    return lambda seed: _scenario(seed, 2, [*(_save(2000, 0, name) for name in "abcd"), Op(3000, "power", host)])


def _power_loss_after_a_conflict(seed: int) -> Scenario:
    """A conflict copy is made of local content, and so is not synced as staged files are."""
    return _scenario(seed, 2, [*_conflict(), Op(5000, "power", 0), Op(5000, "power", 1)])


def _killed_in_a_commit(seed: int) -> Scenario:
    saves = [_save(2000, 0, f"file{number}") for number in range(20)]
    return _scenario(seed, 2, [*saves, Op(2800 + 100 * seed, "kill", 1)], disk=20_000)


def _session_taken_over_by_a_recording(seed: int) -> Scenario:
    """A stranger keeps what a host said in a short life, and plays it while the host's next session is kept silent."""
    steps = {
        2000: "kill",
        2001: "hold",
        2002: "start",
        3200: "kill",
        3201: "let",
        3202: "start",
        6000: "hush",
        7800: "let",
    }
    return _scenario(seed, 3, [Op(at, do) for at, do in steps.items()])


def _directory_is_removed(place: str) -> Callable[[int], Scenario]:
    """A tree has `old` from the start, and gets the larger `new`."""
    files = [Op(0, "save", 0, f"old/{number}", size=20) for number in range(10)]
    operations = [*files, Op(3000, "unpack", 0, "new", size=15), Op(6000, "raze", 0, place)]
    return lambda seed: _scenario(seed, 2, operations, brake=30)


PROVOCATIONS: dict[str, Provocation] = {
    "grant-unheard": Provocation("two holders", _contended_locks),
    "count-any-ack": Provocation("two holders", _contended_locks),
    "skip-grace": Provocation("no grace", _holder_dies_while_it_sends),
    "no-stand-ins": Provocation("no grace", _holder_restarts),
    "views-overtake": Provocation("no grace", _newcomers_wait_while_the_holder_is_missed),
    "drop-acks": Provocation("never", _one_change),
    "less-for-less-or-equal": Provocation("wrong winner", _winner_is_replaced_elsewhere),
    "forget-deletions": Provocation("never", _deletion_while_a_host_is_down),
    "no-copies": Provocation("lost", _concurrent_saves),
    "copies-share-dots": Provocation("not written", _concurrent_saves),
    "copies-too-late": Provocation("lost", _killed_in_a_conflict),
    "mine-wins": Provocation("never", _concurrent_saves),
    "no-graves": Provocation("wrong winner", _case("deleted-by-who-knew-it-and-by-who-did-not")),
    "trust-old-state": Provocation("one dot, two versions", _case("state-restored-from-a-moment-ago")),
    "overwrite": Provocation("lost", _save_just_before_a_commit),
    "show-unfinished": Provocation("torn", _one_change),
    "names-not-synced": Provocation("not durable", _power_loss(1)),
    "bytes-not-synced": Provocation("not durable", _power_loss_after_a_conflict),
    "tell-first": Provocation("not durable", _power_loss(0)),
    "retired-for-good": Provocation("not met", _session_taken_over_by_a_recording),
    "pointers-first": Provocation("too early", _case("link-switched-while-its-release-is-sent")),
    "never-behind": Provocation("too early", _case("link-switched-while-a-host-is-away")),
    "no-overtaking": Provocation("held up", _case("small-change-behind-a-backlog")),
    "adopt-nothing": Provocation("not written", _killed_in_a_commit),
    "hold-nothing": Provocation("not held", _directory_is_removed("old")),
    "hold-work-files": Provocation("held needlessly", _directory_is_removed("new")),
    "keep-no-bytes": Provocation("starved", make_busy),
    "give-up-batches": Provocation("given up", make_busy),
}
