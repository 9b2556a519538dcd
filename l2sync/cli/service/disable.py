"""`l2sync service disable`: stop the gate, workloads or a witness."""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from pathlib import Path

import click
import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config
from l2sync.cli.base.changes import say_if_unchanged, say_unchanged
from l2sync.cli.base.output import say
from l2sync.cli.base.systemctl import systemctl
from l2sync.cli.setup.installed_unit import installed_unit
from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.workloads import Workload, required_engines
from l2sync.workloads.view import list_workloads

from .enable import ENGINE
from .engine_setup import set_libvirt_group
from .gate_setup import change_config, load_host, reload_agent, wait_for_gate
from .unit_control import GATE, GATE_SOCKET, WITNESS, changing_services, disable_unit, is_active, start_unit


@click.group()
def disable() -> None:
    """Stop a service, also for later boots.

    The commands print what they change, and may be repeated. They need root, and delete no data.
    """


@disable.command()
def gate() -> None:
    """Disable the gate, and with it the workloads of this host.

    The workloads are stopped in order, and other hosts take them over. The trees on this segment stay in sync.
    """
    with changing_services():
        lost = ["the web UI", "the HTTP API", "metrics"]
        try:
            config, settings = load_host() if installed_unit(GATE) else (None, None)
        except ConfigError as error:  # a gate must be stoppable whatever its file says
            say(["warning: the configuration stays as it is:", *error.lines], err=True)
            config = settings = None
        if config is not None and settings is not None:
            if settings.workloads:
                lost.append("workloads")
                _announce(_running_here(config) if is_active(GATE) else [])
            lost += ["the bridge to other segments"] * bool(config.cluster.segment)
            lost += ["the connection to a witness or other members over HTTP"] * bool(
                settings.token_file or settings.foreign
            )
        changed = [disable_unit(GATE_SOCKET), disable_unit(GATE)]
        set_libvirt_group(False)
        if config is not None and settings is not None and settings.workloads:
            changed.append(change_config(config, {"gate.workloads": []}))
            reload_agent(config)
        if any(changed):
            say(f"no longer on this host: {', '.join(lost)}")
        say_if_unchanged("the gate is disabled already")


@disable.command()
@click.option(
    "--engine", "engines", type=ENGINE, multiple=True, help="An engine to disallow; may be repeated. Default: all."
)
def workloads(engines: Sequence[str]) -> None:
    """Run no more workloads on this host. The gate keeps running.

    Those that run here are stopped in order, and other hosts take them over.
    \f
    That restarts the gate, so with `--engine`, workloads of the other engines may move too. If none of the disallowed
    engines is in use here, the gate is only reloaded. `workload_users` stays as it is.
    """
    with changing_services():
        config, settings = load_host()
        dropped = {one for one in settings.workloads if not engines or one in engines}
        kept: list[str] = [one for one in settings.workloads if one not in dropped]
        if dropped:
            change_config(config, {"gate.workloads": kept})
            set_libvirt_group("libvirt" in kept)
            reload_agent(config)
            if is_active(GATE):
                since = time.time()
                _withdraw(config, dropped)
                wait_for_gate(settings, since)
        report = say if dropped else say_unchanged
        report(f"this host runs workloads of the engines: {', '.join(kept)}" if kept else "this host runs no workloads")


@disable.command()
def witness() -> None:
    """Disable the witness. Its configuration, token and log stay."""
    with changing_services():
        if disable_unit(WITNESS):
            say("it no longer votes; if it is still a member, run on a host of its cluster: l2sync quorum remove URL")
        else:
            say_unchanged("the witness is disabled already")


def _withdraw(config: Config, engines: Collection[str]) -> None:
    """Make the running gate give up these engines. A reload starts nothing more, but lets go on what runs."""
    systemctl("reload", GATE)
    running = _running_here(config)
    if running is None or any(engine in engines for one in running for engine in required_engines(one)):
        _announce(running)
        start_unit(GATE, "to stop its workloads")
    elif "libvirt" in engines and not running:
        start_unit(GATE, "to leave the group libvirt")
    elif "libvirt" in engines:
        say("the gate keeps the group libvirt until its next restart, which would move the other workloads")


def _running_here(config: Config) -> list[Workload] | None:
    """The workloads that this host runs; None if the agent can't tell."""
    try:
        found = trio.run(list_workloads, TrioClient(Path(config.node.control_socket), interactive=True), time.time())
    except AgentError:
        return None
    return [one.workload for one in found if one.host == config.node.name and one.state != "stopped"]


def _announce(running: Sequence[Workload] | None) -> None:
    if running:
        say(f"stopping {', '.join(one.name for one in running)}; l2sync workload list shows which host takes over")
