"""`l2sync help`: the same text as `--help`."""

from __future__ import annotations

import click

from l2sync.cli.base.output import say


@click.command()
@click.argument("words", metavar="[COMMAND [SUBCOMMAND]]", nargs=-1)
@click.pass_context
def help(ctx: click.Context, words: tuple[str, ...]) -> None:  # noqa: A001 - commands are found by their name
    """Show the help of COMMAND, as `l2sync COMMAND --help` does. Without COMMAND, list all commands."""
    topic = ctx.find_root()
    for word in words:
        if not isinstance(topic.command, click.Group):
            raise click.UsageError(f"it has no subcommands, so leave out {word!r}", topic)
        name, command, _ = topic.command.resolve_command(topic, [word])
        assert command is not None
        topic = command.context_class(command, topic, name, **command.context_settings)
    say(topic.get_help().split("\n"))
