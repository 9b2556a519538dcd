"""The gate process: it wires the HTTP server, the API, the compat protocols, the workloads and the bridge together."""

from __future__ import annotations

import os
import resource
import signal
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeAlias

import structlog
import trio
from msgspec.structs import replace

from l2sync.base.addresses import is_loopback
from l2sync.bridge.coordinator.base import View
from l2sync.bridge.service import Overlay
from l2sync.bridge.settings import OverlaySettings
from l2sync.client.queue_receiver import QueueReceiver
from l2sync.client.trio_client import TrioClient
from l2sync.compat.aizumi.broker import Broker
from l2sync.compat.aizumi.routes import broker_routes
from l2sync.compat.batu.announcement import announce_address
from l2sync.compat.batu.routes import batu_routes
from l2sync.compat.clusterconsensus.group_host import GroupHost
from l2sync.compat.clusterconsensus.group_routes import command_routes, group_handler
from l2sync.compat.clusterconsensus.routes import consensus_routes
from l2sync.compat.clusterconsensus.transport import HttpTransport
from l2sync.compat.dimint.service import OverlordService, make_listing
from l2sync.schema.workloads import Engine
from l2sync.system.listeners import Listeners, activated_sockets
from l2sync.system.settings import SettingsError
from l2sync.workloads.confinement import confinement_for
from l2sync.workloads.engine import WorkloadEngine
from l2sync.workloads.engines import create_engines
from l2sync.workloads.remote_logs import serve_logs
from l2sync.workloads.supervisor import Supervisor

from .api.operations.queues import Queues
from .api.operations.workloads import Workloads
from .api.routes import Api
from .http.auth import AddressGrants
from .http.connections import MOST
from .http.server import build_app, serve
from .http.settings import GateSettings
from .page.routes import page_routes

Load: TypeAlias = Callable[[], tuple[GateSettings, OverlaySettings]]


def run_gate(load: Load, control_socket: Path) -> None:
    """Run until SIGTERM or Ctrl-C. SIGHUP loads the settings again. Raises SettingsError if the gate can't start.

    ``load`` reads the settings. It raises SettingsError.
    """
    trio.run(_run, load, control_socket)


async def _run(load: Load, control_socket: Path) -> None:
    server = _Server(load, control_socket)  # not in the nursery, which would wrap a SettingsError
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.supervisor.run)
        nursery.start_soon(server.overlay.run)
        nursery.start_soon(server.overlord.run)
        await server.run()
        await server.supervisor.close()
        nursery.cancel_scope.cancel()


class _Server:
    """Serves HTTP until a signal ends the gate. The port stays open, and workloads go on, while settings change."""

    def __init__(self, load: Load, control_socket: Path) -> None:
        """Raises SettingsError."""
        self._load = load
        self._control_socket = control_socket
        self._log = structlog.get_logger()
        self._listeners, self._broker_listeners = Listeners(activated_sockets()), Listeners(())
        self.settings, overlay = load()
        self._password_file = overlay.zookeeper_password_file
        self.overlord = OverlordService(overlay, control_socket, self._view)
        self.overlay = Overlay(overlay, control_socket, self.overlord.handle_json, make_listing)
        # It has a link of its own, because the locks of workloads must be renewed in time, whatever clients do.
        self.supervisor = Supervisor(TrioClient(control_socket), self._engines())
        self._versions = _file_versions(self.settings)
        self._gate = Gate(self.settings, control_socket, self.supervisor)
        self._sockets = self._listeners.open(self.settings.listen)
        self._broker_sockets = self._open_broker()

    async def run(self) -> None:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
            while True:
                async with trio.open_nursery() as nursery:
                    urls = await nursery.start(self._gate.run, self._sockets, self._broker_sockets)
                    for reason, remedy in self.settings.token_warnings():
                        self._log.warning("token_unsafe", reason=reason, remedy=remedy)
                    self._log.info("gate_started", urls=", ".join(urls))
                    async for number in signals:
                        if number != signal.SIGHUP:
                            self._log.info("stopping", signal=signal.Signals(number).name)
                            nursery.cancel_scope.cancel()
                            return
                        if self._reload():
                            break
                    nursery.cancel_scope.cancel()
                self.supervisor.offer(self._engines())

    def _engines(self) -> dict[Engine, WorkloadEngine]:
        secrets = self.settings.token_file, self.settings.key, self._password_file
        confinement = confinement_for(self._control_socket, *secrets)
        return create_engines(self.settings.workloads, confinement, self.settings.workload_users)

    def _view(self) -> View:
        return self.overlay.view()

    def _reload(self) -> bool:
        """Load the settings again; returns whether they or their files have changed. Wrong ones change nothing."""
        try:
            settings, overlay = self._load()
            self.overlay.reconfigure(overlay)
            self.overlord.reconfigure(overlay)
            versions = _file_versions(settings)
            password_file = overlay.zookeeper_password_file
            if (settings, versions, password_file) == (self.settings, self._versions, self._password_file):
                return False
            gate = Gate(settings, self._control_socket, self.supervisor)
            self._sockets = self._listeners.open(settings.listen)
        except SettingsError as error:
            self._log.error("not_reloaded", fault=str(error))
            return False
        self.settings, self._versions, self._gate = settings, versions, gate
        self._password_file = password_file
        self._broker_sockets = self._open_broker()
        return True

    def _open_broker(self) -> list[socket.socket]:
        """Listen for clients of the broker. Other programs often have its port, and then the gate goes on without."""
        try:
            return self._broker_listeners.open(self.settings.broker)
        except SettingsError as error:
            self._broker_listeners.close()
            self._log.warning(
                "no_broker", reason=str(error), remedy="set broker under [gate] to another port, or to []"
            )
            return []


