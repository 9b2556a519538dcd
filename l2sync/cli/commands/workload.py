"""`l2sync workload`: programs that run on one host of the cluster at a time."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Literal, TypeVar
from urllib.parse import quote

import click
import msgspec
import trio

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.base.decoders import json_decoder
from l2sync.cli.base.changes import if_exists_option, note_change, say_changed, say_if_unchanged, say_unchanged
from l2sync.cli.base.connection import agent, control_socket, socket_option, stale_option
from l2sync.cli.base.console import console
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.gate_client import GateClient
from l2sync.cli.base.output import say, say_json
from l2sync.cli.base.parameters import FILE, Duration, NumberRange, Size, choice
from l2sync.cli.base.wrapped_command import Wrapper, given_command, wrapped
from l2sync.cli.commands.workload_launch import launch
from l2sync.cli.status.workloads import refusal_notes, render_workloads
from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.process.entry_point import command_line
from l2sync.schema.workloads import (
    DEFAULT_USER,
    MAX_TIME_S,
    HealthCheck,
    Workload,
    WorkloadInfo,
    is_command_unit,
    stop_timeout_s,
)
from l2sync.workloads import drain as draining
from l2sync.workloads.incidents import last_incident
from l2sync.workloads.remote_logs import TIMEOUT_S, fetch_log
from l2sync.workloads.stale_view import list_stale
from l2sync.workloads.store import WorkloadStore
from l2sync.workloads.systemd_engine import StartOrder
from l2sync.workloads.view import ALL_REFUSE, list_workloads

_T = TypeVar("_T")
_WAIT_S = 30.0
_LOOK_S = 0.3
_MAX_ORDER = 32 << 10
_REFUSED_S = 5.0
"""How long all hosts must refuse a workload before waiting ends. Their offers may be about to change (s)."""
_PROOF_S = 1.0
"""A program that runs for this time is believed to run (s)."""
_DECLARED_FIELDS = (
    "command",
    "engine",
    "unit",
    "user",
    "tree",
    "cpu",
    "memory",
    "rights",
    "stop_timeout_s",
    "health_check",
)
"""What `add` sets, and `start`, `stop` and `move` leave alone."""

_no_wait = click.option("--no-wait", is_flag=True, help="Return at once, without waiting for the result.")


@click.group()
def workload() -> None:
    """Run programs on one host of the cluster at a time, with fail-over to another.

    They need a quorum (see l2sync quorum), and hosts that run them (see l2sync service enable workloads).
    \f
    A workload is restarted when it ends. Commands with `--no-wait` otherwise wait up to 30 s beyond its stop timeout,
    and exit with 3 if the change is not done by then, or with 1 if the workload had to be killed.
    `logs` prints the last 256 KiB, or 32 KiB from another host. See docs/workloads.md.
    """


workload.add_command(launch)


@workload.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print JSON, with all details.")
@stale_option
@socket_option
def list_(as_json: bool, stale: bool, socket: Path | None) -> None:
    """Show where each workload runs, and if it doesn't, why."""
    found = _look(socket, stale)
    if as_json:
        say_json(msgspec.json.encode(found), indent=2)
    elif found:
        console().print(render_workloads(found))
    else:
        say("there are no workloads; to add one: l2sync workload add NAME --tree TREE -- COMMAND")
    if not as_json and (hosts := _call(socket, lambda client: draining.drained_hosts(client, stale))):
        say(f"drained: {', '.join(hosts)}")


