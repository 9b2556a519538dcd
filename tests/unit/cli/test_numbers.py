"""No option or argument of any command hands on a number that JSON, the agent or a timer can't take."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import click
import pytest

from l2sync.cli.main import command


def parameters(parent: click.Command, path: str) -> Iterator[tuple[str, click.Parameter]]:
    yield from ((path, one) for one in parent.params)
    if isinstance(parent, click.Group):
        context = click.Context(parent)
        for name in parent.list_commands(context):
            child = parent.get_command(context, name)
            assert child is not None
            yield from parameters(child, f"{path} {name}")


@pytest.mark.slow
def test_absurd_numbers_are_usage_errors_or_bounded() -> None:
    texts = ["nan", "inf", "-inf", "1e999", "-1e30", "9" * 30, "-" + "9" * 30, "9" * 400, "9" * 5000]
    texts += [text + unit for text in texts for unit in "dG"]
    wrong = []
    for path, parameter in parameters(command, "l2sync"):
        for text in texts:
            with contextlib.suppress(click.BadParameter):
                value = parameter.type.convert(text, parameter, None)
                if isinstance(value, int | float) and not abs(value) < 2**63:
                    wrong.append((path, parameter.name, text[:40]))
    assert wrong == []
