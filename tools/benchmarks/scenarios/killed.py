"""One big file along a relay chain, of which a host dies meanwhile."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from dataclasses import replace

from benchmarks.measure import ROUTED, Result
from benchmarks.peers import L2sync, Peer, Unable
from benchmarks.scenarios.base import Scenario, move_into
from benchmarks.scenarios.copies import space_of_big
from benchmarks.stage import Bench, Stage
from benchmarks.trees import difference, make_big, marks, wait_for
from l2sync.cli.demo.lab import Host

_RATE = 200.0
"""Mbit/s. Where the CPUs are the limit, a death would speed up the others."""
_KILL_AT = 0.4
"""The part of the file that has left the sender by then."""
_POLL_S = 0.05


def _killed(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    conditions = replace(bench.conditions(rate=_RATE), network=ROUTED)
    with bench.stage(kind, conditions) as stage:
        undisturbed = _copy(stage, kill=False)
    yield undisturbed
    with bench.stage(kind, conditions) as stage:
        result = _copy(stage, kill=True)
    result.figures["later_s"] = result.seconds - undisturbed.seconds
    yield result


def _copy(stage: Stage, kill: bool) -> Result:
    """The time until all surviving receivers have the file."""
    peer, prepared = stage.peer, stage.peer.folder / "prepared"
    result = stage.result("killed", "one killed" if kill else "all alive")
    result.payload = make_big(prepared, stage.sizes.big, seed=2)
    stage.touch_memory(result.payload)
    wanted, before = marks(prepared), stage.traffic()
    move_into(prepared, peer.source)
    result.began = time.monotonic()
    deadline = result.began + stage.bench.timeout
    victim = _kill_relay(stage, _KILL_AT * result.payload, deadline) if kill else None
    trees = [tree for host, tree in peer.receivers if host is not victim]
    result.seconds = wait_for(wanted, trees, deadline) - result.began
    result.sender_bytes, result.segment_bytes = stage.sent_since(before)
    result.figures |= {"seconds": result.seconds, "sent_per_byte": result.sender_bytes / result.payload}
    strictness = replace(peer.strictness, folder_times=False)  # the root's time may be yet to come
    result.differences = [line for tree in trees for line in difference(peer.source, tree, strictness)]
    return result


def _kill_relay(stage: Stage, after: float, deadline: float) -> Host:
    """When the sender has sent so many bytes, silence and kill the receiver that has relayed the most."""
    assert isinstance(stage.peer, L2sync)
    while (ports := stage.lab.traffic())[0].sent < after:
        if time.monotonic() > deadline:
            raise stage.peer.complain("the transfer did not begin")
        time.sleep(_POLL_S)
    victim = max(stage.peer.hosts[1:], key=lambda host: ports[host.number].sent)
    if ports[victim.number].sent < after / 4:
        raise Unable("no receiver relays: a chain needs two receivers or more, and a larger file")
    stage.lab.split(victim)
    stage.peer.agents[victim.number].send_signal(signal.SIGKILL)
    return victim


KILLED = Scenario("killed", "the big file along a routed chain, of which a host is killed", space_of_big, play=_killed)
