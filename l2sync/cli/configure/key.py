"""`l2sync key`: replace the cluster key in two rounds through the hosts (decision 26)."""

from __future__ import annotations

import secrets
import sys

import click

from l2sync.agent.host.key_file import KeyFile, format_key_file, free_key_id, parse_key_file
from l2sync.base.text import decode_text
from l2sync.cli.base.changes import say_changed, say_if_unchanged, say_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import Duration
from l2sync.frames import KEY_SIZE, LocalError

from .host_keys import HostKeys, import_line
from .key_retirement import KeyRetirement
from .local_agent import LocalAgent
from .options import pass_agent

MAX_EXPORT_SIZE = 1 << 16
_CLUSTER = "# exported from the cluster "
"""Begins the last line of an export, which so shows that it is complete."""
_FINISH = "When all hosts have it, run on each: l2sync key finish"


@click.group()
def key() -> None:
    """Replace the cluster key without interrupting the sync. Needs root, and no quorum.

    \b
        l2sync key rotate                                  # on one host, web1
        ssh web1 l2sync key export | l2sync key import     # on each other host
        l2sync key finish                                  # then on each host

    The old key is valid until the last host has finished. Each command can be repeated, but `rotate` after `finish`
    begins the next rotation.
    """


@key.command()
@pass_agent
def rotate(agent: LocalAgent) -> None:
    """Add a new key on this host. Run it on one host only.

    The agents switch to the new key by themselves, once all hosts have it and none is away.
    """
    with HostKeys.locked(agent) as host:
        if (new := host.file.new) is None:
            _require_no_other_rotation(host)
            new = free_key_id(host.file.keys)
            host.replace(KeyFile({**host.valid_keys(), new: secrets.token_bytes(KEY_SIZE)}, new))
            say(f"key {new} is added to {host.path}")
        else:
            agent.reload()
            say_unchanged(f"the rotation to key {new} has begun")
    say(["Run on each other host:", f"    {import_line(host.config.node.name)}", _FINISH])


def _require_no_other_rotation(host: HostKeys) -> None:
    """Raises Failure if an online host has a key that this one lacks."""
    status = host.status()
    for peer in (peer for peer in status.peers if peer.state == "online"):
        if unknown := [known.id for known in peer.keys if known not in status.node.keys]:
            raise Failure(
                [
                    f"{peer.name} has key {unknown[0]}, which this host lacks, so a rotation is under way",
                    f"If that is the new key, run here: {import_line(peer.name)}",
                    f"If it is the old one, run on {peer.name}: l2sync key finish",
                ]
            )


@key.command()
@pass_agent
def export(agent: LocalAgent) -> None:
    """Print this host's keys, for `l2sync key import` on another host. Never on a terminal.

    The output is a key file, and as secret.
    """
    host = HostKeys(agent)
    if sys.stdout.isatty():
        line = import_line(host.config.node.name)
        raise Failure(["the cluster key is not printed on a terminal", f"On the other host, run: {line}"])
    text = format_key_file(KeyFile(host.valid_keys(), host.file.new))
    say([*text.splitlines(), f"{_CLUSTER}{host.config.cluster.name!a}"])


@key.command("import")
@pass_agent
def import_(agent: LocalAgent) -> None:
    """Take the keys of `l2sync key export` from standard input, and reload the agent.

    This also brings back a host that has missed a rotation. Keys of another cluster are refused. So are keys that
    would cut this host off from an online one, unless the agent is stopped.
    """
    exported, last_line = _read_export()
    with HostKeys.locked(agent) as host:
        if last_line != f"{_CLUSTER}{host.config.cluster.name!a}":
            theirs, ours = last_line.removeprefix(_CLUSTER), host.config.cluster.name
            raise Failure(f"the keys are for the cluster {theirs}, but this host is in {ours!r}; name another host")
        own = host.file
        if own.new is not None and exported.final_key != own.final_key and exported.final_key in own.keys.values():
            raise Failure(
                f"the other host lacks the new key {own.new}; run there: {import_line(host.config.node.name)}"
            )
        # A host that has finished must not get the old key back from one that has not.
        if own.final_key == exported.final_key and (own == exported or len(own.keys) == 1):
            agent.reload()
            say_unchanged(f"{host.path} has these keys")
        else:
            host.replace(exported)
            say(f"{host.path} now has key {' and '.join(map(str, sorted(exported.keys)))}")
    if host.file.new is not None:
        say(_FINISH)


def _read_export() -> tuple[KeyFile, str]:
    """The keys on standard input, and its last line. Raises Failure, which quotes no key."""
    remedy = f"run: {import_line('HOST')}"
    if sys.stdin is None or sys.stdin.isatty():
        raise Failure(f"the keys are read from a pipe; {remedy}", Code.USAGE)
    try:
        text = decode_text(sys.stdin.buffer.read(MAX_EXPORT_SIZE)).strip()
        if not text:
            raise Failure("the input is empty; did ssh, or l2sync key export on the other host, fail?")
        if not (last_line := text.splitlines()[-1]).startswith(_CLUSTER):
            raise Failure(f"the input is not the whole output of l2sync key export; {remedy}")
        return parse_key_file(text), last_line
    except (ValueError, LocalError) as error:
        raise Failure(f"the input is not an export of keys ({error}); {remedy}") from None


@key.command()
@click.option("--force", is_flag=True, help="Go on without hosts that are away. They need l2sync key import later.")
@click.option(
    "--timeout", type=Duration(0), default="1m", show_default=True, metavar="TIME", help="How long to wait for hosts."
)
@pass_agent
def finish(agent: LocalAgent, force: bool, timeout: float) -> None:
    """Remove the old key from this host, once all hosts use the new one. Run it on each host.

    It names the hosts that still accept the old key.

    Exit status 1: a host is away; 3: a host lacks the new key, or doesn't use it yet. The old key then stays.
    """
    with HostKeys.locked(agent) as host:
        retirement = KeyRetirement(host, force, timeout)
        if removed := retirement.run():
            say_changed(f"key {' and '.join(map(str, removed))} is removed from {host.path}")
        say_if_unchanged(f"{host.path} has only key {next(iter(host.file.keys))}")
        say(retirement.remaining_work())
