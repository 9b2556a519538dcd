"""The layout of the status, compared with that of rich, which the other commands use."""

from __future__ import annotations

import io

import pytest
import rich.table
import rich.text
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console, RenderableType

from l2sync.cli.status.layout import Block, Labelled, Table, Text, show

WORDS = st.lists(st.text("ab", min_size=1, max_size=45), max_size=6).map(" ".join)
WIDTHS = st.integers(30, 130)


def ours(block: Block, width: int) -> list[str]:
    return ["".join(text for text, _ in line) for line in block.lines(width)]


def theirs(renderable: RenderableType, width: int) -> list[str]:
    out = io.StringIO()
    Console(file=out, width=width, color_system=None).print(renderable)
    return out.getvalue().splitlines()


@pytest.mark.system
@given(WORDS, WORDS, WIDTHS)
def test_text_is_wrapped_alike(first: str, second: str, width: int) -> None:
    assert ours(Text(first, "dim").append(second), width) == theirs(rich.text.Text(first + second), width)


@pytest.mark.system
@given(st.lists(st.tuples(WORDS, WORDS, WORDS, WORDS), max_size=3), WIDTHS)
def test_tables_are_narrowed_alike(rows: list[tuple[str, ...]], width: int) -> None:
    headings = ("name", "round trip", "what has happened", "path")
    table = Table("title", headings, ["round trip"])
    model = rich.table.Table(title="title", title_justify="left", box=None, pad_edge=False)
    for heading in headings:
        model.add_column(heading, justify="right" if heading == "round trip" else "left", overflow="fold")
    for row in rows:
        table.add_row(*row)
        model.add_row(*row)
    assert ours(table, width) == theirs(model, width)


@given(st.lists(st.tuples(st.text("ab", max_size=30), WORDS.filter(bool)), min_size=1, max_size=3), WIDTHS)
def test_labels_are_cut_alike(rows: list[tuple[str, str]], width: int) -> None:
    model = rich.table.Table.grid(padding=(0, 2))
    model.add_column(no_wrap=True, max_width=20)
    model.add_column(overflow="fold")
    for row in rows:
        model.add_row(*row)
    assert ours(Labelled((label, Text(text)) for label, text in rows), width) == theirs(model, width)


def test_wide_characters_take_two_cells() -> None:
    table = Table("t", ("name", "n"), ())
    table.add_row("日本語の名前", "1")
    assert ours(table, 12) == ["t           ", "name       n", "日本語の   1", "名前        "]


@pytest.mark.parametrize(
    ("environment", "shown"),
    [
        ({}, "a\n"),
        ({"FORCE_COLOR": "1"}, "\x1b[1;31ma\x1b[0m\n"),
        ({"FORCE_COLOR": "1", "NO_COLOR": "1"}, "\x1b[1ma\x1b[0m\n"),
        ({"FORCE_COLOR": "1", "TERM": "dumb"}, "a\n"),
        ({"FORCE_COLOR": "1", "TTY_COMPATIBLE": "0"}, "a\n"),
    ],
)
def test_styles_follow_the_environment(
    environment: dict[str, str], shown: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("FORCE_COLOR", "NO_COLOR", "TERM", "TTY_COMPATIBLE"):
        monkeypatch.delenv(name, raising=False)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    show([Text("a", "bold red")])
    assert capsys.readouterr().out == shown
