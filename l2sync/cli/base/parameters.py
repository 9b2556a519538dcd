"""The types of options: durations, times, sizes, enum values and paths. `l2sync.base.values` has the parsers."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import click

from l2sync.base.values import DAY_S, format_duration, parse_duration, parse_size, parse_time, size_warning

from .output import say

_FOREVER_S = 1e9
"""The longest wait that the agent takes."""


class HomePath(click.Path):
    """A path that may begin with `~`, which shells don't expand in `--config=~/file`."""

    def convert(self, value: str | os.PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Expand and check the path."""
        if isinstance(value, str) and value.startswith("~"):
            from l2sync.agent.config.home_paths import expand_home  # only here, for a faster start

            value = expand_home(value)
        return super().convert(value, param, ctx)


FILE = HomePath(path_type=Path, dir_okay=False, readable=False)


def choice(words: Iterable[str]) -> click.Choice[str]:
    """One of these words, in any case."""
    return click.Choice(tuple(words), case_sensitive=False)


class NumberRange(click.FloatRange):
    """A number within bounds. click's own type lets NaN pass, since no comparison with it is true."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert the text of an option to a number."""
        number: float = super().convert(value, param, ctx)
        if math.isnan(number):
            self.fail(f"{value!r} is not a number", param, ctx)
        return number


class Duration(click.ParamType[float]):
    """A duration in seconds, within bounds. A bare number is seconds."""

    name = "time"

    def __init__(self, minimum: float = 0, maximum: float = math.inf) -> None:
        self.minimum = minimum
        self.maximum = maximum

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert the text of an option to seconds."""
        try:
            seconds = self._parse(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if seconds < self.minimum:
            self.fail(f"{value} is less than {format_duration(self.minimum)}", param, ctx)
        if seconds > self.maximum:
            self.fail(f"{value} is more than {format_duration(self.maximum)}", param, ctx)
        return min(seconds, _FOREVER_S)

    def _parse(self, text: str) -> float:
        return parse_duration(text, "s")


class Span(Duration):
    """A long duration, rounded up to whole seconds. It needs a unit, since `60` may as well mean minutes."""

    def __init__(self, max_days: int) -> None:
        super().__init__(1, max_days * DAY_S)

    def _parse(self, text: str) -> int:
        return math.ceil(parse_duration(text))


class Since(click.ParamType[float]):
    """A time in seconds since 1970."""

    name = "time"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert a date, a time of day, or a duration before now."""
        try:
            return parse_time(str(value), time.time())
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Size(click.ParamType[int]):
    """A size in bytes."""

    name = "size"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Convert the text of an option to bytes. Warns if its unit is probably missing."""
        try:
            size = parse_size(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if warning := size_warning(str(value)):
            say(f"l2sync: warning: {param.opts[0] if param else 'the size'} {warning}", err=True)
        return size
