"""Workloads: programs that run on one host of the cluster at a time.

A declaration is a setting of the quorum: ``l2sync/workload/NAME`` with a `Workload` in JSON. Its last run is another
one: ``l2sync/run/NAME`` with a `Run`. The running host holds the quorum's lock on the name ``workload/NAME``.
"""

from __future__ import annotations

import re
import shlex
import string
from collections.abc import Callable
from typing import Annotated, Any, Literal, TypeAlias

import msgspec

from l2sync.base.decoders import json_decoder

from .events import Incident

DECLARED = "l2sync/workload/"
"""Begins the names of the settings that declare workloads."""
LAST_RUN = "l2sync/run/"
"""Begins the names of the settings with each workload's last run."""
DRAINED = "l2sync/drained/"
"""Begins the names of the settings that mark hosts as drained."""
OFFER = "l2sync/offer/"
"""Begins the names of the settings with each host's `Offer`."""
LOCK = "workload/"
"""Begins the names of the locks that running workloads hold."""

UNIT = "l2sync-workload@"
"""Begins the names of the units that run a program which the host's administrator has installed."""
COMMAND_UNIT = "l2sync-command@"
"""Begins the names of the units that run a declared command."""
DEFAULT_USER = "nobody"

Engine: TypeAlias = Literal["process", "systemd", "libvirt"]
"""What runs it: the gate itself, a unit of systemd, or a virtual machine of libvirt."""
RightsName: TypeAlias = Literal["basic", "read", "operate", "admin"]
"""What a program may do with l2sync: only status and flush, or what the HTTP API's role of this name allows."""
_CONFINED = "confined"
"""The engine as which a confined program is stored. Earlier releases skip an engine that they don't know. Otherwise
they would run it with all rights, and drop ``rights`` whenever they change the declaration."""
_COMMAND = "systemd-command"
"""The engine as which a command under systemd is stored. Earlier releases would run l2sync-workload@ instead."""
# These forms also hold in OpenAPI documents. The dollar sign alone would allow a newline at the end in Python.
_NAME = r"^\w[\w .@+-]*$(?!\n)"
_UNIT = r"^([^\x00-\x1f\x7f-][^\x00-\x1f\x7f]*)?$(?!\n)"
Unit = Annotated[str, msgspec.Meta(max_length=255, pattern=_UNIT)]
_USER = r"^([A-Za-z0-9_][A-Za-z0-9_.@$-]*)?$(?!\n)"
User = Annotated[str, msgspec.Meta(max_length=255, pattern=_USER)]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=64, pattern=_NAME)]
"""Letters and digits of any script, and ``_ . @ + -`` and spaces, but not at the beginning."""


MAX_TIME_S = 3600
"""Limit on a stop timeout, and on the times of a health check."""
StopTimeout = Annotated[float, msgspec.Meta(ge=0, le=MAX_TIME_S)]


class HealthCheck(msgspec.Struct, frozen=True, kw_only=True):
    """A shell command that exits with 0 while the workload works. After ``retries`` failures in a row, it is restarted.

    Failures within ``start_period_s`` after a start do not count, until a check has passed.
    """

    command: Annotated[str, msgspec.Meta(min_length=1, max_length=32768)]
    interval_s: Annotated[float, msgspec.Meta(ge=0.1, le=MAX_TIME_S)] = 10
    timeout_s: Annotated[float, msgspec.Meta(ge=1, le=MAX_TIME_S)] = 10
    start_period_s: Annotated[float, msgspec.Meta(ge=0, le=MAX_TIME_S)] = 60
    retries: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 3


