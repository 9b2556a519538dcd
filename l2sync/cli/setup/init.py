"""`l2sync init`: write a configuration file and a key."""

from __future__ import annotations

import grp
import os
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import click
import msgspec

from l2sync.agent.config.ambiguities import ambiguities
from l2sync.agent.config.default_paths import DEFAULT_CONFIG, DEFAULT_KEY_FILE
from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config, load_config, parse_config
from l2sync.agent.config.home_paths import expand_home
from l2sync.agent.config.host_identity import identity_faults
from l2sync.agent.config.template import configuration_text
from l2sync.agent.config.trust import trust_of
from l2sync.agent.host.key_file import read_keys
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import gate_faults
from l2sync.cli.base.output import printable, say, say_json
from l2sync.cli.base.parameters import FILE
from l2sync.hooks.settings import hook_faults
from l2sync.link.ethernet.interfaces import port_fault

from .gate_service import gate_service_faults
from .harden import DROP_IN, drop_in, write_drop_in
from .host_checks import ethernet_interfaces, has_interface, host_faults, likely_interfaces
from .keygen import make_key
from .next_steps import what_next

CONTROL_GROUP = "l2sync"
"""The group of the gate's user. Setting it now saves a restart of the agent when the gate is enabled."""


@click.command()
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, show_default=True, help="The file to write.")
@click.option(
    "--key-file", type=FILE, default=Path(DEFAULT_KEY_FILE), show_default=True, help="The key file; created if missing."
)
@click.option("--cluster", metavar="NAME", help="The cluster's name, the same on all hosts.")
@click.option(
    "--interface", "interfaces", multiple=True, metavar="IF", help="An Ethernet interface to the other hosts."
)
@click.option("--node", metavar="NAME", help="This node's name (default: the host name).")
@click.option("--tree", "trees", multiple=True, metavar="NAME=PATH", help="A tree to sync. May be repeated.")
@click.option("--allow-identity", is_flag=True, help="Allow trees that contain this host's identity, such as /etc.")
@click.option("--harden", is_flag=True, help="Also run `l2sync harden`.")
def init(
    config: Path,
    key_file: Path,
    cluster: str | None,
    interfaces: Sequence[str],
    node: str | None,
    trees: Sequence[str],
    allow_identity: bool,
    harden: bool,
) -> None:
    """Write a short configuration file, and a key if there is none. Then list the next steps.

    On a terminal, the command asks for missing options.
    \f
    Without a terminal, it chooses the interface if there is only one.
    """
    if os.path.exists(config):
        raise Failure(f"{config} exists already: edit it, or choose another file with --config")
    for interface in interfaces:
        _existing(interface)
    config, key_file = config.absolute(), key_file.absolute()
    cluster = cluster or _ask("--cluster", "Name of the cluster, the same on all hosts", "cluster")
    interfaces = interfaces or [_ask_interface()]
    named = [_split_tree(tree) for tree in trees] or [_ask_tree()]
    text = configuration_text(
        cluster,
        str(key_file),
        interfaces if len(interfaces) > 1 else interfaces[0],
        node,
        named,
        settings={"node": {"control_group": CONTROL_GROUP}} if _has_group(CONTROL_GROUP) else None,
        tree_settings={name: {"allow_identity": True} for name, _ in named if allow_identity},
    )
    parsed = _judged(text, config, harden)
    for fault in ambiguities(parsed):
        say(f"warning: {fault}", err=True)
    made = _provide_key(key_file)
    _write(config, text)
    if harden:
        write_drop_in(parsed)
        say(f"wrote {DROP_IN}")
    say(f"wrote {config} for the interface{'s' * (len(interfaces) > 1)} {' and '.join(interfaces)}")
    say(
        f"wrote {key_file}, a new key; to join an existing cluster, replace it with the cluster's key"
        if made
        else f"kept the key in {key_file}"
    )
    options = ["--cluster", cluster, *(word for name in interfaces for word in ("--interface", name))]
    options += [word for name, path in named for word in ("--tree", f"{name}={path}")]
    options += ["--allow-identity"] * allow_identity + ["--harden"] * harden
    for reason, remedy in filter(None, map(port_fault, interfaces)):
        say(f"warning: {reason}; {remedy} in {config}", err=True)
    say(what_next(parsed, options, first=made))


