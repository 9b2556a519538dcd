"""`l2sync hooks`: run the hooks of this host."""

from __future__ import annotations

import contextlib
import shlex
from pathlib import Path
from typing import Self

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config
from l2sync.agent.config.hooks import HookSection
from l2sync.base.display_path import display_path
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent, control_socket, socket_option
from l2sync.cli.base.console import console
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import FILE
from l2sync.cli.status.hooks import UNKNOWN, render_hooks
from l2sync.schema.status import HookInfo

_MOST_OF_A_LINE = 64 << 10
"""A line that is longer is printed in parts."""


def _names(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """The hooks whose names begin so, as a shell reads them."""
    from l2sync.hooks.settings import load_hooks

    with contextlib.suppress(ConfigError):
        _, found = load_hooks(ctx.params.get("config") or DEFAULT_CONFIG)
        return [shlex.quote(hook.name) for hook in found if hook.name.startswith(incomplete)]
    return []


@click.command()
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, show_default=True, metavar="F", help="The configuration.")
@click.option("--list", "listed", is_flag=True, help="List the hooks, with what they did last.")
@click.option(
    "--once",
    metavar="NAME",
    shell_complete=_names,
    help="Run this hook now, as after a change of all paths, and show its output.",
)
@socket_option
def hooks(config: Path, listed: bool, once: str | None, socket: Path | None) -> None:
    """Run the commands of [[hook]] in the configuration, each after its events, in the foreground.

    SIGTERM or Ctrl-C ends it. Runs have 20 s to end then, or until the second Ctrl-C. SIGHUP reloads the
    hooks. To run them in the background: systemctl enable --now l2sync-hooks
    \f
    Exit status 78: the configuration has an error, or users other than root can change it. See docs/hooks.md.
    """
    # Imported here, since no other command needs the event loop.
    from l2sync.hooks.service import run_hooks
    from l2sync.hooks.settings import load_hooks

    if listed and once is not None:
        raise click.UsageError("--list cannot be combined with --once")
    try:
        if not listed and once is None:
            return run_hooks(config, socket)
        loaded, found = load_hooks(config)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    if listed:
        return console().print(render_hooks(_known(found, control_socket(socket, config))))
    named = [hook for hook in found if hook.name == once]
    if not named:
        known = ", ".join(hook.name for hook in found) or "none"
        raise Failure(f"there is no hook {once}; hooks in {config}: {known}", Code.USAGE)
    raise click.exceptions.Exit(_run(named[0], loaded))


def _known(found: tuple[HookSection, ...], socket: Path) -> list[HookInfo]:
    """All hooks, with what the agent knows of them. If it can't be asked, say so."""
    told: dict[str, HookInfo] = {}
    state = "not running"
    try:
        with agent(socket) as client:
            told = {hook.name: hook for hook in ask_status(client).hooks}
    except Failure as error:
        if found:
            say(f"l2sync: the state of the hooks is unknown: {error.message}", err=True)
        state = UNKNOWN
    return [told.get(hook.name, HookInfo(hook.name, state)) for hook in found]


def _run(hook: HookSection, config: Config) -> int:
    """Run a hook once; returns its exit status."""
    import trio

    from l2sync.hooks.launch import Busy, Launcher
    from l2sync.hooks.schedule import Work
    from l2sync.hooks.service import DIRECTORY

    directory = Path(config.node.state_dir) / DIRECTORY
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        launcher = Launcher(directory, {tree.name: tree.path for tree in config.trees})
        work = Work(hook.tree, dict.fromkeys(hook.on[:1]), all_paths=True)
        with _Lines() as lines:
            outcome = trio.run(launcher.run, hook, work, lines.add)
    except Busy as error:
        raise Failure(str(error)) from None
    except OSError as error:
        raise Failure(f"the hook cannot be started: {error}") from None
    if outcome.reason:
        say(f"l2sync: the hook has failed: {outcome.reason}", err=True)
    return int(Code.NO if outcome.reason else Code.OK)


class _Lines:
    """Prints what a command writes, line by line."""

    def __init__(self) -> None:
        self._rest = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        if self._rest:
            self.add(b"\n")

    def add(self, part: bytes) -> None:
        """Print what is complete."""
        *lines, self._rest = (self._rest + part).split(b"\n")
        if len(self._rest) > _MOST_OF_A_LINE:
            lines.append(self._rest)
            self._rest = b""
        for line in lines:
            say(display_path(line))