@workload.command(cls=Wrapper)
@click.argument("name")
@click.option("--tree", default="", metavar="T", help="The tree it works on. It starts only where that is in sync.")
@click.option("--host", default="", metavar="NODE", help="The preferred host.")
@click.option("--cpu", type=NumberRange(0, 1024), default=0, metavar="N", help="Limit it to this many CPUs.")
@click.option("--memory", type=Size(), default=0, metavar="SIZE", help="Limit its memory, such as 2G.")
@click.option(
    "--engine",
    type=choice(["process", "systemd", "libvirt"]),
    default="process",
    show_default=True,
    help="What runs it: the gate, a systemd unit (without COMMAND: l2sync-workload@UNIT), or a virtual machine.",
)
@click.option("--user", default="", metavar="NAME", help="With --engine systemd: who runs COMMAND (default: nobody).")
@click.option("--unit", default="", metavar="U", help="The unit or the virtual machine (default: NAME).")
@click.option(
    "--rights",
    type=choice(["basic", "read", "operate", "admin"]),
    default="basic",
    show_default=True,
    help="What COMMAND may do with l2sync. basic: status and flush; the others are the roles of the HTTP API.",
)
@click.option(
    "--stop-timeout",
    "stop_timeout_s",
    type=Duration(1, MAX_TIME_S),
    metavar="TIME",
    help="How long it may take to stop before it is killed (default: 10s; 60s for a virtual machine).",
)
@click.option("--health-check", metavar="CMD", help="A shell command that fails if the workload hangs.")
@click.option(
    "--health-interval", type=Duration(0.1, MAX_TIME_S), metavar="TIME", help="The pause between checks (default: 10s)."
)
@click.option(
    "--health-timeout", type=Duration(1, MAX_TIME_S), metavar="TIME", help="How long a check may take (default: 10s)."
)
@click.option(
    "--health-start-period",
    type=Duration(0, MAX_TIME_S),
    metavar="TIME",
    help="Failures do not count for this long after a start, until a check passes (default: 60s).",
)
@click.option(
    "--health-retries",
    type=click.IntRange(1, 1000),
    metavar="N",
    help="Restart it after this many failed checks in a row (default: 3).",
)
@click.option("--stopped", is_flag=True, help="Do not start it yet.")
@_no_wait
@socket_option
@click.pass_context
def add(ctx: click.Context, /, name: str, stopped: bool, no_wait: bool, socket: Path | None, **given: Any) -> None:
    """Declare a workload, which runs COMMAND.

    One host starts it in the tree's directory. If that host fails, another one does. COMMAND has the fencing token in
    L2SYNC_TOKEN, which only grows.

    Repeating it changes nothing, also if the workload was stopped or moved since. Another declaration is refused.
    """
    wanted: Literal["stopped", "running"] = "stopped" if stopped else "running"
    given["health_check"] = _pop_health_check(given)
    given["stop_timeout_s"] = given["stop_timeout_s"] or 0
    new = Workload(name=name, command=tuple(given_command(ctx)), wanted=wanted, **given)
    if (old := _ask(socket, lambda store: _declare(store, new))) is not None:
        _report(socket, name, old.wanted, no_wait)
        elsewhere = f"; for another host: l2sync workload move {name} {new.host}" * (new.host not in ("", old.host))
        say_unchanged(f"{name} is declared, and set to {old.wanted}{elsewhere}")
        return
    _report(socket, name, "stopped" if stopped else "running", no_wait, is_new=is_command_unit(new))


async def _declare(store: WorkloadStore, new: Workload) -> Workload | None:
    """Add a workload, or return the equal one that exists. Raises Failure if that differs."""
    if (old := (await store.all()).get(new.name)) is None:
        try:
            await store.add(new)
            return None
        except RequestFailed as error:
            # Another host may have run the same line just now.
            if error.code != "exists" or (old := (await store.all()).get(new.name)) is None:
                raise
    if is_command_unit(new):
        new = msgspec.structs.replace(new, user=new.user or DEFAULT_USER)
    if differing := [field for field in _DECLARED_FIELDS if getattr(old, field) != getattr(new, field)]:
        raise Failure(
            f"there is a workload {new.name} already, which differs in: {', '.join(differing)}; "
            f"to replace it, first run: l2sync workload remove {new.name}"
        )
    return old


@workload.command()
@click.argument("name")
@click.option("--host", default="", metavar="NODE", help="The preferred host.")
@click.option("--force", is_flag=True, help="Let NODE start it from its tree as it is. The last changes may be lost.")
@_no_wait
@socket_option
def start(name: str, host: str, force: bool, no_wait: bool, socket: Path | None) -> None:
    """Start the workload NAME."""
    if force and not host:
        raise click.UsageError("--force needs --host: name the host whose tree is to be used")
    old = _ask(socket, lambda store: store.get(name))
    is_wanted = old.wanted == "running" and host in ("", old.host) and not (force or old.forced)
    if not is_wanted:
        _ask(socket, lambda store: store.start(name, host, force))
    _report(socket, name, "running", no_wait)
    if is_wanted:
        say_unchanged(f"{name} is set to running")


@workload.command()
@click.argument("name")
@_no_wait
@socket_option
def stop(name: str, no_wait: bool, socket: Path | None) -> None:
    """Stop the workload NAME, until `l2sync workload start`."""
    before = _find(socket, name)
    is_wanted = before is not None and before.workload.wanted == "stopped"
    if not is_wanted:
        _ask(socket, lambda store: store.stop(name))
    _report(socket, name, "stopped", no_wait, before=before)
    if is_wanted:
        say_unchanged(f"{name} is set to stopped")


