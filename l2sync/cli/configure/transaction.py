"""One change of the configuration: checked, written atomically, applied, and rolled back if the agent refuses it."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config, parse_config
from l2sync.agent.config.hooks import parse_hooks
from l2sync.agent.config.toml_text import parse_toml
from l2sync.agent.config_reload import RESTART_KEYS
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_settings import gate_faults, parse_gate_settings, parse_overlay_settings
from l2sync.cli.base.output import say
from l2sync.cli.base.systemctl import systemctl, unit_properties
from l2sync.cli.setup.config_edit import read_editable, replace_content, write_edited
from l2sync.cli.setup.harden import DROP_IN, drop_in, is_temporary, needs_new_drop_in, write_drop_in
from l2sync.cli.setup.host_checks import host_faults
from l2sync.cli.setup.socket_unit import apply_socket, is_for_service, wanted_port
from l2sync.hooks.settings import hook_faults

from .edit_lock import edit_lock
from .local_agent import LocalAgent

_AGENT, _GATE = "l2sync.service", "l2sync-gate.service"
REJOIN_S = 10.0
"""How long a command waits for the agent's new session to meet its peers, so that the next command finds it there."""


@contextmanager
def transaction(agent: LocalAgent, dry_run: bool) -> Iterator[Transaction]:
    """Begin a change. Other commands that change this file wait until its end. Raises Failure, ConfigError, OSError."""
    read_editable(agent.file)  # for its clear errors
    target = agent.file.resolve()
    if not dry_run and not os.access(target.parent, os.W_OK):
        remedy = "run this as root, or with sudo" if os.geteuid() else "its file system is read-only"
        raise Failure(f"{agent.file} can't be changed: {remedy}")
    with nullcontext() if dry_run else edit_lock(target):
        yield Transaction(agent)