class Workload(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A declaration. Times are seconds since 1970."""

    name: Name
    number: Annotated[int, msgspec.Meta(ge=0, le=2**53)] = 0
    """Identifies it for programs. No other workload ever has the same."""
    command: tuple[Annotated[str, msgspec.Meta(max_length=32768)], ...] = ()
    """The program and its arguments, for the engines ``process`` and ``systemd``. There is no shell."""
    engine: Engine = "process"
    unit: Unit = ""
    """The unit's instance name, or the virtual machine, for the other engines. Empty: the name."""
    user: User = ""
    """As whom the engine ``systemd`` runs the command."""
    tree: Annotated[str, msgspec.Meta(max_length=255)] = ""
    """The tree that it works on. Empty: it needs none, so any host may run it at any time."""
    wanted: Literal["running", "stopped"] = "running"
    host: Annotated[str, msgspec.Meta(max_length=255)] = ""
    """The host that should run it, if that can. Empty: any."""
    forced: bool = False
    """Whether ``host`` may start this generation from its tree as it is, though that may lack what was written last."""
    generation: int = 0
    """It grows when the workload has to start anew, perhaps on another host."""
    cpu: Annotated[float, msgspec.Meta(ge=0, le=1024)] = 0
    """The most processors that it may use. 0: all."""
    memory: Annotated[int, msgspec.Meta(ge=0, le=2**50)] = 0
    """The most bytes of memory that it may use. 0: all."""
    rights: RightsName | Literal[""] = ""
    """Those of its command and its health check. Empty: all, as it was declared by an earlier release."""
    stop_timeout_s: StopTimeout = 0
    """The time between the request to stop and the kill. 0: 10 s, or 60 s for a virtual machine."""
    health_check: HealthCheck | None = None
    created_at: float = 0
    updated_at: float = 0
    extra: dict[str, int | float | str] = {}
    """What other programs want to remember of it."""


class Position(msgspec.Struct, frozen=True):
    """All that one host's tree had at one time. A host that holds it also holds the earlier ones of its history."""

    history: str
    """Random, and drawn by the agent that issues the positions."""
    sequence: int


class Run(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The last run of a workload, as its host has recorded it. Times are seconds since 1970."""

    host: str = ""
    token: int = 0
    """The fencing token of the run."""
    generation: int = 0
    tree: str = ""
    since: float = 0
    ended_at: float = 0
    """0: it runs, or its host has failed."""
    launching: bool = False
    """Whether the unit of its command is still being started for the first time."""
    restarts: int = 0
    """How often it was started anew since, because it had ended by itself."""
    cpu_used: float | None = None
    """Processors that it used lately. None: unknown."""
    memory_used: int | None = None
    replicas: tuple[str, ...] = ()
    """The hosts whose trees had what the workload has written, sorted. A name counts only where no position can."""
    position: Position | None = None
    """What a host must hold to run it next. None: it was recorded or rewritten by 0.2.0 or earlier."""
    position_outdated: bool = False
    """Whether much was written after ``position``, so that a host must also be among ``replicas``."""
    lag_s: dict[str, int] = {}
    """While it runs: the most seconds of its writes that each other replica lacks."""
    problem: str = ""
    """How it has ended by itself, while it waits to be started again, or since this host has given it up."""
    successor: str = ""
    """The host that is ready to go on with it, since the declaration names that host."""
    declined: str = ""
    """The host that was to run it instead of this one, but was not ready in time."""
    incident: Incident | None = None
    """The last one, also of an earlier run, unless the workload has stopped in order since."""


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """What a host's gate runs. It guides placement; each host enforces its own configuration."""

    engines: tuple[str, ...] = ()
    users: dict[str, str] = {}
    """Those of ``workload_users``, each with the reason why it is refused all the same, if it is."""


class WorkloadInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A workload as users see it.

    ``state``: ``running``, ``starting``, ``stopping``, ``stopped``, or ``waiting``. The last means that it should run;
    ``why`` says why it doesn't.
    ``cpu_used`` (processors) and ``memory_used`` (bytes) may be half a minute old. None: unknown.
    """

    workload: Workload
    state: str = "stopped"
    host: str = ""
    """The host that runs it, or has run it last."""
    since: float = 0
    restarts: int = 0
    replicas: tuple[str, ...] = ()
    """The hosts that may take over, because they have what it has written, but for the last seconds."""
    lag_s: dict[str, int] = {}
    """While it runs: the most seconds of its writes that each other replica lacks. Earlier versions don't tell."""
    in_sync: bool | None = None
    """Whether its tree is in sync on this host. None: this host has no such tree."""
    cpu_used: float | None = None
    memory_used: int | None = None
    why: str = ""
    incident: Incident | None = None
    """Its last forced end, unless it has stopped in order since."""
    drained: bool = False
    """Whether ``host`` is drained."""
    refusals: dict[str, str] = {}
    """The online hosts that are known not to run it, each with the reason and the remedy."""

    def killed_since(self, before: WorkloadInfo) -> str:
        """A sentence if the workload was killed since that earlier status; otherwise empty."""
        new = self.incident if self.incident != before.incident else None
        return new.text if new is not None and new.kind == "killed" else ""


_IN_UNITS = frozenset(string.ascii_letters + string.digits + ":_.-")
_fields: Callable[[bytes], dict[str, Any]] = json_decoder(dict[str, Any])
_run: Callable[[bytes], Run] = json_decoder(Run)
_offer: Callable[[bytes], Offer] = json_decoder(Offer)


def decode_workload(value: bytes) -> Workload:
    """Decode a declaration. Raises msgspec.DecodeError."""
    fields = _fields(value)
    if fields.get("engine") == _CONFINED:
        fields |= {"engine": "process", "rights": fields.get("rights") or "basic"}
    elif fields.get("engine") == _COMMAND:
        fields["engine"] = "systemd"
    return msgspec.convert(fields, Workload)


def encode_workload(workload: Workload) -> bytes:
    """Encode a declaration for its setting."""
    fields = msgspec.to_builtins(workload)
    if is_command_unit(workload):
        fields["engine"] = _COMMAND
    return msgspec.json.encode(fields | {"engine": _CONFINED} if is_confined(workload) else fields)


def is_confined(workload: Workload) -> bool:
    """Whether it is a program with fewer rights than the gate that runs it."""
    return workload.engine == "process" and workload.rights not in ("", "admin")


def is_command_unit(workload: Workload) -> bool:
    """Whether it is a declared command that systemd runs."""
    return workload.engine == "systemd" and bool(workload.command)


def allow_user_command(user: str) -> str:
    """The command line that lets a host run commands as this user."""
    return f"l2sync service enable workloads --engine systemd --allow-user {shlex.quote(user)}"


def decode_offer(value: bytes) -> Offer:
    """Decode a host's offer. Raises msgspec.DecodeError."""
    return _offer(value)


def decode_run(value: bytes) -> Run:
    """Decode the last run. Raises msgspec.DecodeError."""
    return _run(value)


def objection(workload: Workload) -> str:
    """Why no host could run this; empty if one could."""
    if not re.match(_NAME, workload.name) or len(workload.name) > 64:
        what = "letters, digits, spaces and _ . @ + - (64 at the most), and begins with a letter or a digit"
        return f"{workload.name} is no name of a workload, which has {what}"
    if (workload.engine == "process" or workload.command) and not (workload.command and workload.command[0]):
        return f"{workload.name}: a command is missing"
    if any("\0" in word for word in workload.command):
        return f"{workload.name}: a command can't have NUL characters"
    if (check := workload.health_check) is not None:
        if not check.command.strip() or "\0" in check.command:
            return f"{workload.name}: a health check needs a shell command, without NUL characters"
        if workload.engine == "libvirt":
            why = "it would run with the gate's access to libvirt, which is equivalent to root"
            return f"{workload.name}: a virtual machine takes no health check, because {why}; give it a watchdog device"
    if workload.engine == "libvirt" and workload.command:
        return f"{workload.name}: the engine {workload.engine} takes no command; {unit_of(workload)} has its own"
    return _objection_to_user(workload)


def _objection_to_user(workload: Workload) -> str:
    name, user = workload.name, workload.user
    if user and workload.engine != "systemd":
        return f"{name}: the engine {workload.engine} takes no user; give --engine systemd, or leave out --user"
    if user and not workload.command:
        return f"{name}: a user needs a command; without one, a drop-in of {unit_of(workload)} sets the user"
    if not re.match(_USER, user) or user.isdigit():
        return f"{name}: {user} is no user name; give one such as www-data"
    if user in ("root", "l2sync-gate"):
        return f"{name}: no host runs a command as {user}; choose another user"
    return ""


def objection_to(setting: str, value: bytes) -> str:
    """Why a setting with one of the prefixes above can't have this value; empty if it can."""
    try:
        if setting.startswith(LAST_RUN):
            decode_run(value)
            return ""
        if setting.startswith(OFFER):
            decode_offer(value)
            return ""
        workload = decode_workload(value)
    except msgspec.DecodeError as error:
        return f"{setting} is for l2sync workload, which does not know this value: {error}"
    if setting != DECLARED + workload.name:
        return f"{setting} declares a workload of another name: {workload.name}"
    return objection(workload)


def stop_timeout_s(workload: Workload) -> float:
    """How long a workload may take to stop before it is killed."""
    return workload.stop_timeout_s or (60 if workload.engine == "libvirt" else 10)


def required_engines(workload: Workload) -> tuple[Engine, ...]:
    """The engines that a host must allow to run a workload. A health check runs like its command, or as ``process``."""
    return (workload.engine, "process") if workload.health_check and not workload.command else (workload.engine,)


def unit_of(workload: Workload) -> str:
    """The unit of systemd, or the virtual machine of libvirt, that a workload names."""
    name = workload.unit or workload.name
    template = COMMAND_UNIT if workload.command else UNIT
    return f"{template}{_escaped(name)}.service" if workload.engine == "systemd" else name


def _escaped(name: str) -> str:
    """The name as part of a unit's name, where few characters are allowed."""
    return "".join(chr(byte) if chr(byte) in _IN_UNITS else f"\\x{byte:02x}" for byte in name.encode())
