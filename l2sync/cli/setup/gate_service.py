"""Checks whether the gate, as the user that its systemd unit gives it, can reach the agent and read its files."""

from __future__ import annotations

import grp
import os
import pwd
import shlex
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import Fault
from l2sync.agent.config.file import Config
from l2sync.cli.base.gate_settings import gate_files

from .installed_unit import UNIT_DIRECTORIES, InstalledUnit, installed_unit, is_enabled

_SERVICE, _SOCKET = "l2sync-gate.service", "l2sync-gate.socket"
_ENABLE = "l2sync service enable gate"
_DYNAMIC_ID = 65519
"""An id from systemd's range for dynamic users, which own no files."""
_TRUE = ("1", "yes", "true", "on")


@dataclass(frozen=True, slots=True)
class Credentials:
    """The ids of the gate's process. ``groups`` has the primary one first. ``group``: the name to give files to."""

    user: int
    groups: tuple[int, ...]
    group: str

    def may(self, access: str, path: str) -> bool:
        """Ask the kernel, which also knows ACLs. ``access``: an option of test(1). True if that can't be found out."""
        with suppress(OSError):  # only root can take other ids
            command = ["test", access, path]
            done = subprocess.run(command, user=self.user, group=self.groups[0], extra_groups=self.groups, check=False)
            return done.returncode == 0
        return True


def gate_service_faults(config: Config, directories: Sequence[Path] = UNIT_DIRECTORIES) -> Iterator[Fault]:
    """Warnings: what keeps the enabled gate service from working with this configuration."""
    unit = installed_unit(_SERVICE, directories)
    if unit is None or not any(is_enabled(name, directories) for name in (_SERVICE, _SOCKET)):
        return
    if os.path.realpath(gate_configuration(unit)) != os.path.realpath(config.file):
        return
    if missing := [name for name in _group_names(unit) if _group_id(name) is None]:
        create = _ENABLE if missing[0] == "l2sync" else f"groupadd --system {shlex.quote(missing[0])}"
        remedy = f"create it: {create}"
        yield Fault(str(unit.file), "", f'the gate cannot start: there is no group "{missing[0]}"', remedy, fatal=False)
        return
    try:
        gate = gate_credentials(unit)
    except KeyError:
        reason = f'the gate cannot start: there is no user "{unit.value("User")}"'
        yield Fault(str(unit.file), "User", reason, "name a user of this host", fatal=False)
        return
    if gate.user != 0 and _group_id(config.node.control_group) not in gate.groups:
        reason = "the gate cannot use the control socket, because its user is not in this group"
        reason = reason if config.node.control_group else "it is not set, so the gate cannot use the control socket"
        yield Fault(config.file, "node.control_group", reason, f"run: {_ENABLE}", fatal=False)
    for key, reason, remedy in access_faults(config, unit, gate):
        yield Fault(config.file, key, reason, remedy, fatal=False)


def access_faults(config: Config, unit: InstalledUnit, gate: Credentials) -> Iterator[tuple[str, str, str]]:
    """The paths that the gate needs, and can't use: key, reason and remedy. Missing ones are reported elsewhere."""
    wanted = {"": config.file, "node.control_socket": os.path.dirname(config.node.control_socket)}
    group = shlex.quote(gate.group)
    for key, name in (wanted | gate_files(Path(config.file))).items():
        if not os.path.exists(name):
            continue
        path = Path(name).resolve()
        if hidden := [top for top in _hidden(unit) if path.is_relative_to(top)]:
            yield key, f"the gate's service does not see {hidden[0]}, and so {path}", "move it out of there"
            continue
        steps = [(above, "x") for above in reversed(path.parents)] + [(path, "x" if path.is_dir() else "r")]
        for place, access in steps:
            if not gate.may(f"-{access}", str(place)):
                typed = shlex.quote(str(place))
                reason = f"the gate's user cannot {'read' if access == 'r' else 'enter'} {place}"
                yield key, reason, f"allow it: chgrp {group} {typed} && chmod g+{access} {typed}"
                break


def _hidden(unit: InstalledUnit) -> list[str]:
    """The directories that systemd hides from the service (systemd.exec(5))."""
    private_tmp = unit.value("PrivateTmp") in _TRUE or unit.value("DynamicUser") in _TRUE
    no_homes = unit.value("ProtectHome") in (*_TRUE, "tmpfs")
    return ["/tmp", "/var/tmp"] * private_tmp + ["/home", "/root", "/run/user"] * no_homes


def gate_configuration(unit: InstalledUnit) -> str:
    """The path of the configuration that the gate's unit names."""
    words = unit.value("ExecStart").replace("--config=", "--config ").split()
    return words[words.index("--config") + 1].strip("\"'") if "--config" in words[:-1] else str(DEFAULT_CONFIG)


def _group_names(unit: InstalledUnit) -> list[str]:
    """The groups that have to exist. systemd itself creates the primary group of a dynamic user."""
    names = list[str]()
    for value in unit.values("SupplementaryGroups"):
        names = names + value.split() if value else []
    primary = unit.value("Group")
    if primary and (unit.value("DynamicUser") not in _TRUE or _group_id(primary) is not None):
        names.append(primary)
    return names


def _group_id(name: str) -> int | None:
    try:
        return int(name) if name.isdecimal() else grp.getgrnam(name).gr_gid
    except KeyError, ValueError:
        return None


def gate_credentials(unit: InstalledUnit) -> Credentials:
    """The ids that the gate gets at its next start. Raises KeyError if the unit's user does not exist."""
    dynamic, names = unit.value("DynamicUser") in _TRUE, _group_names(unit)
    groups = [found for found in map(_group_id, names) if found is not None]
    name = unit.value("User") or ("l2sync-gate" if dynamic else "root")
    try:
        user = pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)
    except KeyError:
        if not dynamic:
            raise
        return Credentials(_DYNAMIC_ID, (_DYNAMIC_ID, *groups), names[0] if names else "l2sync")
    own = os.getgrouplist(user.pw_name, user.pw_gid)
    return Credentials(user.pw_uid, (*own, *groups), names[0] if names else grp.getgrgid(user.pw_gid).gr_name)