def _has_group(name: str) -> bool:
    try:
        grp.getgrnam(name)
    except KeyError:
        return False
    return True


def _judged(text: str, file: Path, harden: bool) -> Config:
    """Check the text of the new configuration before it is written. Raises Failure."""
    try:
        text.encode()
        parsed = parse_config(text, str(file))
        if faults := [fault for fault in identity_faults(parsed) if fault.fatal]:
            raise ConfigError(faults)
        if harden:
            drop_in(parsed)  # raises Failure for a path that systemd does not support
    except UnicodeEncodeError:
        raise Failure("a name is not UTF-8 text, which the configuration requires", Code.CONFIG) from None
    except ConfigError as error:
        raise Failure(["the configuration would have faults:", *error.lines], Code.CONFIG) from None
    return parsed


def _looked_at(file: Path) -> tuple[Config | None, Sequence[Fault]]:
    """Load a configuration. Returns it, or None if it is invalid, and all faults of it and of this host."""
    try:
        config = load_config(file)
    except ConfigError as error:
        return None, [*error.faults, *gate_faults(file)]
    return config, [*host_faults(config), *gate_faults(file), *gate_service_faults(config), *hook_faults(config)]


def _check_for_programs(file: Path) -> None:
    """Print the result of `check` as JSON. Raises Exit if there are faults."""
    config, faults = _looked_at(file)
    ok = config is not None and not any(fault.fatal for fault in faults)
    shown = []
    if config is not None and ok:
        shown = [{"name": tree.name, "path": tree.path, "trust": trust_of(config, tree)} for tree in config.trees]
    told = {"config": str(file), "ok": ok, "faults": faults, "trees": shown}
    say_json(msgspec.json.encode(told), indent=2)
    if not ok:
        raise click.exceptions.Exit(Code.NO)


def _provide_key(file: Path) -> bool:
    """Create a key if there is none. Returns whether one was created. Raises Failure."""
    if os.path.exists(file):
        try:
            read_keys(file)
        except ConfigError as error:
            raise Failure(error.lines, Code.CONFIG) from None
        return False
    try:
        file.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    except OSError as error:
        raise Failure(f"{file.parent}: {error.strerror}") from None
    make_key(file)
    return True


def _write(file: Path, text: str) -> None:
    try:
        file.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        with open(file, "x", encoding="utf-8") as output:
            output.write(text)
    except OSError as error:
        raise Failure(f"{file}: {error.strerror}") from None


def _ask(option: str, question: str, default: str | None, check: Callable[[str], str] = str) -> str:
    if not sys.stdin.isatty():
        raise click.UsageError(f"{option} is missing ({question})")
    answer: str = click.prompt(printable(question), default=default, value_proc=check, err=True)
    return answer


def _ask_interface() -> str:
    here = likely_interfaces()
    if len(here) == 1:
        return here[0]
    known = f": {', '.join(here)}" if here else ""
    return _ask("--interface", f"Ethernet interface to the other hosts{known}", here[0] if here else None, _existing)


def _existing(interface: str) -> str:
    """Check that this host has the interface. Returns its name. Raises UsageError."""
    if not has_interface(interface):
        here = ", ".join(ethernet_interfaces()) or "none"
        raise click.UsageError(f"this host has no interface {interface}; its Ethernet interfaces: {here}")
    return interface


def _ask_tree() -> tuple[str, str]:
    path = _ask("--tree", "Directory to sync", None, _absolute)
    return _ask("--tree", "Name of the tree, the same on all hosts", os.path.basename(path) or "tree"), path


def _split_tree(text: str) -> tuple[str, str]:
    name, found, path = text.partition("=")
    if not found or not name or not path:
        raise click.UsageError(f"--tree {text} is not NAME=PATH, such as www=/srv/www")
    return name, _absolute(path)


def _absolute(path: str) -> str:
    return os.path.abspath(expand_home(path))
