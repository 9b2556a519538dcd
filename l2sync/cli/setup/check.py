"""`l2sync check`: check the configuration and this host."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

import click
import msgspec

from l2sync import native
from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config, load_config
from l2sync.agent.config.pattern_warnings import ignore_file_warnings, pattern_warnings
from l2sync.agent.config.trust import trust_of
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import gate_faults
from l2sync.cli.base.output import say, say_json
from l2sync.cli.base.parameters import FILE
from l2sync.hooks.settings import hook_faults, load_hooks

from .gate_service import gate_service_faults
from .host_checks import host_faults
from .invite import running_status
from .late_checks import address_faults
from .socket_unit import is_for_service
from .udp_checks import socket_unit_faults


@click.command()
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, show_default=True, metavar="F", help="The configuration.")
@click.option("--json", "as_json", is_flag=True, help="Print errors, warnings and trees as JSON.")
def check(config: Path, as_json: bool) -> None:
    """Check the configuration, the key, the network interface, capabilities and trees.

    The command names all errors, and what to do about them.
    \f
    Faults of the gate are warnings, since the agent runs without it: its settings, its token and TLS files, and, if
    its service is enabled, whether its user can read them and use the control socket.

    The command warns if users other than root can rename entries of a tree's root, or of a directory above it. It also
    warns if the systemd service cannot write to a tree: trees in `/usr`, `/boot` and `/efi` need `l2sync harden`, and
    trees in `/tmp` and `/var/tmp` cannot be used, because the service has private ones. And it warns if the C module is
    missing, so that the slower data path in Python runs.

    It names ignore and exclude patterns that can match nothing or look like several, with the right spelling. Ignore
    files below a tree's root are checked only while the agent runs.

    On each file system of a tree, it tries the test for open files with a scratch file, and warns if that fails.
    For UDP, it warns of names in `peers` that are unknown, and of a port that is taken or that systemd does not open.
    """
    if as_json:
        _check_for_programs(config)
        return
    checked, warnings = checked_config(config)
    names = ", ".join(tree.name for tree in checked.trees)
    found = "no faults that stop the agent, but see the warnings" if warnings else "no faults"
    ports = [f"UDP port {checked.cluster.port}"] * checked.cluster.uses_udp
    links = " and ".join([*checked.cluster.ethernet_interfaces, *ports]) or "no interface"
    say(f"{config}: cluster {checked.cluster.name} on {links}, trees {names}: {found}")
    for tree in checked.trees:
        say(f"  {tree.name}: {trust_of(checked, tree)}")
    say(f"  data path: {native.DATA_PATH}")
    if checked.hooks:
        try:
            for hook in load_hooks(config)[1]:
                say(f"  hook {hook.name}: runs as {hook.user} after {', '.join(hook.on)}")
        except ConfigError:  # which is a warning already
            say("  no hook runs until the error in [[hook]] above is corrected")


def _looked_at(file: Path, with_socket_unit: bool = True) -> tuple[Config | None, Sequence[Fault]]:
    """Load a configuration. Returns it, or None if it is invalid, and all faults of it and of this host."""
    try:
        config = load_config(file)
    except ConfigError as error:
        return None, [*error.faults, *gate_faults(file)]
    of_gate = [*gate_faults(file), *address_faults(file), *gate_service_faults(config)]
    of_socket = socket_unit_faults(config) if with_socket_unit and is_for_service(config) else ()
    of_patterns = [*pattern_warnings(config), *_ignore_file_faults(config)]
    return config, [*host_faults(config), *of_patterns, *of_socket, *of_gate, *hook_faults(config)]


def _ignore_file_faults(config: Config) -> Iterator[Fault]:
    """Warnings about lines of ignore files. Those below a root are the agent's, since it takes a scan to find them."""
    status = running_status(config)
    running = {tree.name: tree.warnings for tree in status.trees} if status else {}
    for tree in config.trees:
        nested = (warning for warning in running.get(tree.name, ()) if "/.l2syncignore, line " in warning)
        for warning in (*ignore_file_warnings(tree), *nested):
            place, _, text = warning.partition(".l2syncignore, ")
            line, _, text = text.partition(": ")
            reason, _, remedy = text.rpartition("; ") if "; " in text else (text, "", "correct or remove that line")
            yield Fault(os.path.join(tree.path, place, ".l2syncignore"), line, reason, remedy, fatal=False)


def _check_for_programs(file: Path) -> None:
    """Print the result of `check` as JSON. Raises Exit if there are faults."""
    config, faults = _looked_at(file)
    ok = config is not None and not any(fault.fatal for fault in faults)
    shown = []
    if config is not None and ok:
        shown = [{"name": tree.name, "path": tree.path, "trust": trust_of(config, tree)} for tree in config.trees]
    report = {"config": str(file), "ok": ok, "faults": faults, "trees": shown}
    say_json(msgspec.json.encode(report), indent=2)
    if not ok:
        raise click.exceptions.Exit(Code.NO)


def checked_config(file: Path, with_socket_unit: bool = True) -> tuple[Config, int]:
    """Load a configuration that this host can run. Returns it with the number of warnings, which go to standard error.

    Raises Failure with all faults. ``with_socket_unit``: False if the caller is about to update that unit.
    """
    config, faults = _looked_at(file, with_socket_unit)
    warnings = [fault for fault in faults if not fault.fatal]
    for fault in warnings:
        say(f"warning: {fault}", err=True)
    fatal = [fault for fault in faults if fault.fatal]
    if config is None or fatal:
        raise _faulty(fatal)
    return config, len(warnings)


def _faulty(faults: Sequence[Fault]) -> Failure:
    count = "one fault" if len(faults) == 1 else f"{len(faults)} faults"
    return Failure([f"{count}:", *(f"  {fault}" for fault in faults)], Code.NO)
