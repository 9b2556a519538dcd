"""`l2sync service enable`: set up and start the agent, the gate, workloads or a witness."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import click
from msgspec.structs import replace

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.file import Config
from l2sync.base.addresses import is_loopback
from l2sync.cli.base.changes import say_if_unchanged
from l2sync.cli.base.connection import agent
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.gate_settings import require_gate_packages
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import FILE, choice
from l2sync.cli.setup.check import checked_config
from l2sync.cli.setup.config_edit import Value
from l2sync.cli.setup.socket_unit import apply_socket
from l2sync.schema.quorum import QuorumInfo, QuorumStatusQuery

from .engine_setup import check_engines, prepare_engines, verify_polkit, workload_users
from .gate_account import create_account
from .gate_setup import check_gate, load_host, reload_agent, require_no_first_merge, start_gate
from .unit_control import (
    AGENT,
    GATE,
    WITNESS,
    changing_services,
    enable_unit,
    require_addresses,
    require_units,
    start_unit,
)

if TYPE_CHECKING:
    from l2sync.gate.http.settings import HttpSettings

ENGINE = choice(["process", "systemd", "libvirt"])


@click.group()
def enable() -> None:
    """Set up a service, start it now and at boot, and wait until it answers.

    The commands print what they change, and may be repeated. They need root.
    \f
    They change only the keys that they print: comments, order, owner and line ends of the configuration stay, and a
    file with a fault is left alone. A service is restarted only if a reload can't apply the change.
    """


@enable.command("agent")
def enable_agent() -> None:
    """Enable the agent, and apply a change of `transport` or `port`.

    The agent may open no IP socket itself. This command has systemd open its UDP port, or close it.
    """
    with changing_services():
        require_units(AGENT)
        config, _ = checked_config(DEFAULT_CONFIG, with_socket_unit=False)
        require_no_first_merge(config)
        apply_socket(config.cluster)
        enable_unit(AGENT)
        if not start_unit(AGENT):
            reload_agent(config)
        port = f"UDP port {config.cluster.port}" if config.cluster.uses_udp else "no UDP port"
        say(f"the agent runs, and listens on {port}")
        say_if_unchanged("the agent is enabled")


@enable.command()
@click.option("--listen", multiple=True, metavar="IP:PORT", help="Where it listens; may be repeated.")
@click.option("--token-file", type=FILE, metavar="F", help="The token of a witness or other members over HTTP.")
def gate(listen: Sequence[str], token_file: Path | None) -> None:
    """Enable the gate, for the web UI, the HTTP API, metrics and segments.

    By default it listens on 127.0.0.1:10000.
    \f
    The command creates the gate's user and group, sets `control_group`, and lets the gate read its files in
    `/etc/l2sync`. If `control_group` names another group, the gate joins that by a drop-in.
    """
    with changing_services():
        require_gate_packages()
        require_units(AGENT, GATE)
        config, settings = load_host()
        changes: dict[str, Value] = {"gate.listen": list(listen)} if listen else {}
        if token_file is not None:
            changes["gate.token_file"] = path = os.path.abspath(token_file)
            settings = replace(settings, token_file=path)
        check_gate(config, settings)
        create_account(needs_fixed_user=False)
        _say_address(start_gate(config, changes))
        if not _has_quorum(config):
            say("next, for workloads, queues, settings or segments, on one host: l2sync quorum start")
        say_if_unchanged("the gate is enabled")


@enable.command()
@click.option(
    "--engine",
    "engines",
    type=ENGINE,
    multiple=True,
    help="An engine to allow, besides those that are allowed; may be repeated. Default: process.",
)
@click.option(
    "--allow-user",
    "users",
    multiple=True,
    metavar="NAME",
    help="One more user as whom the engine systemd may run commands; may be repeated.",
)
def workloads(engines: Sequence[str], users: Sequence[str]) -> None:
    """Let this host run workloads. That enables the gate, too.

    Whoever may use the control socket of any host of the cluster can then run programs here.
    \f
    The engine `systemd` needs polkit and D-Bus. If `workload_users` is empty, the command sets it to www-data, nobody
    and the owners of the trees' roots, except for root and members of groups such as sudo or docker. For `libvirt`, the
    gate joins that group.
    """
    with changing_services():
        require_gate_packages()
        require_units(AGENT, GATE)
        config, settings = load_host()
        engines = engines or (["systemd"] if users and "systemd" in settings.workloads else ["process"])
        if users and "systemd" not in engines:
            raise click.UsageError("--allow-user needs --engine systemd")
        allowed: list[str] = list(dict.fromkeys([*settings.workloads, *engines]))
        changes: dict[str, Value] = {"gate.workloads": allowed}
        if "systemd" in engines:
            changes["gate.workload_users"] = users = workload_users(config, settings.workload_users, users)
        check_engines(allowed)
        check_gate(config, settings)
        create_account(needs_fixed_user="systemd" in allowed)
        prepare_engines(allowed)
        url = start_gate(config, changes)
        if "systemd" in allowed:
            verify_polkit()
        say(f"this host runs workloads of the engines: {', '.join(allowed)}")
        if "systemd" in engines:
            say(f"the engine systemd may run commands as: {', '.join(users)} (for more: --allow-user NAME)")
        _say_address(url)
        _say_next_workload(config, engines[-1], users)
        say_if_unchanged("workloads are enabled")


@enable.command()
@click.option("--cluster", metavar="NAME", help="The cluster's name, as on its hosts. Needed the first time.")
@click.option("--listen", multiple=True, metavar="IP:PORT", help="Where it listens; may be repeated.")
def witness(cluster: str | None, listen: Sequence[str]) -> None:
    """Make this host the witness of a quorum of two other hosts.

    By default it listens on 0.0.0.0:10000. It needs no agent, tree or cluster key.
    \f
    The command writes `/etc/l2sync/witness.toml`. It creates the token `/etc/l2sync/gate.token`, unless that exists.
    """
    with changing_services():
        require_gate_packages()
        from .witness_setup import TOKEN_FILE, write_witness_files  # it imports those packages

        require_units(WITNESS)
        changes: dict[str, Value] = {} if cluster is None else {"cluster": cluster}
        settings, changed = write_witness_files(changes | ({"listen": list(listen)} if listen else {}))
        start_unit(WITNESS, "to apply its settings" if changed else "")  # returns when it listens
        require_addresses(WITNESS, settings.listen)
        enable_unit(WITNESS)
        say(f"the witness of {settings.cluster} listens on {', '.join(settings.listen)}")
        say("next, on both hosts:")
        say(f"    scp -p root@{socket.gethostname()}:{TOKEN_FILE} {TOKEN_FILE}")
        say(f"    l2sync service enable gate --token-file {TOKEN_FILE}")
        say("then on one of them, with the other one's name:")
        say(["    l2sync quorum start", f"    l2sync quorum add NODE {_public_url(settings)}"])
        say_if_unchanged("the witness is enabled")


def _public_url(settings: HttpSettings) -> str:
    """The URL by which other hosts reach a service, with this host's name in place of a wildcard address."""
    host, _, port = settings.listen[0].rpartition(":")
    host = socket.gethostname() if host in ("0.0.0.0", "[::]") else host
    return f"{'https' if settings.certificate else 'http'}://{host}:{port}"


def _say_address(url: str) -> None:
    say(f"the gate answers, and its web UI is at {url}/")
    address = urlsplit(url)
    if is_loopback(address.hostname or ""):
        say(f"to open it on your own computer: ssh -L {address.port}:{address.netloc} root@{socket.gethostname()}")


def _has_quorum(config: Config) -> bool:
    with suppress(Failure), agent(Path(config.node.control_socket)) as client:
        info = client.ask(QuorumStatusQuery(), QuorumInfo)
        return info.role != "none" or bool(info.master)
    return False


def _say_next_workload(config: Config, engine: str, users: Sequence[str]) -> None:
    say("next, once, on any host:")
    if not _has_quorum(config):
        say(["    l2sync quorum start", "    l2sync quorum add NODE NODE    # two other hosts"])
    rest = {
        "process": "-- COMMAND",
        "systemd": f"--engine systemd --user {users[0] if users else 'USER'} -- COMMAND",
        "libvirt": "--engine libvirt",
    }
    say(f"    l2sync workload add NAME --tree {config.trees[0].name if config.trees else 'TREE'} {rest[engine]}")
