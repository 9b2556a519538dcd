"""`l2sync workload launch`: what l2sync-command@.service runs. It gives the launcher the host's configuration."""

from __future__ import annotations

import os
import socket
import stat
from pathlib import Path

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import load_config
from l2sync.agent.config.writers import who_changes
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.gate_settings import read_gate_settings
from l2sync.cli.base.parameters import FILE
from l2sync.cli.base.systemctl import unit_properties
from l2sync.workloads.launcher import Launcher, LaunchRefused, Policy


@click.command(hidden=True)
@click.argument("instance")
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, metavar="F", help="The configuration of this host's gate.")
def launch(instance: str, config: Path) -> None:
    """Run the command that the gate orders, as its user. The unit l2sync-command@INSTANCE does this."""
    launcher = Launcher(instance)
    try:
        if not stat.S_ISSOCK(os.fstat(0).st_mode):
            raise LaunchRefused("only the gate can start this unit: see l2sync workload add")
        gate_pid = int(unit_properties("l2sync-gate.service", "MainPID").get("MainPID", 0))
        with socket.socket(fileno=os.dup(0)) as connection:
            order, gate_uid = launcher.receive(connection, gate_pid)
        if os.geteuid() != 0:
            raise LaunchRefused("l2sync-command@.service must start as root: remove User= from its drop-ins")
        policy = read_policy(config)
        launcher.launch(order, policy, launcher.check(order, policy, gate_uid))
    except (LaunchRefused, OSError) as error:
        launcher.report_problem(str(error))
        raise Failure(str(error)) from None


def read_policy(config: Path) -> Policy:
    """What the configuration allows, if only root can change it. Raises LaunchRefused, OSError."""
    if (found := who_changes(config)) is not None:
        who, place = found
        raise LaunchRefused(f"{who} can change {config}: run chown root {place} && chmod go-w {place}")
    try:
        settings, trees = read_gate_settings(config), load_config(config).trees
        return Policy(settings.workload_users if "systemd" in settings.workloads else (), [one.path for one in trees])
    except ConfigError as error:
        raise LaunchRefused("; ".join(error.lines)) from None