def _file_versions(settings: GateSettings) -> dict[str, tuple[int, int]]:
    """Inode and change time of the token and the TLS files, so that a reload applies renewed ones."""
    versions = {}
    for file in settings.files().values():
        with suppress(OSError, ValueError):  # reading it gives the error
            status = os.stat(file)
            versions[file] = status.st_ino, status.st_ctime_ns
    return versions


class Gate:
    """The HTTP apps and background tasks for one version of the settings. A reload builds a new one."""

    def __init__(self, settings: GateSettings, control_socket: Path, supervisor: Supervisor) -> None:
        self._settings = settings
        transport = HttpTransport(TrioClient(control_socket), settings)
        groups = {name: GroupHost(name, settings) for name in settings.groups}
        group_handlers = {name: group_handler(host) for name, host in groups.items()}
        receiver = QueueReceiver(control_socket)
        queues = Queues(TrioClient(control_socket), receiver)
        api = Api(control_socket, [Workloads(TrioClient(control_socket), supervisor), queues])
        batu = batu_routes(TrioClient(control_socket), settings.allow_commands)
        routes = [
            *consensus_routes(transport.handle_request, group_handlers),
            *command_routes(groups),
            *api.routes(),
            *batu,
            *page_routes(),
        ]
        self._announce_address = partial(announce_address, TrioClient(control_socket))
        self._tasks = [transport.run, api.run, receiver.run, *(host.run for host in groups.values())]
        if settings.workloads:
            self._tasks.append(partial(serve_logs, TrioClient(control_socket), supervisor.output))
        self.app = build_app(routes, settings, control_socket, AddressGrants(batu, settings.compat_clients))
        aizumi = broker_routes(Broker(TrioClient(control_socket), receiver))
        self.broker_app = build_app(aizumi, settings, control_socket, AddressGrants(aizumi, settings.compat_clients))

    async def run(
        self,
        sockets: list[socket.socket],
        broker_sockets: Sequence[socket.socket] = (),
        *,
        task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run until cancelled. ``task_status`` gets the URLs."""
        hosts = [listener.getsockname()[0] for listener in sockets]
        max_files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        async with trio.open_nursery() as nursery:
            urls: list[str] = await nursery.start(serve, self.app, self._settings, sockets, min(MOST, max_files // 2))
            max_connections = min(MOST, max_files // 4) // max(1, len(broker_sockets))
            for listener in broker_sockets:
                urls += await nursery.start(
                    serve, self.broker_app, self._broker_settings(listener), [listener], max_connections
                )
            for task in self._tasks:
                nursery.start_soon(task)
            nursery.start_soon(self._announce_address, hosts)
            task_status.started(urls)

    def _broker_settings(self, listener: socket.socket) -> GateSettings:
        """The settings for an aizumi listener: no TLS on loopback, where the kernel identifies the client."""
        if is_loopback(listener.getsockname()[0]):
            return replace(self._settings, certificate="", key="", ca="")
        return self._settings
