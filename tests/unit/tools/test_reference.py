"""The generated reference is up to date and complete."""

from __future__ import annotations

import re
import sys
import textwrap
from pathlib import Path

import pytest

from l2sync import frames
from l2sync.agent.config.file import Config, parse_config
from l2sync.agent.config.hooks import parse_hooks
from tests.unit.frames import golden

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tools"))

import generators  # noqa: E402 - found by the line above
from generators import configuration  # noqa: E402
from generators._manual import man, markdown  # noqa: E402
from generators.frames import PAYLOADS, nested  # noqa: E402


@pytest.mark.parametrize("name", generators.names())
def test_no_generated_page_is_stale(name: str) -> None:
    assert list(generators.stale(name)) == [], "run tools/reference"


def test_a_missing_or_edited_page_is_stale(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(generators, "ROOT", tmp_path)
    ((path, text),) = generators.stale("frames").items()
    (tmp_path / path).parent.mkdir(parents=True)
    (tmp_path / path).write_text(text + "edited\n")
    assert generators.stale("frames") == {path: text}


def test_the_frame_reference_has_the_golden_vectors() -> None:
    lines = set((ROOT / "docs/reference/frames.md").read_text().splitlines())
    for vector in golden.load().values():
        assert {vector["plaintext"], vector["frame"]} <= lines


def test_each_field_of_each_frame_is_described() -> None:
    layouts = [row.message.FORMAT for row in frames.FRAME_KINDS.values()]
    layouts += [frames.HEADER, frames.StreamPrefix.FORMAT, *(payload.FORMAT for payload in PAYLOADS.values())]
    inner = [cls.FORMAT for layout in layouts for cls in nested(layout)]
    assert all(field.docs for layout in layouts + inner for field in layout.subcons)


def test_the_example_of_the_configuration_reference_is_valid() -> None:
    example = textwrap.dedent(configuration.DESCRIPTION.partition("## Example\n")[2])
    assert parse_config(example, "example").hooks == (parse_hooks(example, "example")[0].name,)


def test_a_setting_without_a_description_fails_the_generator() -> None:
    with pytest.raises(LookupError, match=r"Config\.file needs a docstring"):
        list(configuration.keys(Config, ""))


def test_text_is_never_taken_for_markup() -> None:
    text = ".profile has `a|b` and *.swp, see docs/gate.md\n\n| a | b |\n| --- | --- |\n| `-x [a|b]` | 0<=x |"
    assert r"\&.profile has \fBa|b\fR" in man("x", 1, "y", "z", text)
    page = markdown("x", "z", text)
    assert r"`a|b` and \*.swp, see [gate.md](../gate.md)" in page
    assert r"| `-x [a\|b]` | 0\<=x |" in page


def test_no_text_uses_bold_markup_which_the_generator_would_print() -> None:
    for page in ("docs/reference/configuration.md", "docs/reference/commands.md"):
        assert re.findall(r"\\\*\\\*\w.*", (ROOT / page).read_text()) == [], page


def test_clicks_marks_do_not_reach_the_pages() -> None:
    for page in ("docs/l2sync.1", "docs/reference/commands.md"):
        assert not {"\b", "\f"} & set((ROOT / page).read_text())
