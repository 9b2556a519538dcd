"""Conversion between a VM's ``start_command``, a line for a shell, and what a workload runs without one."""

from __future__ import annotations

import re
import shlex

from msgspec.structs import replace

from l2sync.schema.workloads import UNIT, Workload
from l2sync.workloads.store import CANNOT_START

from .arguments import check_command_length

_SENT = "start_command"
"""The key of ``extra`` with the text as the client has sent it."""
_TOKEN = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\\W|.""", re.DOTALL)
"""A quoted string, an escaped special character, or one character."""
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_SPECIAL = frozenset("|&;<>()$`*\n") | {"\\\n"}
_SPECIAL_AT_WORD_START = frozenset("~#")


def with_command(workload: Workload, text: str) -> Workload:
    """The workload with this command. ``virsh start`` and ``systemctl start`` name a VM and a unit. Raises BatuError.

    Such a command ends at once, while what it has started goes on. So it can't be the workload itself.
    """
    check_command_length(text)
    extra = {key: value for key, value in workload.extra.items() if key != CANNOT_START} | {_SENT: text}
    # A command that has a user keeps it, and so its unit.
    workload = replace(workload, command=(), extra=extra)
    if not workload.user:
        workload = replace(workload, engine="process", unit="")
    if reason := _why_shell(text.strip()):
        # As one word it names no program, so a host that does not know `CANNOT_START` runs nothing wrong either.
        reason = f"its start_command {reason}, and there is no shell: put it into a script, or use sh -c '...'"
        return replace(workload, command=(text,), extra=extra | {CANNOT_START: reason})
    match words := shlex.split(text):
        case ["virsh", "start", name]:
            return replace(workload, engine="libvirt", unit=name, user="")
        case ["systemctl", "start", unit] if unit.startswith(UNIT):
            return replace(workload, engine="systemd", unit=unit.removeprefix(UNIT).removesuffix(".service"), user="")
    return replace(workload, command=tuple(words))


def command_of(workload: Workload) -> str:
    """The command as it was sent; for a workload that was declared otherwise, a line that has the same effect."""
    if _SENT in workload.extra:
        return str(workload.extra[_SENT])
    name = workload.unit or workload.name
    match workload.engine:
        case "libvirt":
            return shlex.join(["virsh", "start", name])
        case "systemd" if not workload.command:
            return shlex.join(["systemctl", "start", UNIT + name])
    return shlex.join(workload.command)


def _why_shell(text: str) -> str:
    """Why splitting this line into words would not do what it says; empty if it would."""
    if assignment := _ASSIGNMENT.match(text):
        return f"sets a variable ({assignment[0]})"
    previous = " "
    for token in _TOKEN.findall(text):
        if token in ("'", '"'):
            return f"has a {token} that is not closed"
        if token == "\\":
            return "has a backslash that would be dropped"
        if token in _SPECIAL or (token in _SPECIAL_AT_WORD_START and previous.isspace()):
            return f"has the shell syntax {token!r}"
        if token.startswith('"') and (expansion := re.search("[$`]", token)):
            return f"has the shell syntax {expansion[0]!r}"
        previous = token
    return ""
