"""Extracts the commands that the manual tells users to type."""

from __future__ import annotations

import re
import textwrap
from pathlib import Path

ROOT = Path(__file__).parents[3]
INSTALL = "docs/install.md"
UPGRADE = "docs/upgrade.md"


def blocks(page: str, heading: str) -> list[list[str]]:
    """The commands of each shell block under a second-level heading."""
    _, _, section = (ROOT / page).read_text().partition(f"\n## {heading}\n")
    found = re.findall(r"^ *```sh\n(.*?)^ *```$", section.partition("\n## ")[0], re.MULTILINE | re.DOTALL)
    assert found, f"{page} has no commands under {heading!r}"
    return [textwrap.dedent(block).splitlines() for block in found]


def lines(page: str, heading: str, having: str = "") -> list[str]:
    """The commands of the one shell block under a heading that contains ``having``."""
    (block,) = [block for block in blocks(page, heading) if having in "\n".join(block)]
    return block
