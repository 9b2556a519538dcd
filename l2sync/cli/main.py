"""The `l2sync` command."""

from __future__ import annotations

import gc
import importlib
import os
import re
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from l2sync import __version__

from .base.exit_codes import Code, Failure
from .base.output import say

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

SECTIONS = {
    "Status": {
        "status": ("commands.status", "show whether all hosts are in sync, and if not, why"),
        "diff": ("commands.diff", "list the paths that differ between hosts, and why"),
        "why": ("commands.why", "show what each host has at a path, and why"),
        "log": ("commands.log", "show who changed what, and when"),
        "events": ("commands.events", "show what has happened on this host"),
        "conflicts": ("commands.conflicts", "list conflict copies"),
        "versions": ("commands.versions", "list the replaced and deleted versions on all hosts"),
        "local": ("commands.local", "list local changes of a receive-only tree"),
        "version": ("setup.version", "show the installed and the running version"),
        "help": ("commands.help", "show the help of a command"),
    },
    "Files": {
        "flush": ("commands.flush", "wait until all online hosts have all changes"),
        "lock": ("commands.lock", "run a command while paths are locked on all hosts"),
        "approve": ("commands.approve", "apply a held mass deletion on all hosts"),
        "undo": ("commands.undo", "undo one deployment on all hosts"),
        "restore": ("commands.restore", "restore deleted files, a version, or a point in time"),
        "resolve": ("commands.resolve", "resolve conflicts: keep one version, or all"),
        "pause": ("commands.pause", "stop syncing a tree on this host, for maintenance"),
        "resume": ("commands.resume", "end the pause of a tree"),
        "rescan": ("commands.rescan", "scan a whole tree for changes"),
    },
    "Quorum": {
        "quorum": ("commands.quorum", "start a quorum, add and remove members, show its status"),
        "lead": ("commands.lead", "run a command on one host of the cluster at a time"),
        "workload": ("commands.workload", "run a program on one host, with fail-over to another"),
        "queue": ("commands.queue", "send and receive messages through cluster-wide queues"),
        "setting": ("commands.setting", "read and change cluster-wide values in the quorum (not config)"),
    },
    "Hosts": {
        "segments": ("commands.segments", "show the cluster's network segments, and their links"),
        "ban": ("commands.ban", "shut a host out of the cluster"),
        "unban": ("commands.unban", "lift a ban"),
        "forget": ("commands.forget", "remove a host that will not return"),
    },
    "Setup": {
        "init": ("setup.init", "set up this host, and start the agent"),
        "invite": ("setup.invite", "print what a new host needs to join this cluster"),
        "tree": ("configure.tree", "add, list and remove the trees of this host"),
        "config": ("configure.config", "read and change this host's configuration file, l2sync.toml"),
        "service": ("service.service", "install, enable and disable the systemd services"),
        "check": ("setup.check", "check the configuration and this host"),
        "join": ("setup.join", "preview the merge of a tree with the cluster's"),
        "key": ("configure.key", "rotate the cluster key"),
        "keygen": ("setup.keygen", "write or edit a key file"),
        "harden": ("setup.harden", "restrict the systemd service to writing in its trees"),
        "run": ("setup.run", "run the agent in the foreground"),
        "witness": ("setup.witness", "vote in the quorum of two hosts, from a third one"),
        "gate": ("setup.gate", "serve the web UI, the HTTP API and metrics in the foreground"),
        "hooks": ("commands.hooks", "run commands when a tree has changed, and at other events"),
        "token": ("setup.token", "make and remove tokens for the web UI and the HTTP API"),
        "reload": ("commands.reload", "reload the configuration and the key file"),
        "demo": ("demo.demo", "show l2sync at work on virtual hosts of this machine"),
    },
}
"""The sections of the help text. Each command has its module and its purpose.

Only the chosen command's module is imported, since `run` loads much.
"""
_EVERYDAY = ("status", "diff", "why", "log", "undo", "restore", "versions", "conflicts", "flush", "lock")
"""The help text opens with these commands, and leaves them out of their sections."""
_TASKS = """\
Web UI:
  Run `l2sync service enable gate`, and open http://127.0.0.1:10000/
  From another computer, first: ssh -L 10000:127.0.0.1:10000 root@HOST

Paths that are not to be synced (l2sync config set --add KEY PATTERN):
  tree.NAME.ignore   each host keeps its own, such as caches; set on all hosts
  tree.NAME.exclude  synced among the other hosts, but not stored on this one
"""
_EXIT_STATUS = """\
Exit status: 0 success; 1 failure, or the answer is no; 2 no agent answers;
3 time-out; 64 wrong usage; 78 error in the configuration or on this host.
"""
_COMMANDS = {name: row for section in SECTIONS.values() for name, row in section.items()}
_PLAIN = {
    r"is not a valid float( range)?": "is not a number",
    r"is not a valid integer( range)?": "is not a whole number",
    r"is not in the range ([\d.]+)<=x<=([\d.]+)": r"is not between \1 and \2",
    r"is not in the range x>=([\d.]+)": r"is less than \1",
    r"\. Choose from:\s+": ": ",
    r",\n\t": ", ",
}
"""Patterns in the messages of click, and plain words for them."""


