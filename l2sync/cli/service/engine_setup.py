"""What the workload engines `systemd` and `libvirt` need of a host."""

from __future__ import annotations

import grp
import os
import pwd
import shutil
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from l2sync.agent.config.file import Config
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.systemctl import systemctl
from l2sync.cli.setup.installed_unit import installed_unit
from l2sync.workloads.users import UserRefused, look_up

from .gate_account import ROOT_EQUIVALENT
from .unit_control import GATE, is_active, run_program, start_unit, state, with_journal, write_drop_in

_TEMPLATES = ("l2sync-workload@", "l2sync-command@")
_RULE_DIRECTORIES = tuple(Path(top, "polkit-1/rules.d") for top in ("/etc", "/usr/local/share", "/usr/share"))
_POLKIT, _DBUS = "polkit.service", "dbus.service"
_POLKIT_TIMEOUT_S = 30.0
_LIBVIRT_SOCKETS = ("libvirtd.socket", "virtqemud.socket")
_ADMIN_GROUPS = (*ROOT_EQUIVALENT, "sudo", "wheel", "admin", "libvirt")


def check_engines(engines: Collection[str]) -> None:
    """Raises Failure if something that these engines need is not installed. It changes nothing."""
    missing = list[str]()
    if "systemd" in engines:
        missing += ["polkitd"] * (installed_unit(_POLKIT) is None) + ["dbus"] * (installed_unit(_DBUS) is None)
    if "libvirt" in engines:
        missing += ["libvirt-clients"] * (not shutil.which("virsh"))
        missing += ["libvirt-daemon-system"] * ("libvirt" not in {group.gr_name for group in grp.getgrall()})
    if missing:
        text = f"this engine needs {' and '.join(missing)}; on Debian and Ubuntu: apt install {' '.join(missing)}"
        raise Failure(text, Code.CONFIG)
    if "systemd" in engines:
        files = [f"{name}.service" for name in _TEMPLATES if installed_unit(f"{name}.service") is None]
        if not any((directory / "l2sync-workloads.rules").exists() for directory in _RULE_DIRECTORIES):
            files.append("l2sync-workloads.rules")
        if files:
            text = f"the engine systemd needs {' and '.join(files)}; to install: l2sync service install"
            raise Failure(text, Code.CONFIG)


def prepare_engines(engines: Collection[str]) -> None:
    """Start the services that these engines use, and give the gate libvirt's group only if that is among them."""
    if "systemd" in engines:
        for unit in (_DBUS, _POLKIT):  # right after their installation, neither need run
            if state(unit, "LoadState") != "loaded":
                systemctl("daemon-reload")
            if not is_active(unit):
                start_unit(unit)
    if "libvirt" in engines and not any(map(is_active, _LIBVIRT_SOCKETS)):
        for unit in [unit for unit in _LIBVIRT_SOCKETS if state(unit, "LoadState") == "loaded"][:1]:
            start_unit(unit)
    set_libvirt_group("libvirt" in engines)


def set_libvirt_group(wanted: bool) -> None:
    """Give the gate access to libvirt from its next start, or withdraw that."""
    write_drop_in(GATE, "l2sync-libvirt", ["SupplementaryGroups=libvirt"] * wanted)


def verify_polkit() -> None:
    """Raises Failure unless polkit lets the running gate start the units of workloads."""
    if not shutil.which("pkcheck") or not _polkit_refusal():
        return
    # A bus that ran before polkit was installed lacks its policy, and polkit may have missed the rule.
    systemctl("reload", _DBUS)
    start_unit(_POLKIT, "to load the rule for workloads")
    deadline = time.monotonic() + _POLKIT_TIMEOUT_S
    while refusal := _polkit_refusal():
        if time.monotonic() > deadline:
            remedy = "l2sync service install renews its rule, which needs polkit 0.106 or later"
            raise with_journal(_POLKIT, f"polkit does not let the gate start workloads ({refusal}); {remedy}")
        time.sleep(1)


def _polkit_refusal() -> str:
    action = "--action-id", "org.freedesktop.systemd1.manage-units", "--process", state(GATE, "MainPID")
    for name in _TEMPLATES:
        done = run_program("pkcheck", *action, "--detail", "unit", f"{name}x.service", "--detail", "verb", "restart")
        if done.returncode:
            return done.stderr.strip() or "not authorized"
    return ""


def workload_users(config: Config, present: Sequence[str], named: Sequence[str]) -> list[str]:
    """The new value of `workload_users`. Raises Failure if no command may run as a ``named`` user.

    Only an empty list gets the defaults: an administrator may have removed one, and other hosts can change an owner.
    """
    for name in named:
        if (user := _user_id(name)) is None:
            raise Failure(f'--allow-user: there is no user "{name}" on this host', Code.USAGE)
        if user == 0:
            reason = "whoever may declare a workload on any host would be root on this one"
            raise Failure(f"--allow-user: {name} is not allowed, because {reason}", Code.USAGE)
        try:
            look_up(name)
        except UserRefused as error:
            raise Failure(f"--allow-user: {error}", Code.USAGE) from None
    return list(dict.fromkeys([*(present or _default_users(config)), *named]))


def _default_users(config: Config) -> list[str]:
    owners = []
    for tree in config.trees:
        with suppress(OSError, KeyError):
            owners.append(pwd.getpwuid(os.stat(tree.path).st_uid).pw_name)
    return [name for name in ("www-data", "nobody", *owners) if _is_unprivileged(name)]


def _is_unprivileged(name: str) -> bool:
    """Whether commands may run as this user, and none of its groups is known to lead to root."""
    try:
        groups = look_up(name).groups
    except UserRefused:
        return False
    for group in _ADMIN_GROUPS:
        with suppress(KeyError):
            if grp.getgrnam(group).gr_gid in groups:
                return False
    return True


def _user_id(name: str) -> int | None:
    try:
        return pwd.getpwnam(name).pw_uid
    except KeyError, ValueError:
        return None
