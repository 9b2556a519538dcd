"""Brings the gate of this host, and its agent, into the state that the configuration describes."""

from __future__ import annotations

import http.client
import os
import re
import ssl
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from msgspec.structs import replace

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config, load_config, parse_config
from l2sync.agent.host.control_group import control_group_id
from l2sync.cli.base.changes import say_changed
from l2sync.cli.base.connection import agent
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import parse_gate_settings, read_gate_settings, read_overlay_settings
from l2sync.cli.base.output import say
from l2sync.cli.base.systemctl import systemctl
from l2sync.cli.setup.config_edit import Changes, assignment, edit_file
from l2sync.cli.setup.gate_service import gate_configuration
from l2sync.cli.setup.socket_unit import prepare_socket
from l2sync.schema.requests import ReloadQuery
from l2sync.system.listeners import absent_addresses

from . import gate_account
from .unit_control import (
    AGENT,
    GATE,
    GATE_SOCKET,
    enable_unit,
    is_active,
    is_enabled,
    journal,
    require_addresses,
    start_unit,
    state,
    wait_until_ready,
    with_journal,
)

if TYPE_CHECKING:
    from l2sync.gate.http.settings import GateSettings

_PROBE_TIMEOUT_S = 3


def load_host() -> tuple[Config, GateSettings]:
    """The configuration that the gate's unit names, and its section [gate]. Raises ConfigError or Failure."""
    file = Path(gate_configuration(gate_account.gate_unit()))
    config, settings = load_config(file), read_gate_settings(file)
    read_overlay_settings(file)
    return config, settings


def check_gate(config: Config, settings: GateSettings) -> None:
    """Raises ConfigError or Failure for what would make `start_gate` fail, or be unsafe. It changes nothing."""
    from l2sync.system.settings import SettingsError

    gate_account.check_control_group(config)
    try:
        settings.token()
        settings.client_tls()
    except SettingsError as error:
        raise Failure(str(error), Code.CONFIG) from None
    require_no_first_merge(config)


def require_no_first_merge(config: Config) -> None:
    """Raises Failure if starting the agent would merge files that nobody has previewed."""
    if is_active(AGENT) or _has_entries(config.node.state_dir):
        return
    if filled := [tree for tree in config.trees if _has_entries(tree.path)]:
        start = "l2sync init --start" if config.cluster.uses_udp else "systemctl enable --now l2sync"
        lines = [
            f"the agent has never run, and its first start merges {filled[0].path} with the other hosts' files",
            f"to see what that changes: l2sync join --preview {filled[0].name}",
            f"then start it, and repeat this command: {start}",
        ]
        raise Failure(lines)


def _has_entries(directory: str) -> bool:
    with suppress(OSError), os.scandir(directory) as entries:
        return any(entry.name != ".l2sync" for entry in entries)
    return False


def change_config(config: Config, changes: Changes) -> bool:
    """Set keys in the agent's configuration; returns whether any has changed. Raises ConfigError."""

    def validate(text: str) -> None:
        parse_config(text, config.file)
        parse_gate_settings(text, Path(config.file))

    changed = edit_file(Path(config.file), changes, validate)
    for name, value in changed.items():
        say_changed(f"set {assignment(name, value)} in {config.file}")
    return bool(changed)


def reload_agent(config: Config) -> None:
    """Let a running agent know the changed configuration. The gate does not depend on that, so it only warns."""
    if is_active(AGENT):
        try:
            with agent(Path(config.node.control_socket)) as client:
                client.request(ReloadQuery())
        except Failure as error:
            say(["warning: the agent has not reloaded its configuration:", *error.message.splitlines()], err=True)


def start_gate(config: Config, changes: Changes) -> str:
    """Apply the changes and all else that the gate needs, and wait until it answers; returns its URL."""
    gate_account.join_control_group(config)
    changed = change_config(config, {"node.control_group": config.node.control_group or gate_account.GROUP, **changes})
    config, settings = load_host()
    gate_account.grant_access(config)
    if not is_active(AGENT):
        prepare_socket(config)
        enable_unit(AGENT)
    if not start_unit(AGENT, "" if _socket_is_current(config) else "to apply control_group") and changed:
        reload_agent(config)
    # On demand, the gate would start only with an HTTP client, which workloads and segments don't wait for.
    if not is_enabled(GATE_SOCKET) or settings.workloads or config.cluster.segment:
        enable_unit(GATE)
    if is_enabled(GATE_SOCKET) and not is_active(GATE):
        start_unit(GATE_SOCKET)
    since = time.time()
    if not start_unit(GATE, "to apply its user and groups" if gate_account.has_outdated_credentials() else ""):
        systemctl("reload", GATE)
    return wait_for_gate(settings, since)


def _socket_is_current(config: Config) -> bool:
    """Whether the agent's socket has the configured path and group. A reload changes neither."""
    with suppress(OSError, ConfigError):
        status = os.stat(config.node.control_socket)
        return status.st_gid == control_group_id(config) and status.st_mode & 0o060 == 0o060
    return False


def wait_for_gate(settings: GateSettings, since: float) -> str:
    """Wait until the gate answers, and reaches its agent; returns its URL. Raises Failure.

    ``since``: the time before its start or reload.
    """
    if is_active(GATE_SOCKET):
        address = state(GATE_SOCKET, "Listen").partition(" ")[0]
        if address.startswith(("/", "@")):
            raise Failure(f"{GATE_SOCKET} listens at {address}, but the gate needs an IP address", Code.CONFIG)
        settings = replace(settings, listen=(address,))

    def obstacle() -> str:
        reasons = (_probe(replace(settings, listen=(address,))) for address in settings.listen)
        reason = "; ".join(absent_addresses(settings.listen)) or next(filter(None, reasons), "")
        logged = "\n".join(journal(GATE, since))
        if re.search("not.(be )?reloaded", logged):
            raise with_journal(GATE, "the gate has refused the new settings, and keeps the old ones")
        if re.search("gate.started", logged):
            require_addresses(GATE, settings.listen)
        return reason

    wait_until_ready(GATE, obstacle)
    return settings.own_url()


def _probe(settings: GateSettings) -> str:
    """Why the gate is not ready; empty if it is. No secret is sent, so its certificate need not be verified."""
    url = urlsplit(settings.own_url())
    connection = http.client.HTTPConnection(url.netloc, timeout=_PROBE_TIMEOUT_S)
    if settings.certificate:
        context = settings.client_tls()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(url.netloc, timeout=_PROBE_TIMEOUT_S, context=context)
    try:
        with closing(connection):
            connection.request("GET", "/healthz")
            reply = connection.getresponse()
            body = reply.read(4096)
    except (OSError, http.client.HTTPException) as error:
        return f"nothing answers at {url.geturl()} ({getattr(error, 'strerror', None) or error})"
    if b"the agent" not in body:
        return f"another program answers at {url.geturl()}"
    return "" if reply.status == 200 else "its agent does not answer: see l2sync status"