@workload.command()
@click.argument("name")
@_no_wait
@socket_option
def restart(name: str, no_wait: bool, socket: Path | None) -> None:
    """Restart the workload NAME."""
    before = _find(socket, name)
    _ask(socket, lambda store: store.restart(name))
    _report(socket, name, "running", no_wait, before=before)


@workload.command()
@click.argument("name")
@click.argument("node")
@_no_wait
@socket_option
def move(name: str, node: str, no_wait: bool, socket: Path | None) -> None:
    """Stop the workload NAME, and start it on the host NODE."""
    before = _find(socket, name)
    _ask(socket, lambda store: store.move(name, node))
    _report(socket, name, "running", no_wait, node, before)


@workload.command()
@click.argument("node")
@click.option(
    "--timeout",
    type=Duration(1),
    metavar="TIME",
    help="How long to wait (default: a minute beyond the longest stop timeout).",
)
@_no_wait
@socket_option
def drain(node: str, timeout: float | None, no_wait: bool, socket: Path | None) -> None:
    """Move all workloads off the host NODE, and start none there.

    A workload that no other host can run keeps running, and the command fails. NODE stays drained until undrain, also
    over reboots.
    """
    was_drained = False
    with contextlib.suppress(Failure):  # unlike this question, draining outlasts an election
        was_drained = node in _call(socket, draining.drained_hosts)
    if not was_drained:
        note_change()
    for one in _call(socket, lambda client: draining.drain(client, node, 0 if no_wait else timeout)):
        say_changed(
            f"{one.workload.name} runs on {one.host}" if one.state == "running" else f"{one.workload.name} is stopped"
        )
    if not no_wait:
        say(f"{node} is drained")
    say_if_unchanged(f"{node} starts no workloads")


@workload.command()
@click.argument("node")
@socket_option
def undrain(node: str, socket: Path | None) -> None:
    """Let the host NODE run workloads again. None moves back."""
    report = say if node in _call(socket, draining.drained_hosts) else say_unchanged
    _call(socket, lambda client: draining.undrain(client, node))
    report(f"{node} may run workloads")


@workload.command()
@click.argument("name")
@if_exists_option
@socket_option
def remove(name: str, if_exists: bool, socket: Path | None) -> None:
    """Remove the workload NAME. The host that runs it ends it."""
    if if_exists and name not in _ask(socket, WorkloadStore.all):
        say_unchanged(f"there is no workload {name}")
        return
    _ask(socket, lambda store: store.remove(name))


@workload.command()
@click.argument("name")
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, metavar="F", help="The configuration of this host's gate.")
@click.option("--host", default="", metavar="NODE", help="Print only its output on this host.")
@socket_option
def logs(name: str, config: Path, host: str, socket: Path | None) -> None:
    """Print the latest output of the workload NAME, from this host and the one that ran it last."""
    if not host:
        try:
            path = f"/l2sync/v1/workloads/{quote(name, safe='')}/logs"
            log = msgspec.json.decode(GateClient(config).ask(path, timeout_s=2 * TIMEOUT_S), type=dict[str, str])
        except Failure as failure:
            if failure.code != Code.NO_AGENT:  # a host that only asks needs no gate
                raise
        else:
            _say_log(log["text"])
            if not (host := log["continued_on"]):
                return
            say(f"l2sync: {name} has run on {host} since", err=True)
            try:
                _say_log(_fetch_log(control_socket(socket, config), name, host))
            except Failure as failure:
                say(f"l2sync: {failure}", err=True)
            return
    _say_log(_fetch_log(control_socket(socket, config), name, host))


def _say_log(text: str) -> None:
    say(text.rstrip("\n").split("\n") if text else [])


def _fetch_log(socket: Path, name: str, host: str) -> str:
    """A workload's output on this host, or else on that of its last run. Raises Failure."""

    async def fetch(store: WorkloadStore) -> str:
        await store.get(name)
        if not (source := host or (await store.last_run(name)).host):
            raise Failure(f"{name} has no output: it has not run yet")
        return await fetch_log(TrioClient(socket, interactive=True), name, source)

    return _ask(socket, fetch)


