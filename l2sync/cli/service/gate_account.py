"""The gate's user and groups, and its access to the control socket and to its files."""

from __future__ import annotations

import grp
import os
import pwd
import re
import stat
from contextlib import suppress
from pathlib import Path

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config
from l2sync.agent.host.control_group import control_group_id
from l2sync.cli.base.changes import say_changed
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.gate_settings import gate_files
from l2sync.cli.base.systemctl import systemctl
from l2sync.cli.setup.gate_service import Credentials, access_faults, gate_credentials
from l2sync.cli.setup.installed_unit import InstalledUnit, installed_unit

from .unit_control import GATE, is_active, run_program, state, write_drop_in

GROUP, USER = "l2sync", "l2sync-gate"
_DYNAMIC_IDS = range(61184, 65520)
"""The ids that systemd gives to dynamic users."""
ROOT_EQUIVALENT = ("docker", "lxd", "incus-admin", "disk", "shadow")


def gate_unit() -> InstalledUnit:
    """The gate's unit with its drop-ins. Raises Failure."""
    if (unit := installed_unit(GATE)) is None:
        raise Failure(f"the unit {GATE} is not installed; to install it: l2sync service install")
    return unit


def check_control_group(config: Config) -> None:
    """Raises ConfigError if `control_group` names a group that is missing, or that the gate must not get."""
    name = config.node.control_group
    if name not in ("", GROUP) and (control_group_id(config) == 0 or name in ROOT_EQUIVALENT):
        reason = f'the gate would have to join the group "{name}", which gives far more than the control socket'
        remedy = f"remove that line, add its members to the group {GROUP}, and repeat the command"
        raise ConfigError([Fault(config.file, "node.control_group", reason, remedy)])


def create_account(needs_fixed_user: bool) -> None:
    """Create the group and the user, as systemd/l2sync.sysusers does.

    A gate that runs as a dynamic user holds the name. It is stopped for that only with ``needs_fixed_user``.
    """
    try:
        grp.getgrnam(GROUP)
    except KeyError:
        _sysusers(f"g {GROUP} -")
        say_changed(f"created the group {GROUP}")
    with suppress(KeyError):
        if pwd.getpwnam(USER).pw_uid not in _DYNAMIC_IDS:
            return
    if is_active(GATE):
        if not needs_fixed_user:
            return
        say_changed(f"stopping {GATE} to give it a fixed user")
    systemctl("stop", GATE)
    _sysusers(f'u {USER} - "l2sync gate"')
    say_changed(f"created the user {USER}")


def _sysusers(line: str) -> None:
    if (done := run_program("systemd-sysusers", "--inline", line)).returncode:
        raise Failure([f"systemd-sysusers has failed for: {line}", *done.stderr.splitlines()])


def join_control_group(config: Config) -> None:
    """Give the gate the group of the control socket, if that is not its own."""
    name = config.node.control_group
    if name in ("", GROUP):
        write_drop_in(GATE, "l2sync-control-group", [])
    else:
        word = name if re.fullmatch(r"[A-Za-z_][\w-]*", name, re.ASCII) else control_group_id(config)
        write_drop_in(GATE, "l2sync-control-group", [f"SupplementaryGroups={word}"])


def grant_access(config: Config) -> None:
    """Let the gate read the configuration, and its own files in /etc/l2sync. Raises ConfigError for what is left."""
    file = Path(config.file)
    gate, directory = _credentials(), DEFAULT_CONFIG.parent.resolve()
    named = [Path(name).resolve() for name in gate_files(file).values()]
    for path in (directory, file.resolve(), *(path for path in named if path.parent == directory)):
        if path.exists() and path != Path(config.cluster.key_file).resolve():
            _grant(gate, path)
    if faults := [Fault(config.file, *fault) for fault in access_faults(config, gate_unit(), gate)]:
        raise ConfigError(faults)


def _grant(gate: Credentials, path: Path) -> None:
    """Give a path to the gate's group, only to read or enter. Not if its present group or an ACL would lose by that."""
    status = path.stat()
    access, bit = ("x", stat.S_IXGRP) if path.is_dir() else ("r", stat.S_IRGRP)
    group = grp.getgrnam(GROUP).gr_gid
    if gate.may(f"-{access}", str(path)) or _has_acl(path):
        return
    if status.st_mode & stat.S_IRWXG and status.st_gid not in (0, group):
        return
    mode = stat.S_IMODE(status.st_mode) & ~stat.S_IRWXG
    path.chmod(mode)  # first, so that the new group never has the old one's rights
    os.chown(path, -1, group)
    path.chmod(mode | bit)
    say_changed(f"gave {path} the group {GROUP} and the mode {mode | bit:04o}")


def _has_acl(path: Path) -> bool:
    with suppress(OSError):
        return "system.posix_acl_access" in os.listxattr(path)
    return False


def _credentials() -> Credentials:
    unit = gate_unit()
    try:
        return gate_credentials(unit)
    except KeyError:
        raise Failure(
            f'{GATE} names the user "{unit.value("User")}", who does not exist: see systemctl cat {GATE}'
        ) from None


def has_outdated_credentials() -> bool:
    """Whether the running gate lacks the user or a group that its unit gives it now."""
    try:
        text = Path("/proc", state(GATE, "MainPID"), "status").read_text(errors="replace")
    except OSError:
        return False
    ids = {key: [*map(int, values.split())] for key, values in re.findall(r"^(Uid|Gid|Groups):(.*)$", text, re.M)}
    gate = _credentials()
    if ids["Uid"][0] == 0:
        return False  # systemd has not changed the ids yet, or the gate runs as root
    same_user = ids["Uid"][0] == gate.user or (ids["Uid"][0] in _DYNAMIC_IDS and gate.user in _DYNAMIC_IDS)
    return not same_user or any(one not in (*ids["Gid"], *ids["Groups"], *_DYNAMIC_IDS) for one in gate.groups)
