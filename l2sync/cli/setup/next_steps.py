"""The next steps that `l2sync init` lists: commands to copy to a shell, on this host and on the others."""

from __future__ import annotations

import os
import shlex
import socket
from collections.abc import Iterator
from pathlib import Path

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.file import Config
from l2sync.cli.base.systemctl import is_booted

from .tree_roots import has_files


def invitation_line(config: Path = DEFAULT_CONFIG) -> str:
    """The command line by which another host joins the cluster of this one, assuming the same init system."""
    invite = shlex.join(["l2sync", "invite", *_config_option(config)])
    remote = invite if "'" not in invite else shlex.quote(invite)  # ssh passes it to a second shell
    return f"ssh {shlex.quote(socket.gethostname())} {remote} | l2sync init --invite -" + " --start" * is_booted()


def on_other_hosts(config: Config) -> list[str]:
    """The step that adds the other hosts."""
    options = " --allow-identity" * any(tree.allow_identity for tree in config.trees)
    options += " --privileged" * any(tree.privileged for tree in config.trees)
    firewall = [f"Firewalls must let the other hosts reach UDP port {config.cluster.port}."] * config.cluster.uses_udp
    run = [] if is_booted() else ["    l2sync run"]
    return ["", *firewall, "Then, on each other host:", f"    {invitation_line(Path(config.file))}{options}", *run]


def to_join_instead(config: Config) -> list[str]:
    """The steps for a host that has got a key of its own, although its cluster exists."""
    return [
        "",
        f"But a cluster {config.cluster.name} with another key is on this segment. To join that one instead:",
        f"    systemctl stop l2sync && rm {shlex.quote(config.cluster.key_file)}",
        "    ssh HOST l2sync invite | l2sync init --invite - --start",
    ]


def what_next(config: Config, first: bool, invited: bool = False) -> list[str]:
    """The steps after an `init` without --start. ``first``: whether the key is new."""
    return [
        *_tree_notes(config, first, invited),
        "",
        "On this host:",
        *(f"    {line}" for line in _start_lines(config, first)),
        *on_other_hosts(config),
    ]


def _start_lines(config: Config, first: bool) -> Iterator[str]:
    option = _config_option(Path(config.file))
    if not option and is_booted():
        yield "l2sync init --start"
        return
    if missing := [tree.path for tree in config.trees if not os.path.exists(tree.path)]:
        yield shlex.join(["mkdir", "-p", *missing])
    yield shlex.join(["l2sync", "check", *option])
    for tree in config.trees:
        if not first and has_files(tree.path):
            yield shlex.join(["l2sync", "join", "--preview", tree.name, *option])
    yield shlex.join(["l2sync", "run", *option])


def _tree_notes(config: Config, first: bool, invited: bool) -> Iterator[str]:
    for tree in config.trees:
        if not os.path.exists(tree.path):
            yield f"{tree.path} does not exist yet: if it is on another file system, mount that before the agent starts"
        elif has_files(tree.path) and first:
            yield f"{tree.path}: its files will be sent to the other hosts"
        elif has_files(tree.path):
            yield f"{tree.path}: its files will be merged with those of the other hosts."
            yield "If a file differs, theirs is kept, and yours becomes a conflict copy: see l2sync conflicts."
            yield "If they have deleted a file, and yours is no newer, it moves to .l2sync/aside."
            if not invited:
                yield "Without an invitation, that holds only if the agent hears one of them when it first starts."


def _config_option(config: Path) -> list[str]:
    return [] if config == DEFAULT_CONFIG else ["--config", str(config)]