@workload.command(cls=Wrapper, hidden=True)
@click.pass_context
def guard(ctx: click.Context) -> None:
    """Run COMMAND until the gate says that it has to end. The unit l2sync-workload@ does this."""
    line = b""
    # What follows the line is for the guard, so no byte more may be read.
    while not line.endswith(b"\n") and len(line) < _MAX_ORDER and (byte := os.read(0, 1)):
        line += byte
    try:
        order = json_decoder(StartOrder)(line)
    except msgspec.DecodeError:
        raise Failure("the gate has sent no command: only the gate can start this unit") from None
    os.environ |= {"L2SYNC_TOKEN": str(order.token), "L2SYNC_WORKLOAD": order.name}
    words = command_line("l2sync.workloads.guard", "0", "0", order.directory, *wrapped(ctx))
    os.execv(sys.executable, words)


def _pop_health_check(given: dict[str, Any]) -> HealthCheck | None:
    """Remove the options of the health check from those of `add`, and return what they declare."""
    fields = {"interval": "interval_s", "timeout": "timeout_s", "start_period": "start_period_s", "retries": "retries"}
    values = {field: value for name, field in fields.items() if (value := given.pop(f"health_{name}")) is not None}
    command = given.pop("health_check")
    if command is None and values:
        raise click.UsageError("the options --health-... need --health-check: give the command that checks it")
    return None if command is None else HealthCheck(command=command, **values)


def _call(socket: Path | None, act: Callable[[TrioClient], Awaitable[_T]]) -> _T:
    """Run a coroutine with a client of this host's agent. Raises Failure."""
    with agent(socket):
        return trio.run(act, TrioClient(control_socket(socket), interactive=True))


def _ask(socket: Path | None, act: Callable[[WorkloadStore], Awaitable[_T]]) -> _T:
    """Ask this host's agent. Raises Failure."""
    return _call(socket, lambda client: act(WorkloadStore(client)))


def _look(socket: Path | None, stale: bool = False) -> list[WorkloadInfo]:
    with agent(socket):
        if stale:
            return trio.run(list_stale, TrioClient(control_socket(socket), interactive=True))
        return trio.run(list_workloads, TrioClient(control_socket(socket), interactive=True), time.time())


def _find(socket: Path | None, name: str) -> WorkloadInfo | None:
    return next((one for one in _look(socket) if one.workload.name == name), None)


def _fail_if_killed(socket: Path | None, before: WorkloadInfo, after: WorkloadInfo) -> None:
    """Raises Failure if the workload did not stop in order between the two statuses."""
    if after.state == "stopped" and before.state in ("running", "stopping"):
        # Read after the lock was seen free, the record is final.
        run = _ask(socket, lambda store: store.last_run(after.workload.name))
        after = msgspec.structs.replace(after, incident=last_incident(after.workload, run))
    if kill := after.killed_since(before):
        raise Failure(f"{kill}; what it had not saved is lost")


def _report(
    socket: Path | None,
    name: str,
    state: str,
    no_wait: bool,
    node: str = "",
    before: WorkloadInfo | None = None,
    is_new: bool = False,
) -> None:
    """Wait until the workload is in this state, and say so. ``node``: the only host that will do.

    Raises Failure if that takes too long, or if the program ends at once, as one does whose name is misspelt.
    ``before``: its status before it was asked to stop. A kill since then is a failure, too.
    ``is_new``: it has never run, so any restart is a failure, also if it was not seen running.
    """
    end = time.monotonic() + _WAIT_S + (stop_timeout_s(before.workload) if before else 0)
    started: WorkloadInfo | None = None
    refused_end = time.monotonic() + _REFUSED_S
    while not no_wait:
        found = _find(socket, name)
        if found is None:
            raise Failure(f"{name} was removed meanwhile")
        if (started and (found.state != state or found.restarts > started.restarts)) or (is_new and found.restarts):
            output = f"on {(started or found).host}, l2sync workload logs {name} shows its output"
            raise Failure(f"{name} was started, but did not keep running: {found.why or found.state}; {output}")
        if found.state == state:
            if node not in ("", found.host):
                raise Failure(f"{name} still runs on {found.host}: {found.why or f'{node} has not started it'}")
            if state == "running" and not started:
                started = found
                time.sleep(_PROOF_S)
                continue
            say(f"{name} runs on {found.host}" if state == "running" else f"{name} is stopped")
            for note in refusal_notes(found) if state == "running" else ():
                say(f"l2sync: {note}", err=True)
            if before is not None:
                _fail_if_killed(socket, before, found)
            return
        if time.monotonic() > (refused_end if found.why.startswith(ALL_REFUSE) else end):
            reason = f"{name} is not {state} yet: {found.why or found.state}"
            raise Failure([reason, *refusal_notes(found)], Code.TIMEOUT)
        time.sleep(_LOOK_S)
