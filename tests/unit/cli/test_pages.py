"""The sample configurations in the pages are valid."""

from __future__ import annotations

import re
from pathlib import Path

from l2sync.agent.config.file import parse_config
from l2sync.agent.config.hooks import parse_hooks

ROOT = Path(__file__).parents[3]
README = (ROOT / "README.md").read_text()
HOOKS = (ROOT / "docs" / "hooks.md").read_text()


def test_the_configuration_in_readme_is_sound() -> None:
    sample, hook = re.findall(r"^```toml\n(.*?)^```$", README, re.MULTILINE | re.DOTALL)
    assert parse_config(sample, "README.md").trees[0].path == "/srv/www"
    assert hook.count("\n") == 3 and parse_hooks(sample + hook, "README.md")[0].run == ("systemctl", "reload", "nginx")


def test_the_hooks_in_their_page_are_sound() -> None:
    samples = re.findall(r"^```toml\n(.*?)^```$", HOOKS, re.MULTILINE | re.DOTALL)
    assert len(parse_hooks('[[tree]]\nname = "www"\n' + "".join(samples), "hooks.md")) == 3