class _Lazy(click.Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _COMMANDS:
            return None
        command: click.Command = getattr(importlib.import_module(f".{_COMMANDS[cmd_name][0]}", __package__), cmd_name)
        if _is_completing():
            from .completion import add_completions  # only here, for a faster start

            add_completions(command, cmd_name)
        return command

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem[str]]:
        from click.shell_completion import CompletionItem

        # Not click's own method, which imports every command for its help.
        names = [CompletionItem(name, help=row[1]) for name, row in _COMMANDS.items() if name.startswith(incomplete)]
        return names + click.Command.shell_complete(self, ctx, incomplete)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in _COMMANDS and not args[0].startswith("-") and not ctx.resilient_parsing:
            from .suggestions import suggestion  # only here, for a faster start

            hint = f"; {advice}" if (advice := suggestion(args[0], _COMMANDS)) else ""
            raise click.UsageError(f"unknown command {args[0]!r}{hint}", ctx)
        return super().resolve_command(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _list_commands(formatter, "Everyday commands", [name for name in _EVERYDAY if name in _COMMANDS])
        formatter.write(f"\n{_TASKS}")
        for title, section in SECTIONS.items():
            _list_commands(formatter, title, [name for name in section if name not in _EVERYDAY])
        click.Command.format_options(self, ctx, formatter)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        from l2sync.system.shared_files import shared_directory  # only here, for a faster start

        # Not wrapped, so that the path can be copied.
        formatter.write(f"\n{_EXIT_STATUS}\nFor more on a command: l2sync help COMMAND\n")
        formatter.write(f"The manual, which help texts call docs/, is in\n  {shared_directory() / 'docs'}\n")


def _list_commands(formatter: click.HelpFormatter, title: str, names: Sequence[str]) -> None:
    width = max(map(len, _COMMANDS))  # the same in all sections
    with formatter.section(title):
        formatter.write_dl([(name.ljust(width), _COMMANDS[name][1]) for name in names])


def _is_completing() -> bool:
    """Whether a shell asks for completions."""
    return "_L2SYNC_COMPLETE" in os.environ


@click.group(cls=_Lazy, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="l2sync", message="%(prog)s %(version)s")
def command() -> None:
    """Keep directory trees identical on all hosts of a cluster.

    To set up this host, run `l2sync init`. It lists the next steps. To see l2sync at work first, run `l2sync demo`.
    """
    if not gc.isenabled():
        # The chosen command is imported now, and may run for long. Its modules skip the young generations.
        gc.freeze()
        gc.unfreeze()
        gc.enable()


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the command, and exit with its status. Errors never show a traceback."""
    sys.exit(run(arguments))


def _carried_out(arguments: Sequence[str] | None) -> object:
    """The result of the command. An event loop raises its errors in groups, of which the first one counts."""
    if _is_completing():
        from .completion import register_shells  # only here, for a faster start

        register_shells()
    try:
        return command.main(arguments, prog_name="l2sync", standalone_mode=False)
    except BaseExceptionGroup as group:
        error: BaseException = group.subgroup(KeyboardInterrupt) or group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        raise error from None


def run(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    try:
        result = _carried_out(arguments)
    except click.exceptions.NoArgsIsHelpError as error:
        say(error.format_message().split("\n"), err=True)
        return Code.USAGE
    except click.UsageError as error:
        _show(error)
        return Code.USAGE
    except click.ClickException as error:
        say(f"l2sync: {error.format_message()}".split("\n"), err=True)
        return error.code if isinstance(error, Failure) else Code.NO
    except click.Abort, KeyboardInterrupt:
        return Code.INTERRUPTED
    except BrokenPipeError:
        # The reader of our output has closed the pipe. Without stdout, the interpreter does not try to flush it.
        sys.stdout = None
        return Code.OK
    except OSError as error:
        # Most likely, the disk behind our output is full.
        sys.stdout = None
        where = f"{error.filename}: " if error.filename else ""
        say(f"l2sync: {where}{error.strerror or error}", err=True)
        return Code.NO
    return result if isinstance(result, int) else Code.OK


def _show(error: click.UsageError) -> None:
    """Print what is wrong, and how to get help."""
    where = error.ctx.command_path if error.ctx is not None else "l2sync"
    message = error.format_message().rstrip(".")
    for jargon, plain in _PLAIN.items():
        message = re.sub(jargon, plain, message)
    say([f"{where}: {message[:1].lower()}{message[1:]}", f"For help: {where} --help"], err=True)


if __name__ == "__main__":
    main()
