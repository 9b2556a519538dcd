"""A host as its coordinator sees it, in a process of its own: `python -m tests.integration.coordinators.candidate`.

Its argument is a `Options` in JSON. It writes each view as a line of JSON, and a line again and again while it is the
bridge by its own clock.
"""

from __future__ import annotations

import signal
import sys
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
import trio

from l2sync.bridge.coordinator.base import Coordinator, HostRecord, View
from l2sync.bridge.coordinator.quorum import QuorumRegistry
from l2sync.bridge.coordinator.quorum_access import QuorumAccess
from l2sync.bridge.coordinator.registration import RegistryCoordinator
from l2sync.bridge.coordinator.zookeeper import ZookeeperRegistry
from l2sync.bridge.coordinator.zookeeper_client import Login
from l2sync.client.trio_client import TrioClient
from l2sync.compat.dimint.zookeeper_listing import ZookeeperListing
from l2sync.process.boot_clock import boot_time

_EVERY_S = 0.01


class Options(msgspec.Struct):
    """What to run, and where to write."""

    kind: str
    how: dict[str, Any]
    place: HostRecord
    output: str


class Line(msgspec.Struct, omit_defaults=True):
    """A view, or (without ``view``) the time at which this host was the bridge, and its lock's token."""

    at: int
    token: int = 0
    view: View | None = None


def _made(options: Options) -> Coordinator:
    if options.kind == "zookeeper":
        login = Login(*options.how["login"]) if "login" in options.how else None
        root = options.how.get("root", "/dimint")
        servers, listing = tuple(options.how["servers"]), partial(ZookeeperListing, root=root)
        return RegistryCoordinator(ZookeeperRegistry(servers, root, options.how["session_s"], listing, login))
    return RegistryCoordinator(
        QuorumRegistry(QuorumAccess(TrioClient(Path(options.how["socket"]))), options.how["session_s"])
    )


async def _main(options: Options, output: BinaryIO) -> None:
    latest = View()

    def write(line: Line) -> None:
        output.write(msgspec.json.encode(line) + b"\n")
        output.flush()

    def report(view: View) -> None:
        nonlocal latest
        latest = view
        write(Line(boot_time(), view=view))

    async def note() -> None:
        while True:
            now, held = boot_time(), latest.held
            if held is not None and now < held.ends_at:
                write(Line(now, held.token))
            await trio.sleep(_EVERY_S)

    async def run() -> None:
        await _made(options).run(options.place, report)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        nursery.start_soon(note)
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async for _ in signals:
                nursery.cancel_scope.cancel()


if __name__ == "__main__":
    wanted = msgspec.json.decode(sys.argv[1], type=Options)
    with open(wanted.output, "ab") as lines:
        trio.run(_main, wanted, lines)
