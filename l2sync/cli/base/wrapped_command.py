"""Commands that run another one, which follows `--` on the command line."""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence

import click

from .exit_codes import Code, Failure

_META = "l2sync.command"


class Wrapper(click.Command):
    """What follows `--` is the command to run; click itself would mix it up with the arguments."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Keep the command apart."""
        at = args.index("--") if "--" in args else len(args)
        ctx.meta[_META] = args[at + 1 :]
        try:
            return super().parse_args(ctx, args[:at])
        except click.UsageError as error:
            # An option that resembles none of ours is probably the command's.
            foreign = isinstance(error, click.NoSuchOption) and not error.possibilities
            if at == len(args) and (foreign or "unexpected extra argument" in error.message):
                raise click.UsageError(f"{error.message.rstrip('.')}; write a command after --", error.ctx) from None
            raise

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        """The usage, with the command."""
        return [*super().collect_usage_pieces(ctx), "-- COMMAND..."]


def given_command(ctx: click.Context) -> list[str]:
    """The command that follows `--`; empty: none."""
    command: list[str] = ctx.meta[_META]
    return command


def wrapped(ctx: click.Context) -> list[str]:
    """The command to run. Raises click.UsageError if there is none."""
    command = given_command(ctx)
    if not command:
        raise click.UsageError("no command to run; write it after --")
    return command


def check_program(command: Sequence[str]) -> None:
    """Raise Failure if there is no such program, before anything is taken for it."""
    if shutil.which(command[0]) is None:
        if os.path.isfile(command[0]):
            raise Failure(f"{command[0]}: it is not executable; run chmod +x on it", Code.NOT_EXECUTABLE)
        raise Failure(f"{command[0]}: command not found", Code.NOT_FOUND)
