"""Runs a witness: a `Voter` behind HTTP."""

from __future__ import annotations

import contextlib
import secrets
import signal
import socket
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random

import structlog
import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.host.instance_lock import only_agent, require_state
from l2sync.agent.host.startup import start_when_possible
from l2sync.agent.host.state_file import later_format_fault
from l2sync.agent.host.systemd import Notifier
from l2sync.agent.log.logging import set_up_logs
from l2sync.base.formats import LaterFormat
from l2sync.compat.clusterconsensus.routes import UnknownCluster, consensus_routes
from l2sync.consensus import Envelope
from l2sync.consensus.foreign import is_foreign
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.quorum import log_store
from l2sync.system.late import require_file, require_mount, waiting_text
from l2sync.system.listeners import absent_addresses

from .settings import WitnessSettings, load_witness_settings
from .voter import NoAnswer, Voter


def run_witness(file: Path) -> None:
    """Run a witness in the foreground until SIGTERM or SIGINT. Raises ConfigError or SettingsError."""
    settings, lock = start_when_possible(partial(_prepare, file))
    set_up_logs()
    for reason, remedy in settings.token_warnings():
        structlog.get_logger().warning("token_unsafe", reason=reason, remedy=remedy)
    state_dir = Path(settings.state_dir)
    with lock:
        try:
            log_store.FORMAT.check_version(state_dir / log_store.NAME)
        except LaterFormat as error:
            raise ConfigError([later_format_fault(state_dir / log_store.NAME, error)]) from None
        sockets = open_sockets(settings)
        trio.run(Witness(settings).run, sockets, restrict_keyboard_interrupt_to_checkpoints=True)


def _prepare(file: Path) -> tuple[WitnessSettings, contextlib.ExitStack]:
    """Read the settings and their files, and lock the state directory. Raises ConfigError, SettingsError, NotYet."""
    require_mount(file)
    settings = load_witness_settings(file)
    for named in settings.files().values():
        require_file(named)
    settings.token()
    settings.client_tls()  # the server needs the same files
    state_dir, lock = Path(settings.state_dir), contextlib.ExitStack()
    require_state(state_dir)
    lock.enter_context(only_agent(state_dir, str(file), "state_dir", "witness"))
    return settings, lock


class Witness:
    """Answers the members of one cluster's quorum."""

    def __init__(self, settings: WitnessSettings) -> None:
        self._settings = settings
        self._voter = Voter(Path(settings.state_dir), Random(secrets.randbits(128)))
        self._notifier = Notifier()
        self._absent = absent_addresses(settings.listen)
        self.app = build_app(consensus_routes(self._answer), settings)
        self._log = structlog.get_logger()

    async def run(self, sockets: Sequence[socket.socket]) -> None:
        """Run until SIGTERM or SIGINT."""
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
            async with trio.open_nursery() as nursery:
                with contextlib.suppress(NoAnswer):  # it is logged, and the first message tries again
                    await self._voter.start()
                urls: list[str] = await nursery.start(serve, self.app, self._settings, sockets)
                self._log.info("witness_started", cluster=self._settings.cluster, at=", ".join(urls))
                self._notifier.ready()
                nursery.start_soon(self._notifier.keep_alive, self.describe, CoalescedTimers())
                async for number in signals:
                    self._log.info("stopping", signal=signal.Signals(number).name)
                    self._notifier.stopping()
                    break
                nursery.cancel_scope.cancel()
        await self._voter.close()

    def describe(self) -> str:
        """The state in one line, for the service manager."""
        if self._absent:
            self._absent = absent_addresses(self._settings.listen)
        return "; ".join([*map(waiting_text, self._absent), self._describe_voter()])

    def _describe_voter(self) -> str:
        if self._voter.stuck is not None:
            return f"does not vote: {self._voter.stuck}"
        status = self._voter.status()
        if status is None:
            return f"is no member yet: run l2sync quorum add URL on a host of {self._settings.cluster}"
        others = ", ".join(one.address for one in status.members if one != self._voter.me)
        return f"votes with {others}; the master is {status.master or 'unknown'}"

    async def _answer(self, cluster: str, envelope: Envelope) -> Envelope | None:
        if cluster != self._settings.cluster:
            raise UnknownCluster
        try:
            if is_foreign(envelope.sender):
                return await self._voter.refuse(envelope.message)
            return await self._voter.answer(envelope)
        except NoAnswer:
            return None
