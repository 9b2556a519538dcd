"""`l2sync gate`: run the gate in the foreground."""

from __future__ import annotations

import errno
import signal
import stat
import time
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from socket import AF_UNIX, SOCK_NONBLOCK, SOCK_STREAM
from socket import socket as new_socket

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.local_socket import OWNER_MODE
from l2sync.agent.host.malloc_tuning import tame_allocator, tame_collector
from l2sync.agent.log.logging import set_up_logs
from l2sync.cli.base.connection import agent, control_socket, socket_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import missing_package, read_gate_settings, read_overlay_settings
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import FILE

_WAIT_INTERVAL_S = 0.5


@click.command()
@click.option(
    "--config",
    type=FILE,
    default=DEFAULT_CONFIG,
    show_default=True,
    metavar="F",
    help="The agent's configuration, with the section [gate].",
)
@click.option("--wait", is_flag=True, help="If no agent runs yet, wait for it, as the systemd service does.")
@socket_option
def gate(config: Path, wait: bool, socket: Path | None) -> None:
    """Run the gate in the foreground: the server of the web UI, the HTTP API and metrics.

    Through it, browsers and other programs reach the agent, and the quorum reaches members at URLs. It needs no rights
    but those to the agent's control socket, so run it as a user of its own. SIGTERM or Ctrl-C ends it. SIGHUP reloads
    its settings. `l2sync service enable gate` runs it as a service.
    """
    if wait:  # a reload must not end a gate that is starting, and reads its settings afterwards anyway
        signal.signal(signal.SIGHUP, lambda *_: None)
    _wait_for_files(config)
    try:  # no other command needs these packages
        from l2sync.bridge.settings import OverlaySettings
        from l2sync.gate.http.settings import GateSettings
        from l2sync.gate.wiring import run_gate
        from l2sync.system.settings import SettingsError

        if find_spec("prometheus_client") is None:  # loaded with the first scrape only, which would be late to tell
            raise ModuleNotFoundError(name="prometheus_client")
    except ModuleNotFoundError as error:
        raise missing_package(error) from None

    def load() -> tuple[GateSettings, OverlaySettings]:
        try:
            return read_gate_settings(config), read_overlay_settings(config)
        except ConfigError as error:
            raise SettingsError(str(error)) from None

    tame_allocator()
    place = control_socket(socket, config)
    if wait and _is_absent(place):
        say(f"waiting for the agent at {place}", err=True)
        while _is_absent(place := control_socket(socket, config)):
            time.sleep(_WAIT_INTERVAL_S)
        time.sleep(_WAIT_INTERVAL_S)  # the agent gives a new socket its group
    with agent(socket if config == DEFAULT_CONFIG else place):
        pass  # so that a missing agent is reported as by all commands
    set_up_logs()
    tame_collector()
    try:
        run_gate(load, place)
    except SettingsError as error:
        raise Failure(str(error).split("\n"), Code.CONFIG) from None


def _wait_for_files(config: Path) -> None:
    """Wait for the configuration, the token and the TLS files, if they may still come. Raises Failure."""
    from l2sync.agent.host.startup import start_when_possible
    from l2sync.system.late import require_file, require_mount

    def prepare() -> None:
        require_mount(config)
        for file in read_gate_settings(config).files().values():
            require_file(file)

    try:
        start_when_possible(prepare)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None


def _is_absent(path: Path) -> bool:
    """Whether nobody listens at a socket, or the agent still waits for its group. Waiting mends no other error."""
    with suppress(OSError), new_socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK) as probe:
        code = probe.connect_ex(str(path))
        if code == errno.EACCES:
            return stat.S_IMODE(path.stat().st_mode) == OWNER_MODE
        return code in (errno.ENOENT, errno.ECONNREFUSED)
    return False
