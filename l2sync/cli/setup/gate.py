"""`l2sync gate`: run the gate in the foreground."""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.malloc_tuning import tame_allocator, tame_collector
from l2sync.agent.log.logging import set_up_logs
from l2sync.cli.base.connection import agent, control_socket, socket_option
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import load_gate_settings, missing_package, read_gate_settings, read_overlay_settings
from l2sync.cli.base.parameters import FILE


@click.command()
@click.option(
    "--config",
    type=FILE,
    default=DEFAULT_CONFIG,
    show_default=True,
    metavar="F",
    help="The agent's configuration, with the section [gate].",
)
@socket_option
def gate(config: Path, socket: Path | None) -> None:
    """Run the gate in the foreground: HTTP for the agent, which has no IP socket itself.

    Through it, browsers and other programs reach the agent, and the quorum reaches members at URLs. It needs no rights
    but those to the agent's control socket, so run it as a user of its own. SIGTERM or Ctrl-C ends it. SIGHUP reloads
    its settings.
    """
    load_gate_settings(config)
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
    with agent(socket if config == DEFAULT_CONFIG else place):
        pass  # so that a missing agent is reported as by all commands
    set_up_logs()
    tame_collector()
    try:
        run_gate(load, place)
    except SettingsError as error:
        raise Failure(str(error).split("\n"), Code.CONFIG) from None
