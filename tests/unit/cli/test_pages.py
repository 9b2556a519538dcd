"""The sample configurations in the pages are valid."""

from __future__ import annotations

import re
from pathlib import Path

from l2sync.agent.config.hooks import parse_hooks

ROOT = Path(__file__).parents[3]
HOOKS = (ROOT / "docs" / "hooks.md").read_text()


def test_the_hooks_in_their_page_are_sound() -> None:
    samples = re.findall(r"^```toml\n(.*?)^```$", HOOKS, re.MULTILINE | re.DOTALL)
    assert len(parse_hooks('[[tree]]\nname = "www"\n' + "".join(samples), "hooks.md")) == 3