class Transaction:
    """``text``: the file before the change. It may have faults, which the change may repair."""

    def __init__(self, agent: LocalAgent) -> None:
        self.agent, self.file = agent, str(agent.file)
        self.text = read_editable(agent.file)
        self.document = parse_toml(self.text, self.file)
        self._old: Config | None = None
        with suppress(ConfigError):
            self._old = self.config()

    def config(self) -> Config:
        """The configuration before the change. Raises ConfigError."""
        return parse_config(self.text, self.file)

    def check(self, text: str, missing_root: str | None = None) -> Config:
        """Check a new text, and this host with it. Faults that the agent has lived with don't count.

        ``missing_root``: a tree's root that is yet to be created. Raises Failure, ConfigError.
        """
        try:
            new = parse_config(text, self.file)
            faults = _added(self._section_faults(self.text), self._section_faults(text))
            faults += _added(host_faults(self._old), host_faults(new)) if self._old else []
            if fatal := [one for one in faults if one.fatal and not one.reason.startswith(f"{missing_root}: No such")]:
                raise ConfigError(fatal)
        except ConfigError as error:
            lines = ["the configuration would have faults, and stays as it is:", *error.lines]
            raise Failure(lines, Code.CONFIG) from None
        if is_for_service(new):
            self._check_for_service(new)
        return new

    def _section_faults(self, text: str) -> list[Fault]:
        """The faults of the tables that the agent does not read."""
        faults = list[Fault]()
        parsers: list[Callable[[], object]] = [partial(parse_hooks, text, self.file)]
        parsers += [partial(parse, text, self.agent.file) for parse in (parse_gate_settings, parse_overlay_settings)]
        for parse in parsers:
            try:
                parse()
            except ConfigError as error:
                faults += error.faults
        return faults

    def _check_for_service(self, new: Config) -> None:
        known = {tree.path for tree in (self._old or new).trees}
        for path in (tree.path for tree in new.trees if tree.path not in known and is_temporary(tree.path)):
            reason = "the service has its own /tmp and /var/tmp (PrivateTmp=), and would not see it"
            raise Failure(f"{path}: {reason}; choose another directory", Code.CONFIG)
        if needs_new_drop_in(self._old, new):
            drop_in(new)  # raises Failure for a path that systemd does not support

    def commit(self, text: str) -> list[str]:
        """Write a text that `check` has accepted, and put it in force. Returns notes for the user. Raises Failure."""
        new, before = parse_config(text, self.file), self.agent.status()
        warnings = _all_faults(self._old) if self._old else []
        is_active = is_for_service(new) and _is_active(_AGENT)
        if is_active and self._old and _needs_restart(self._old, new):
            self.agent.reload()  # a restart would accept a key file that cuts off other hosts
        original = write_edited(self.agent.file, self.text, text, "remove the cause, and repeat the command")
        try:
            notes = self._apply(self._old, new, is_active)
            if before and not self.agent.status() and not self.agent.is_starting:
                raise Failure(f"the agent can't run with it: {self.agent.waits_for or 'it has ended'}")
        except (Failure, KeyboardInterrupt) as error:
            replace_content(self.agent.file, original)
            with suppress(Failure):  # the first error says more
                if self._old is not None:
                    self._apply(new, self._old, is_active)
            if isinstance(error, Failure):
                raise Failure([*error.message.split("\n"), f"{self.file} is as it was before"], error.code) from None
            raise
        if before is not None:
            after = self.agent.wait_until(lambda now: now.attendance.here >= before.attendance.here, REJOIN_S)
            if after is not None and before.attendance.here and not after.attendance.here:
                say("warning: this host no longer reaches any other host; see l2sync status", err=True)
        for fault in _added(warnings, _all_faults(new)):
            say(f"warning: {fault}", err=True)
        return notes + self._reload_gate(new, text)

    def _apply(self, old: Config | None, new: Config, is_active: bool) -> list[str]:
        """Bring the units and the agent from one configuration to the one that is in the file now."""
        notes = []
        if is_for_service(new) and _needs_restart(old or new, new):
            if needs_new_drop_in(old, new) and write_drop_in(new):
                systemctl("daemon-reload")
                notes.append(f"wrote {DROP_IN}")
            if old is not None and wanted_port(old.cluster) != wanted_port(new.cluster):
                apply_socket(new.cluster)
            if is_active:
                systemctl("reset-failed", "--", _AGENT)  # or many trees in a row would reach the start limit
                systemctl("restart", "--", _AGENT)
                self.agent.socket = Path(new.node.control_socket)
                return [*notes, f"restarted {_AGENT}"]
        if not self.agent.is_running():
            return [*notes, "No agent runs. The change applies when it is started."]
        return [*notes, *filter(None, [self.agent.reload()])]

    def _reload_gate(self, new: Config, text: str) -> list[str]:
        document = parse_toml(text, self.file)
        if all(document.get(table) == self.document.get(table) for table in ("gate", "overlay")):
            return []
        if not is_for_service(new):
            return ["If a gate runs, send it SIGHUP to apply the change."]
        if not _is_active(_GATE):
            return ["No gate runs. To start it: l2sync service enable gate"]
        systemctl("reload", "--", _GATE)
        return [f"reloaded {_GATE}"]


def _is_active(unit: str) -> bool:
    # Each reload of the agent leaves its own unit and the gate's "reloading" for a moment.
    return unit_properties(unit, "ActiveState").get("ActiveState") in ("active", "reloading")


def _needs_restart(old: Config, new: Config) -> bool:
    """Whether the service can't take a change by a reload: systemd sets its writable paths and its port at a start."""
    return (
        needs_new_drop_in(old, new)
        or wanted_port(old.cluster) != wanted_port(new.cluster)
        or any(getattr(old.node, key) != getattr(new.node, key) for key in RESTART_KEYS)
    )


def _all_faults(config: Config) -> list[Fault]:
    """The faults of the configuration that is in the file now."""
    faults = [*host_faults(config), *gate_faults(Path(config.file)), *hook_faults(config)]
    return [fault for fault in faults if is_for_service(config) or not fault.reason.startswith("the service ")]


def _added(before: list[Fault], after: list[Fault]) -> list[Fault]:
    """The new faults. They are compared without their tables' numbers, which change when a table is removed."""
    known = {(fault.key.rpartition("]")[2], fault.reason) for fault in before}
    return [fault for fault in after if (fault.key.rpartition("]")[2], fault.reason) not in known]
